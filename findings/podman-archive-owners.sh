#!/usr/bin/env bash
# Podman 5.8.2: an archive of a container's directory does not have the owners of its files.
#
# Expected: GET /containers/NAME/archive gives each file its owner in the container, as with Docker.
# Happens:  every file belongs to the container's user, without an error. A copy of a database's
#           directory so gets another owner than the original.
# What to do: read GET /containers/NAME/export, which has the real owners, and skip the other files.
#
# Needs root, micromamba and curl.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p); wait; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p "$folder/env" -c conda-forge podman=5.8.2 > /dev/null
export HOME=$folder PATH=$folder/env/bin:$PATH CONTAINERS_CONF=$folder/containers.conf
mkdir -p .config/containers
cp env/etc/containers/policy.json .config/containers
printf '[engine]\nlock_type = "file"\nhelper_binaries_dir = ["%s"]\n' "$folder/env/lib/podman" > containers.conf
podman --root "$folder/data" --runroot "$folder/run" --tmpdir "$folder/tmp" --storage-driver vfs \
  --cgroup-manager cgroupfs system service --time 0 "unix://$folder/socket" 2> log &
call() { curl -fs --retry 6 --retry-all-errors --unix-socket socket "http://engine$1" "${@:2}"; }

mkdir db
echo row > db/rows
tar -cf layer.tar --numeric-owner --owner 70 --group 71 db
call '/images/create?fromSrc=-&repo=app' -H 'content-type: application/x-tar' --data-binary @layer.tar > /dev/null
owner() { call "$1" | tar -tv --numeric-owner | awk '/rows$/ { print $2 }'; }

diff - <(for user in 0 5; do
  call "/containers/create?name=c$user" -H 'content-type: application/json' \
    -d '{"Image": "app", "Cmd": ["unused"], "User": "'$user:$user'", "HostConfig": {"NetworkMode": "none"}}' > /dev/null
  echo "user $user: archive $(owner "/containers/c$user/archive?path=/db"), export $(owner "/containers/c$user/export")"
done) <<'SEEN'
user 0: archive 0/0, export 70/71
user 5: archive 5/5, export 70/71
SEEN
echo 'as described'
