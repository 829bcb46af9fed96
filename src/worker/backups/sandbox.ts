/*
 * Linux namespaces for a temporary instance that is a program. Suppose that a script names the live
 * database by the path of its volume, by its port, or by its socket file. A dump that this script
 * loads must not reach the live database. A sandbox has up to three walls:
 *
 * - The old directories are always covered by empty, read-only file systems, so not even `mkdir -p`
 *   makes their paths usable.
 * - An offline sandbox has its own network, with nothing but a loopback interface.
 * - A sealed sandbox also sees every file system of the machine through an overlay. What a program
 *   writes there stays in memory, and a socket file or a named pipe in an overlay leads nowhere. A
 *   read-only mount would not be enough, because it still lets a program connect to a socket file.
 *
 * A shell, the holder, builds the namespaces and then waits for the end of its input. The instance
 * and its commands join the holder's namespaces. Nothing changes on the disk or for other
 * processes, so nothing has to be undone if the worker is killed.
 *
 * These walls stop mistakes. They do not stop a program that runs as root and wants to get out.
 */
import { execFile, spawn } from 'node:child_process';
import { existsSync, readFileSync, realpathSync } from 'node:fs';
import { promisify } from 'node:util';
import type { Sandbox } from '../resources/attempt-resources.ts';

export interface SandboxOptions {
  /** The directories that must be unreachable. They need not exist. */
  readonly hiddenPaths: readonly string[];
  readonly isOffline: boolean;
  /** Null unless the sandbox is sealed, which needs root. */
  readonly seal: {
    /** An empty directory on which the overlays are assembled. */
    readonly mountPoint: string;
    /** The only directories of the machine that can be changed. */
    readonly writablePaths: readonly string[];
  } | null;
}

export interface OpenSandbox extends Sandbox {
  /** The TCP ports on which something listens in the sandbox's network. */
  listPorts(): number[];
  close(): void;
}

/** A mount can hang, for example if the server of a network file system is away. */
const SETUP_MS = 60_000;

/** The functions that the holder can call. `$root` is empty unless the sandbox is sealed. */
const FUNCTIONS = `
root= layers=0
umask 022

# Does what "ip link set lo up" does, because a node may lack the command ip. It opens a UDP socket,
# and calls the ioctl SIOCSIFFLAGS (0x8914) with the flag IFF_UP (1). See netdevice(7).
start_loopback() {
  perl -e 'socket S, 2, 2, 0; ioctl S, 0x8914, $_ = pack "Z16 s x22", "lo", 1 or die "lo: $!"'
}

# Shows the directory $1 at the same path in the new root. Writes go to a numbered layer in the
# current directory, which create_root has put in memory.
overlay() {
  layers=$((layers + 1))
  mkdir $layers $layers/lower $layers/upper $layers/work &&
    mount -n --bind "$1" $layers/lower &&
    chown --reference="$1" $layers/upper &&
    chmod --reference="$1" $layers/upper &&
    mount -n -t overlay -o nodev,lowerdir=$layers/lower,upperdir=$layers/upper,workdir=$layers/work overlay "$root$1"
}

# Shows the device $1 in the new root. The root of an unprivileged system container may not create
# devices, but may mount an existing device on a file.
add_device() {
  if cp -a "$1" "$root$1" 2> /dev/null; then return; fi
  touch "$root$1"
  mount -n --bind "$1" "$root$1"
}

# Builds the new root in the empty directory $1: an overlay of /, the real /proc and /sys, and a
# /dev with only harmless devices.
create_root() {
  mount -n -t tmpfs -o size=256m tmpfs "$1"
  cd "$1"
  root=$1/root
  mkdir "$root"
  overlay /
  mount -n --rbind /proc "$root/proc"
  mount -n --rbind /sys "$root/sys"
  mount -n -t tmpfs -o mode=755 tmpfs "$root/dev"
  mkdir -m 1777 "$root/dev/shm"
  for device in null zero random urandom; do add_device /dev/$device; done
  cp -a /dev/fd /dev/std* "$root/dev"
}

# A file system that cannot be part of an overlay is missing in the sandbox, which is safe.
add_mount() {
  if [ -d "$1" ]; then overlay "$1" || true; fi
  if [ -f "$1" ]; then mount -n --bind -o ro "$1" "$root$1"; fi
}

# Lets the sandbox write to the real directory $1.
share() { mount -n --bind "$1" "$root$1"; }
# Covers the directory $1 with an empty, read-only file system.
hide() { mount -n -t tmpfs -o ro,mode=0 tmpfs "$root$1"; }
`;

/**
 * Makes the scratch directory $2 writable in the sealed root $1, and then runs the remaining
 * arguments as a command in that root.
 */
const ENTER_ROOT =
  'root=$1; mount -n --bind "$2" "$root$2"; shift 2; exec unshare --root="$root" "$@"';

