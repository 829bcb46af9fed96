#!/usr/bin/env bash
# Podman 5.8.2: in its Docker API, the forced removal of a running container is a graceful stop.
#
# Expected: DELETE /containers/ID?force=true kills the container at once, as it does on Docker.
# Happens:  Podman sends the stop signal, and the call waits for the container's whole stop timeout.
#           With a timeout of several minutes, the client usually gives up first.
# What to do: stop the container with a timeout of your own, or kill it, before you remove it.
#
# Needs root, micromamba, runc and curl.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p); wait; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p "$folder/env" -c conda-forge podman=5.8.2 > /dev/null
export HOME=$folder PATH=$folder/env/bin:$PATH CONTAINERS_CONF=$folder/containers.conf
export PODMAN_IGNORE_CGROUPSV1_WARNING=1
printf '[containers]\ndefault_ulimits = []\n[engine]\nlock_type = "file"\nhelper_binaries_dir = ["%s"]\n' \
  "$folder/env/lib/podman" > containers.conf
engine=(podman --root "$folder/data" --runroot "$folder/run" --tmpdir "$folder/tmp" --storage-driver vfs
  --cgroup-manager cgroupfs --events-backend file --runtime runc)
"${engine[@]}" system service --time 0 "unix://$folder/socket" 2> log &
call() { curl -sfg --unix-socket socket "http://engine$1" "${@:2}"; }
call /_ping --retry 6 --retry-all-errors > /dev/null
mkdir root
for name in bin lib lib64; do ln -s "usr/$name" "root/$name"; done

"${engine[@]}" run -d --name slow --stop-timeout 15 --network none -v /usr:/usr:ro --rootfs "$folder/root" \
  sh -c 'trap "touch /signalled" TERM; touch /ready; while :; do sleep 0.1; done' > /dev/null
until [ -e root/ready ]; do sleep 0.1; done
SECONDS=0
call '/containers/slow?force=true' -X DELETE
echo "the removal took $SECONDS s"
[ "$SECONDS" -ge 15 ]
[ -e root/signalled ]
echo 'as described'
