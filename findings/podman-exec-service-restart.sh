#!/usr/bin/env bash
# Podman 5.8.2: after a restart of its API service, a command whose input and output were cut off
# has the exit code 0.
#
# Expected: the stream of an exec ends with an error, or the exec's state shows the interruption.
# Happens:  the command sees an ordinary end of its input, and the client sees an ordinary end of the
#           output. The new service then reports the exit code 0, so half a dump or half a restore
#           looks complete. Behind systemd's socket, the client does not even meet a refused call.
# What to do: keep a second request open, such as a wait for the container, and do not trust the
#           exit code if that request has broken off.
#
# Needs root, micromamba, runc, curl and Node.js.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create -q -y -p "$folder/env" -c conda-forge podman=5.8.2 > /dev/null
export HOME=$folder PATH=$folder/env/bin:$PATH CONTAINERS_CONF=$folder/containers.conf
export PODMAN_IGNORE_CGROUPSV1_WARNING=1
printf '[containers]\ndefault_ulimits = []\n[engine]\nlock_type = "file"\nhelper_binaries_dir = ["%s"]\n' \
  "$folder/env/lib/podman" > containers.conf
# Podman keeps a process for this many seconds after an exec has ended.
echo 'exit_command_delay = 20' >> containers.conf
engine=(podman --root "$folder/data" --runroot "$folder/run" --tmpdir "$folder/tmp" --storage-driver vfs
  --cgroup-manager cgroupfs --events-backend file --runtime runc)
trap 'kill $(jobs -p) || true; "${engine[@]}" rm --all --force --time 0 > /dev/null; rm -rf "$folder"' EXIT
mkdir root
for name in bin lib lib64; do ln -s "usr/$name" "root/$name"; done

wait_until() {
  for _ in {1..600}; do "$@" && return || sleep 0.1; done
  echo "gave up waiting for: $*" >&2
  return 1
}
api() { curl -sf --unix-socket api.sock -H content-type:application/json "http://podman/v1.41/$1" "${@:2}"; }
start_service() {
  "${engine[@]}" system service --time 0 "unix://$folder/api.sock" &
  service=$!
  wait_until api _ping > /dev/null
}

"${engine[@]}" run --detach --name db --network none -v /usr:/usr:ro --rootfs "$folder/root" sleep 600 > /dev/null
start_service
id=$(api containers/db/exec -d '{"AttachStdin":true,"AttachStdout":true,"Cmd":["sh","-c","cat > /restored; echo done"]}' | cut -d'"' -f4)

# The client sends the first half of its input, and leaves the input open.
node - "$id" > seen <<'JS' &
const headers = { connection: 'Upgrade', upgrade: 'tcp', 'content-type': 'application/json' };
const path = `/v1.41/exec/${process.argv[2]}/start`;
require('node:http')
  .request({ socketPath: 'api.sock', method: 'POST', path, headers })
  .on('upgrade', (_, socket) => {
    let bytes = 0;
    socket.on('data', (chunk) => (bytes += chunk.length));
    socket.on('end', () => console.log(`the output ended without an error after ${bytes} bytes`));
    socket.write('the first half\n');
  })
  .end('{}');
JS
client=$!
wait_until test -s root/restored

kill -TERM $service
wait $service || true
wait $client
start_service

has_ended() { [[ $(api "exec/$id/json") == *'"Running":false'* ]]; }
wait_until has_ended
api "exec/$id/json" | grep -o '"ExitCode":[0-9-]*' >> seen
cat root/restored >> seen
diff - seen <<'SEEN'
the output ended without an error after 0 bytes
"ExitCode":0
the first half
SEEN
echo 'as described'
