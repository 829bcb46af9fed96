#!/usr/bin/env bash
# Podman 5.8.2: its Docker API leaves the HEALTHCHECK out of an image's details.
#
# Expected: GET /images/NAME/json has Config.Healthcheck, as with Docker.
# Happens:  the field is missing, without an error, so a client takes the image for one without a check.
# What to do: ask Podman's own API on the same socket, where Healthcheck is a field at the top.
#
# Needs root, micromamba and curl.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p); wait; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p "$folder/env" -c conda-forge podman=5.8.2 jq > /dev/null
export HOME=$folder PATH=$folder/env/bin:$PATH CONTAINERS_CONF=$folder/containers.conf
mkdir -p .config/containers
cp env/etc/containers/policy.json .config/containers
printf '[engine]\nlock_type = "file"\nhelper_binaries_dir = ["%s"]\n' "$folder/env/lib/podman" > containers.conf
podman --root "$folder/data" --runroot "$folder/run" --tmpdir "$folder/tmp" --storage-driver vfs \
  --cgroup-manager cgroupfs system service --time 0 "unix://$folder/socket" 2> log &
call() { curl -fs --retry 6 --retry-all-errors --unix-socket socket "http://engine$1" "${@:2}"; }

# An image in the format of `docker save`.
tar -cf layer.tar containers.conf
jq -n --arg layer "sha256:$(sha256sum layer.tar | cut -c-64)" '{os: "linux", architecture: "amd64",
  config: {Healthcheck: {Test: ["CMD", "check"]}}, rootfs: {type: "layers", diff_ids: [$layer]}}' > config.json
echo '[{"Config": "config.json", "RepoTags": ["app:1"], "Layers": ["layer.tar"]}]' > manifest.json
tar -cf image.tar manifest.json config.json layer.tar
call /images/load -H 'content-type: application/x-tar' --data-binary @image.tar > /dev/null

diff - <(call /images/app:1/json | jq -c .Config.Healthcheck
  call /v4.0.0/libpod/images/app:1/json | jq -c .Healthcheck) <<'SEEN'
null
{"Test":["CMD","check"]}
SEEN
echo 'as described'
