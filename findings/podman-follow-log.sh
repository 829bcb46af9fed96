#!/usr/bin/env bash
# Podman 5.8.2 with conmon 2.2.1: following a log loses output that the log has.
#
# Expected: `podman logs --follow` prints what `podman logs` prints after the exit.
# Happens:  lines are cut short or missing, and the command succeeds. The reader can reach the end of
#           the file while a line is half written. That is rare and needs a busy machine, for which
#           this script pauses the writer, conmon.
# What to do: attach to the container, or read the file at its LogPath up to the last line feed.
#
# Needs root, micromamba and runc.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p "$folder/env" -c conda-forge podman=5.8.2 conmon=2.2.1 > /dev/null
export HOME=$folder PATH=$folder/env/bin:$PATH CONTAINERS_CONF=$folder/containers.conf
export PODMAN_IGNORE_CGROUPSV1_WARNING=1
printf '[containers]\ndefault_ulimits = []\n[engine]\nlock_type = "file"\nhelper_binaries_dir = ["%s"]\n' \
  "$folder/env/lib/podman" > containers.conf
engine() {
  podman --root "$folder/data" --runroot "$folder/run" --tmpdir "$folder/tmp" --storage-driver vfs \
    --cgroup-manager cgroupfs --events-backend file --runtime runc "$@"
}
mkdir root
for name in bin lib lib64; do ln -s "usr/$name" "root/$name"; done
id=$(engine run -d --network none --log-driver k8s-file -v /usr:/usr:ro --rootfs "$folder/root" \
  sh -c 'until [ -e /go ]; do sleep 0.1; done; until [ -e /end ]; do seq 10000; sleep 0.05; done; sleep 3')
read -r conmon log < <(engine inspect -f '{{.State.ConmonPid}} {{.HostConfig.LogConfig.Path}}' "$id")
touch root/go
until kill -STOP "$conmon" && sleep 0.02 && [ -n "$(tail -c 1 "$log")" ]; do kill -CONT "$conmon"; sleep 0.001; done
touch root/end followed
engine logs --follow "$id" > followed 2> errors &
lines=$(head -n -1 "$log" | grep -c ' F ')
until [ "$(wc -l < followed)" -ge "$lines" ]; do sleep 0.1; done
sleep 1
kill -CONT "$conmon"
wait $!
engine logs "$id" > stored
engine rm -f "$id" > /dev/null

diff stored followed && exit 1
echo 'as described'
