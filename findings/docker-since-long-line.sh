#!/usr/bin/env bash
# Docker 20.10.24 (Debian 12's docker.io): `docker logs --since` leaves out newer output if that output continues a long line.
#
# Expected: `docker logs --since TIME` shows everything that the container has written after TIME.
# Happens:  the engine stores a line of more than 16 KiB in parts, and gives every part the time of the first part.
#           A progress bar is one such line, so a collector that resumes with `since` never gets the rest of the bar.
# What to do: if the last part that you have read has no line feed, resume at that part's time, and skip what you have.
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
tar -ch /bin/sh /bin/sleep $(ldd /bin/sleep | grep -o '/[^ ]*') 2> /dev/null | docker import - tiny > /dev/null
mkdir gate
docker run -d --name tiny --log-driver local -v /run/gate:/gate tiny /bin/sh -c \
  'printf "%20000s" early; until [ -e /gate/open ]; do sleep 0.1; done; echo late; echo next' > /dev/null
until [ "$(docker logs tiny | wc -c)" -gt 0 ]; do sleep 0.1; done
since=$(date +%s.%N)
touch gate/open
docker wait tiny > /dev/null

all=$(docker logs tiny | grep -o 'late\|next' | xargs)
recent=$(docker logs --since "$since" tiny | grep -o 'late\|next' | xargs)
echo "written after that time: $all; shown by --since: $recent"
[ "$all" = 'late next' ] && [ "$recent" = next ]
echo 'as described'
