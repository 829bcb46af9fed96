/**
 * The machines of the bed have no internet. So the programs that the bookshop's prepare.sh would
 * download come from this computer, in a folder that becomes a layer of each machine's disk.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, realpathSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PYTHON } from '../../support/python.ts';

/** Where a machine finds the bookshop as the section "Install a release" has built it. */
export const BUILT_RELEASE = '/srv/built-release';

/** The packed file of a later release, to which the night upgrades. */
export const NEXT_PACKAGE = '/srv/home/quorate-next.tgz';

/** Does what the installation of Debian's packages would do apart from unpacking their files. */
const APT_GET = `#!/bin/sh
set -e
case "$*" in *install*) ;; *) exit 0 ;; esac
printf '[Service]\\nExecStart=/bin/true\\n' > /etc/systemd/system/postgresql.service
groupadd --force --system docker
# Docker's overlays cannot be stored on the machine's disk, which is an overlay itself.
mkdir -p /var/lib/docker /etc/docker
mountpoint -q /var/lib/docker || mount -t tmpfs tmpfs /var/lib/docker
systemctl daemon-reload
systemctl enable --now containerd docker
`;

/** $1 is the layer, $2 is Node.js, and $3 is the folder of Python. */
const COPY = `
layer=$1
# Hard links save copying a gigabyte, but they work only within one file system.
put() { mkdir -p "$(dirname "$layer$2")"; cp -alfT "$1" "$layer$2" 2> /dev/null || cp -afT "$1" "$layer$2"; }
put_libraries() {
  for library in $(ldd "$@" 2> /dev/null | grep -o '=> /[^ ]*' | cut -c 4- | sort -u); do
    put "$(realpath "$library")" "$(realpath "$(dirname "$library")")/$(basename "$library")"
  done
}
PATH=$PATH:/usr/sbin
for name in dockerd containerd containerd-shim-runc-v2 runc docker docker-init docker-proxy busybox traefik; do
  program=$(realpath "$(command -v $name)")
  put "$program" /usr/bin/$name
  put_libraries "$program"
done
mkdir -p "$layer/usr/sbin" "$layer/usr/lib/systemd/system"
ln -s ../bin/dockerd "$layer/usr/sbin/dockerd"
cp /lib/systemd/system/docker.service /lib/systemd/system/docker.socket /lib/systemd/system/containerd.service "$layer/usr/lib/systemd/system"

put /usr/lib/postgresql /usr/lib/postgresql
put /usr/share/postgresql /usr/share/postgresql
put_libraries /usr/lib/postgresql/*/bin/*
# This optional compiler of queries would need all of LLVM.
rm -f "$layer"/usr/lib/postgresql/*/lib/llvmjit.so
for program in /usr/lib/postgresql/*/bin/p*; do ln -sf "$program" "$layer/usr/bin"; done

put "$2" /usr/bin/node
put "$3" /srv/python
put /srv/bookshop/1 ${BUILT_RELEASE}`;

/** Fills the folder `layer`. Call `install` of the week first, which builds the release. */
export function collectSoftware(layer: string): void {
  const python = join(realpathSync(PYTHON), '../..');
  execFileSync('sh', ['-ec', COPY, 'sh', layer, process.execPath, python], { stdio: 'inherit' });
  mkdirSync(join(layer, 'usr/local/bin'), { recursive: true });
  writeFileSync(join(layer, 'usr/local/bin/apt-get'), APT_GET, { mode: 0o755 });
}
