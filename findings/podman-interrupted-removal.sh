#!/usr/bin/env bash
# Podman 5.8.2: after the removal of one container was interrupted, its Docker API lists no container.
#
# Expected: GET /containers/json?all=1 lists the other containers, with or without the remains.
# Happens:  the whole list fails with status 500 and "container not known", until somebody removes
#           that container again. Podman's own list works, so `podman ps` shows nothing wrong.
# What to do: after such an error, ask Podman's own API on the same socket, and repeat the removal.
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
engine=(podman --root "$folder/data" --runroot "$folder/run" --tmpdir "$folder/tmp"
  --storage-driver vfs --cgroup-manager cgroupfs)
"${engine[@]}" system service --time 0 "unix://$folder/socket" 2> log &
call() { curl -s --unix-socket socket "http://engine$1" "${@:2}"; }
create() {
  call "/containers/create?name=$1" -H 'content-type: application/json' \
    -d '{"Image": "app", "Cmd": ["unused"], "HostConfig": {"NetworkMode": "none"}}' | jq -er .Id
}
list() { call "$1/containers/json?all=1" | jq -c '.cause? // (map(.Names[0]) | sort)'; }

call /_ping --retry 6 --retry-all-errors > /dev/null
tar -cf layer.tar containers.conf
call '/images/create?fromSrc=-&repo=app' -H 'content-type: application/x-tar' --data-binary @layer.tar > /dev/null
create other > /dev/null

# The removal is killed between its two writes. If the kill comes too late, it is tried again.
for _ in {1..50}; do
  id=$(create old)
  nice "${engine[@]}" rm old &> /dev/null &
  while kill -0 $! && [[ $(< data/vfs-containers/containers.json) == *$id* ]]; do :; done 2> /dev/null
  { kill -KILL $!; wait $!; } 2> /dev/null || true
  [[ $(list /v4.0.0/libpod) != *old* ]] || break
done

diff - <(list ''; list /v4.0.0/libpod; call '/containers/old?force=1' -X DELETE; list '') <<'SEEN'
"container not known"
["old","other"]
["/other"]
SEEN
echo 'as described'
