#!/usr/bin/env bash
# Podman 5.8.2: its Docker API drops events if the end of the requested period is in the past.
#
# Expected: GET /events?since=0&until=NOW returns all stored events, as it does on Docker.
# Happens:  the response has the status 200, but it ends early, and is often empty. The same request
#           returns the events if `until` is a few seconds in the future.
# What to do: let `until` lie in the future, and accept that the request lasts until that time.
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

"${engine[@]}" run --rm --name job --network none -v /usr:/usr:ro --rootfs "$folder/root" true
sleep 2
count() { call "/events?since=0&until=$(($(date +%s) + $1))" | wc -l; }
all=$(count 3)
fewest=$(for _ in {1..20}; do count 0; done | sort -n | sed -n 1p)
echo "until a time in the future: $all events. Until now: as few as $fewest"
[ "$fewest" -lt "$all" ]
echo 'as described'
