/** The Debian tree that all machines of the bed share, as the lower layer of their disks. */
import {
  chmodSync,
  existsSync,
  lchownSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';
import { debootstrap, must } from '../deploy/engine.ts';

/** The user and group id that a machine's root has on the host. No account of the host has it. */
export const FIRST_ID = 0x5150_0000;
export const ID_COUNT = 65_536;

/** The tests write ufw's rules with iptables, because ufw itself would bring Python along. */
const PACKAGES =
  'systemd,systemd-sysv,dbus,procps,iproute2,openssh-server,libstdc++6,libatomic1,sudo,needrestart,iptables';

/** These units need a console, the internet, or privileges on the host. */
const MASKED_UNITS = [
  'apt-daily.timer',
  'apt-daily-upgrade.timer',
  'console-getty.service',
  'dev-hugepages.mount',
  'getty.target',
  'sys-fs-fuse-connections.mount',
  'sys-kernel-config.mount',
  'sys-kernel-debug.mount',
  'sys-kernel-tracing.mount',
  'systemd-journald-audit.socket',
];

export const getTreePath = (): string =>
  resolve(process.env['MACHINE_TREE'] || join(packageRoot(), '.out/machine-tree'));

/** Builds the tree if it is missing. The tree gets its name only when it is complete. */
export function ensureTree(): void {
  const tree = getTreePath();
  if (existsSync(tree)) return;

  console.error(`building ${tree} with debootstrap, which takes a few minutes`);
  mkdirSync(dirname(tree), { recursive: true });
  const partial = mkdtempSync(`${tree}.partial-`);
  try {
    debootstrap(partial, PACKAGES);
    adaptTree(partial);
    // Another test may have built the tree in the meantime.
    if (!existsSync(tree)) renameSync(partial, tree);
  } finally {
    // If debootstrap has failed, it may have left /proc mounted in the tree.
    must('rm', ['-rf', '--one-file-system', partial]);
  }
}

/** Removes what must differ between machines from a fresh Debian, and gives it to their root. */
export function adaptTree(tree: string): void {
  const remove = (path: string): void => rmSync(join(tree, path), { recursive: true, force: true });
  for (const name of readdirSync(join(tree, 'dev'))) remove(`dev/${name}`);
  for (const name of readdirSync(join(tree, 'etc/ssh')))
    if (name.startsWith('ssh_host_')) remove(`etc/ssh/${name}`);
  remove('var/cache/apt');
  remove('var/lib/dbus/machine-id');

  for (const name of ['machine-id', 'resolv.conf']) writeFileSync(join(tree, 'etc', name), '');
  for (const unit of MASKED_UNITS) symlinkSync('/dev/null', join(tree, 'etc/systemd/system', unit));
  chmodSync(tree, 0o755);
  shiftOwners(tree);
}

/** Moves the owners of a file, or of a whole folder, into the machines' range of ids. */
export function shiftOwners(path: string): void {
  const stats = lstatSync(path);
  // A file with several hard links is visited more than once.
  if (stats.uid < ID_COUNT) {
    lchownSync(path, FIRST_ID + stats.uid, FIRST_ID + (stats.gid % ID_COUNT));
    // A change of the owner clears the setuid bit, which sudo needs.
    if (!stats.isSymbolicLink()) chmodSync(path, stats.mode);
  }
  if (stats.isDirectory()) for (const name of readdirSync(path)) shiftOwners(join(path, name));
}
