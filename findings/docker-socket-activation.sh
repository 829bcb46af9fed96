#!/usr/bin/env bash
# Docker 20.10.24 (Debian 12's docker.io): behind systemd's socket, a client that waits for a
# container and then inspects it cannot tell a restart of the daemon from a finished job.
#
# Expected: one of the two calls fails, or the container's state shows that the daemon stopped it.
# Happens:  the old daemon answers the wait with the program's exit code. The next call waits in the
#           open socket until the new daemon answers it, with no error and no event of the container.
# What to do: keep a second request open, such as a wait for the container's removal, and do not
#           trust the exit code if that request has broken off.
#
# It needs root, systemd-socket-activate and Debian 12's containerd, and starts an engine of its own.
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
echo 'LISTEN_PID=$$ exec dockerd -H fd:// --data-root /run/data --storage-driver vfs --bridge none --iptables=false' > daemon
systemd-socket-activate -l /run/docker.sock sh -c 'sh daemon; sh daemon' &> log &
until docker version &> /dev/null; do kill -0 $!; sleep 1; done
tar -ch /bin/sh /bin/sleep $(ldd /bin/sh | grep -o '/[^ ]*') 2> /dev/null | docker import - tiny > /dev/null
docker run -d --name job tiny /bin/sh -c 'trap "exit 0" TERM; /bin/sleep 600 & wait' > /dev/null

(sleep 5; kill "$(< docker.pid)") &
{
  docker wait job
  docker inspect job --format '{{.State.Status}}, code {{.State.ExitCode}}, error "{{.State.Error}}"'
  docker events --since 1 --until 0s --filter container=job | wc -l
} > seen
diff - seen <<'SEEN'
0
exited, code 0, error ""
0
SEEN
echo 'as described'
