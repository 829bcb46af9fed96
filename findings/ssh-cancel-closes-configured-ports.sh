#!/usr/bin/env bash
# OpenSSH 10.5p1: cancelling one forwarding of a shared connection also cancels those in ssh_config.
#
# Expected: `ssh -O cancel -L PORT:... HOST` closes the port that it names.
# Happens:  it also closes every LocalForward that ssh_config has for the host, without a message.
#           A tool that cleans up its own tunnel so closes the ports of the user's open session.
# What to do: cancel with `-F /dev/null -S SOCKET`, so that no configuration is read.
#
# Needs root, micromamba, ip and ss.
set -euo pipefail
[ -n "${IS_ISOLATED:-}" ] || {
  folder=$(mktemp -d)
  trap 'rm -rf "$folder"' EXIT
  micromamba create -q -y -p "$folder/env" -c conda-forge openssh=10.5p1 > /dev/null
  IS_ISOLATED=$folder unshare --net --mount --pid --fork "$0"
  exit
}
cd "$IS_ISOLATED"
export PATH=$PWD/env/bin:$PATH
ip link set lo up
# sshd needs an account and an empty folder, which exist only in this mount namespace.
printf 'root:x:0:0::/:/bin/sh\nsshd:x:99:99::/:/bin/false\n' > passwd
mount --bind passwd /etc/passwd
mount -t tmpfs -o mode=755 tmpfs /var
mkdir /var/empty
ssh-keygen -q -t ed25519 -N '' -f key
cat > config <<END
ProxyCommand $PWD/env/bin/sshd -i -f /dev/null -h $PWD/key -o AuthorizedKeysFile=$PWD/key.pub -o StrictModes=no
IdentityFile $PWD/key
StrictHostKeyChecking no
UserKnownHostsFile /dev/null
LogLevel error
ControlPath $PWD/socket
LocalForward 127.0.0.1:5432 127.0.0.1:1
END
ssh -F config -M -N -f host > /dev/null
ports() { echo "$1:" $(ss -Hltn | awk '{ print $4 }' | sort); }
tunnel=(-L 127.0.0.1:7000:127.0.0.1:2 host)

diff - <(
  ssh -F config -O forward "${tunnel[@]}"; ports forwarded
  ssh -F /dev/null -S socket -O cancel "${tunnel[@]}"; ports 'cancelled without the configuration'
  ssh -F config -O forward "${tunnel[@]}"
  ssh -F config -O cancel "${tunnel[@]}"; ports 'cancelled with the configuration'
) <<'SEEN'
forwarded: 127.0.0.1:5432 127.0.0.1:7000
cancelled without the configuration: 127.0.0.1:5432
cancelled with the configuration:
SEEN
echo 'as described'
