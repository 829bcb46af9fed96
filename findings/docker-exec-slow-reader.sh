#!/usr/bin/env bash
# Docker 20.10.24 (Debian 12's docker.io): `docker exec` drops the end of the output if its reader is slow, and exits with 0.
#
# Expected: `docker exec db pg_dump | upload` passes on every byte, as a pipe does.
# Happens:  when the command has exited, the engine waits a short time for the rest of its output, and then discards it.
# What to do: write to a local file first, or keep reading once the command has exited.
#
# It needs root and Debian 12's containerd, and starts an engine of its own.
set -euo pipefail
if [ $$ != 1 ]; then
  folder=$(mktemp -d)
  trap 'rm -rf "$folder"' EXIT
  (cd "$folder" && apt-get download -qq docker.io=20.10.24+dfsg1-1+deb12u1+b6 && dpkg -x ./*.deb .)
  PATH=$folder/usr/sbin:$folder/usr/bin:$PATH unshare --net --pid --fork --kill-child --mount-proc bash "$0"
  exit
fi
dockerd --version | grep -F 20.10.24
mount -t tmpfs tmpfs /run
cd /run
export DOCKER_HOST=unix:///run/docker.sock
dockerd --data-root /run/data --storage-driver vfs --bridge none --iptables=false &> log &
until docker version &> /dev/null; do kill -0 $!; sleep 1; done
tar -ch /bin/head /bin/sleep $(ldd /bin/head | grep -o '/[^ ]*') 2> /dev/null | docker import - tiny > /dev/null
docker run -d --name tiny tiny /bin/sleep 600 > /dev/null

# The loss needs a command that can exit while the buffers are full.
for size in $(seq 1000000 20000 2400000); do
  { got=$(docker exec tiny /bin/head -c "$size" /dev/zero | { sleep 25; wc -c; }) && echo "$size $got"; } &
done | awk '$2 < $1 { print "exit code 0, but only " $2 " of " $1 " bytes" }' > seen
docker rm -f tiny > /dev/null
grep . seen
echo 'as described'
