#!/usr/bin/env bash
# Podman 5.8.2: a successful `podman stop` does not always write the event `stop`.
#
# Expected: every container that `podman stop` has ended has the event `stop`.
# Happens:  when a container exits, a separate process of Podman cleans up. If that process is
#           quicker than `podman stop`, the event is never written, although the command succeeds.
#           This script delays the command for a moment, as a busy machine might.
# What to do: do not rely on the event. The container's state still has `StoppedByUser`. That field
#           is also set by `podman kill`, but then the container has the event `kill`.
#
# Needs root, micromamba and runc.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p "$folder/env" -c conda-forge podman=5.8.2 > /dev/null
export HOME=$folder PATH=$folder/env/bin:$PATH CONTAINERS_CONF=$folder/containers.conf
export PODMAN_IGNORE_CGROUPSV1_WARNING=1
printf '[containers]\ndefault_ulimits = []\n[engine]\nlock_type = "file"\nhelper_binaries_dir = ["%s"]\n' \
  "$folder/env/lib/podman" > containers.conf
engine=(podman --root "$folder/data" --runroot "$folder/run" --tmpdir "$folder/tmp" --storage-driver vfs
  --cgroup-manager cgroupfs --events-backend file --runtime runc)
trap '"${engine[@]}" rm --all --force --time 0 > /dev/null; rm -rf "$folder"' EXIT
mkdir root
for name in bin lib lib64; do ln -s "usr/$name" "root/$name"; done

wait_until() {
  for _ in {1..600}; do "$@" && return || sleep 0.1; done
  echo "gave up waiting for: $*" >&2
  return 1
}
list_events() { "${engine[@]}" events --stream=false --filter "container=$1" --format '{{.Status}}' | xargs; }
has_event() { [[ " $(list_events "$1") " == *" $2 "* ]]; }

# After a SIGTERM, the container exits with 0 as soon as the file NAME.go exists.
start() {
  "${engine[@]}" run --detach --name "$1" --network none -v /usr:/usr:ro --rootfs "$folder/root" sh -c "
    trap 'touch /$1.signalled' TERM
    touch /$1.ready
    until [ -e /$1.signalled ] && [ -e /$1.go ]; do sleep 0.1; done" > /dev/null
  wait_until test -e "root/$1.ready"
}

start delayed
"${engine[@]}" stop --time 120 delayed > /dev/null &
stop=$!
wait_until test -e root/delayed.signalled
kill -STOP $stop
touch root/delayed.go
wait_until has_event delayed cleanup || true
kill -CONT $stop
wait $stop

start prompt
touch root/prompt.go
"${engine[@]}" stop prompt > /dev/null

start killed
touch root/killed.go
"${engine[@]}" kill --signal TERM killed > /dev/null
wait_until has_event killed cleanup

for name in prompt delayed killed; do
  stopped_by_user=$("${engine[@]}" inspect --format '{{.State.StoppedByUser}}' $name)
  echo "$name: StoppedByUser is $stopped_by_user, and the events are: $(list_events $name)"
  [ "$stopped_by_user" = true ]
done
has_event killed kill
[ "$(list_events delayed)" = 'create init start died cleanup' ]
echo 'as described'