const isRoot = (): boolean => process.getuid?.() === 0;
const quote = (word: string): string => `'${word.replaceAll("'", `'\\''`)}'`;

/** Rejects with the reason if this machine cannot make such a sandbox. */
export async function openSandbox(options: SandboxOptions): Promise<OpenSandbox> {
  const { isOffline, seal } = options;
  if (process.platform !== 'linux') throw new Error('that needs Linux');
  if (seal !== null && !isRoot()) throw new Error('that needs a worker that runs as root');

  const namespaces = ['--mount'];
  if (isOffline) namespaces.push('--net');
  if (seal !== null) namespaces.push('--ipc');
  const holder = await startHolder(namespaces, buildScript(options));
  const close = (): void => void holder.kill('SIGKILL');

  // Without root, the holder is root in a user namespace. A database refuses to run as root, so a
  // second user namespace gives the program its usual ids again.
  const asOwnUser = [
    '--user',
    '--preserve-credentials',
    'unshare',
    `--map-user=${process.getuid?.()}`,
    `--map-group=${process.getgid?.()}`,
  ];
  const joinArgs = [`--target=${holder.pid}`, ...namespaces, ...(isRoot() ? [] : asOwnUser)];
  // Join once with the command `true`, to find out now whether joining works on this machine.
  await promisify(execFile)('nsenter', [...joinArgs, 'true']).catch((error: Error) => {
    close();
    throw error;
  });

  return {
    hidesProcesses: seal !== null,
    enter(scratch) {
      // The holder's process id may belong to a process outside the sandbox by now.
      if (holder.exitCode !== null || holder.signalCode !== null)
        throw new Error('its sandbox has ended');
      if (seal === null) return ['nsenter', ...joinArgs];
      const paths = [`${realpathSync(seal.mountPoint)}/root`, realpathSync(scratch)];
      const enterRoot = ['unshare', '--mount', 'sh', '-ec', ENTER_ROOT, 'sh', ...paths];
      return ['nsenter', ...joinArgs, ...enterRoot];
    },
    listPorts: () =>
      [`/proc/${holder.pid}/net/tcp`, `/proc/${holder.pid}/net/tcp6`]
        .filter((path) => existsSync(path))
        .flatMap((path) => parseListeningPorts(readFileSync(path, 'utf8'))),
    close,
  };
}

/** Reads a table in the format of /proc/net/tcp, where the state 0A means that a socket listens. */
export const parseListeningPorts = (table: string): number[] =>
  Array.from(table.matchAll(/:(\w{4}) 0+:0000 0A /g), ([, hex = '']) => Number.parseInt(hex, 16));

function buildScript({ hiddenPaths, isOffline, seal }: SandboxOptions): string {
  // An absolute link in a path would lead out of the new root.
  const toWord = (path: string): string => quote(realpathSync(path));
  const lines = [FUNCTIONS];

  if (isOffline) lines.push('start_loopback');
  if (seal !== null) {
    lines.push(`create_root ${toWord(seal.mountPoint)}`);
    for (const path of listMountPoints()) lines.push(`add_mount ${quote(path)}`);
    for (const path of seal.writablePaths) lines.push(`share ${toWord(path)}`);
  }
  for (const path of hiddenPaths) if (existsSync(path)) lines.push(`hide ${toWord(path)}`);

  return [...lines, 'echo ready', 'read -r _'].join('\n');
}

/**
 * The mounts that may have a program's files, each after the mounts above it (proc_pid_mounts(5)).
 */
function listMountPoints(): string[] {
  const paths = new Set<string>();
  for (const line of readFileSync('/proc/self/mounts', 'utf8').trim().split('\n')) {
    const [, path = '', type = ''] = line.split(' ');
    const isPartOfRoot = path === '/' || /^\/(proc|sys|dev)(\/|$)/.test(path);
    // Each container of the node has an overlay and a namespace file among the mounts.
    if (isPartOfRoot || ['autofs', 'nsfs', 'overlay'].includes(type)) continue;

    // The table writes special characters in octal, such as \040 for a space.
    paths.add(
      path.replace(/\\(\d{3})/g, (_, octal) => String.fromCharCode(Number.parseInt(octal, 8))),
    );
  }
  return [...paths].sort();
}

async function startHolder(namespaces: readonly string[], script: string) {
  const user = isRoot() ? [] : ['--map-root-user'];
  const holder = spawn(
    'unshare',
    [...user, ...namespaces, '--propagation=slave', 'sh', '-ec', script],
    { detached: true, env: { PATH: process.env['PATH'], LC_ALL: 'C' } },
  );

  await new Promise((resolve, reject) => {
    let stderr = '';
    const fail = (reason: string): void => reject(new Error(reason.trim().replace(/\s+/g, ' ')));
    holder.on('error', reject).on('close', () => fail(stderr || 'unshare has failed'));
    holder.stderr.on('data', (chunk) => {
      stderr = `${stderr}${chunk}`.slice(-500);
    });
    holder.stdout.once('data', resolve);
    AbortSignal.timeout(SETUP_MS).addEventListener('abort', () => fail('a mount does not respond'));
  }).catch((error) => {
    holder.kill('SIGKILL');
    throw error;
  });
  return holder;
}
