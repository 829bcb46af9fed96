/**
 * Machines with real systemd and sshd, and the computer of a user who reaches them. Each machine is
 * a systemd that runs as process 1 of its own namespaces, so it boots in a few seconds and needs no
 * QEMU. The machines have no Node.js and no internet.
 *
 * `runInBed` executes the test file a second time, inside new pid, mount and network namespaces.
 * That second process is the user's computer. Code outside the callback runs in both processes, so
 * keep all work inside the callback, and await each test.
 *
 * The user's key is accepted for every account of a machine, so a test of `sudo` only has to create
 * an account.
 *
 * The bed needs root, cgroup v2 (a hybrid hierarchy is enough), `ssh`, `ip` and `debootstrap`.
 * Without them, a test file prints `SKIPPED` with the reason, and reports a skipped test. If
 * `REQUIRED_TOOLS` lists `debootstrap`, that skip is a failure.
 *
 * The first run builds a Debian tree, which takes a few minutes. The tree is kept in the folder
 * that `MACHINE_TREE` names, by default `.out/machine-tree`. Delete that folder after you have
 * changed `tree.ts`.
 *
 * The mounts and bridges exist only in the namespaces of the test. When the test ends, even by
 * SIGKILL, a separate process kills whatever still runs, and removes the cgroups and the disks.
 *
 * The machines share the host's kernel, clock and architecture. They have no container engine
 * unless a test brings one. They may lack the memory and CPU controllers. `make check ONLY=systemd`
 * tests limits in a QEMU guest.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  appendFileSync,
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { getRerunEnv } from '../../support/e2e/mounts.ts';
import t from '../../support/exact-tap.ts';
import { Machine, NETWORKS, type Result, runProgram, sh } from './machine.ts';
import { ensureTree, getTreePath } from './tree.ts';

export type { Machine, Result };

/** The last number of the addresses of the user's computer. */
const COMPUTER = 254;

/**
 * Waits until its stdin closes, and then removes the cgroup $1 and the folder $2. The pipe also
 * closes if the test is killed with SIGKILL, when no handler of the test could clean up.
 */
const JANITOR = `
trap '' HUP INT TERM
read -r line
echo 1 > "$1/cgroup.kill"
while grep -q 'populated 1' "$1/cgroup.events"; do sleep 0.1; done
find "$1" -depth -type d -delete
rm -rf --one-file-system "$2"`;

/** Joins the cgroup $1, and runs the other arguments below a process 1 that reaps orphans. */
const ENTER = `
echo $$ > "$1/cgroup.procs"
shift
exec unshare --pid --mount --net --fork --kill-child --mount-proc sh -c '"$@"; exit $?' sh "$@"`;

export class Bed {
  /** The home folder of the user. A test can keep its files there. */
  readonly home: string;
  /** The environment of the user's computer, in which the system's `ssh` reaches the machines. */
  readonly env: NodeJS.ProcessEnv;
  readonly #directory: string;
  readonly #cgroup: string;
  readonly #machines: Machine[] = [];
  readonly #hostKeys = new Map<string, string>();

  constructor(directory: string, cgroup: string) {
    this.#directory = directory;
    this.#cgroup = cgroup;
    this.home = join(directory, 'home');
    const temporary = join(directory, 'tmp');
    const PATH = `${dirname(process.execPath)}:${process.env['PATH']}`;
    this.env = { PATH, HOME: this.home, TMPDIR: temporary, USER: 'root', LANG: 'C.UTF-8' };
    mkdirSync(temporary);
    mkdirSync(join(this.home, '.ssh'), { recursive: true, mode: 0o700 });

    // ssh ignores HOME, and looks for its configuration in the home that /etc/passwd names.
    const passwd = join(directory, 'passwd');
    const users = readFileSync('/etc/passwd', 'utf8');
    writeFileSync(passwd, users.replace(/^root:.*/m, `root:x:0:0:root:${this.home}:/bin/sh`));
    sh(
      `mount -n --bind '${passwd}' /etc/passwd`,
      `ssh-keygen -q -t ed25519 -N '' -f '${this.home}/.ssh/id_ed25519'`,
      'ip link set lo up',
      ...Object.entries(NETWORKS).flatMap(([network, prefix], index) => [
        `ip link add ${network} address 02:00:00:00:0${index}:fe type bridge`,
        `ip address add ${prefix}.${COMPUTER}/24 dev ${network}`,
        `ip link set ${network} up`,
      ]),
    );
  }

  /**
   * Boots an empty machine. The first machine has the address 10.0.0.1, the second 10.0.0.2. The
   * files in the folder `software` appear on the machine's disk, unless Debian has the same paths.
   */
  async add(name: string, software: string | null = null): Promise<Machine> {
    if (this.#hostKeys.has(name)) throw new Error(`the bed already has a machine ${name}`);
    const ssh = join(this.home, '.ssh');
    const machine: Machine = new Machine({
      name,
      number: this.#machines.length + 1,
      directory: join(this.#directory, `machine-${name}`),
      cgroup: join(this.#cgroup, `machine-${name}`),
      software,
      authorizedKey: readFileSync(join(ssh, 'id_ed25519.pub'), 'utf8').trim(),
      onHostKey: (key) => {
        this.#hostKeys.set(name, `${machine.publicAddress} ${key}\n`);
        writeFileSync(join(ssh, 'known_hosts'), [...this.#hostKeys.values()].join(''));
      },
    });
    this.#machines.push(machine);

    // The default key exchange costs ten times as much CPU time.
    appendFileSync(
      join(ssh, 'config'),
      `Host ${name}\n  HostName ${machine.publicAddress}\n  KexAlgorithms curve25519-sha256\n`,
    );
    await machine.boot();
    return machine;
  }

  /** Runs a program on the user's computer, in the home folder. Also resolves if it fails. */
  run(program: string, args: readonly string[]): Promise<Result> {
    return runProgram(program, args, { env: this.env, cwd: this.home });
  }

  /**
   * At first the user's computer is on the private network too. If it is taken off that network,
   * its packets to a machine's `address` vanish, and only SSH leads to the machines.
   */
  setPrivateNetworkReachable(isReachable: boolean): void {
    sh(`ip link set private arp ${isReachable ? 'on' : 'off'}`, 'ip neighbour flush dev private');
  }

  async close(): Promise<void> {
    await Promise.all(this.#machines.map((machine) => machine.kill()));
  }
}

/**
 * Runs `work` with a bed. Call it once, at the top level of a test file, and await every test that
 * `work` declares. The file is executed again inside new namespaces, and only that second process
 * calls `work`. If this computer cannot run the bed, the file reports one skipped test.
 */
export async function runInBed(work: (bed: Bed) => Promise<void>): Promise<void> {
  // tap would end the first process after 30 s, while it waits for the second.
  t.setTimeout(0);
  const { BED_DIRECTORY: directory, BED_CGROUP: cgroup } = process.env;
  if (directory === undefined || cgroup === undefined) return rerunInNamespaces();
  if (process.ppid !== 1 || readFileSync('/proc/net/route', 'utf8').trim().includes('\n'))
    throw new Error('BED_DIRECTORY is set, but this process is not in the namespaces of a bed');

  const bed = new Bed(directory, cgroup);
  try {
    await work(bed);
  } catch (error) {
    // Processes that the test has started would keep it running. They end with the namespaces.
    console.error(error);
    process.exit(1);
  }
  await bed.close();
}

async function rerunInNamespaces(): Promise<void> {
  const obstacle = findObstacle();
  if (obstacle !== null) {
    const skip = `the machines with systemd and sshd (debootstrap) need ${obstacle}`;
    console.error(`SKIPPED, nothing was tested: ${skip}`);
    await t.test(basename(process.argv[1] as string), { skip }, async () => {});
    return;
  }

  ensureTree();
  const directory = mkdtempSync(join(tmpdir(), 'quorate-bed-'));
  // The machines' root is an ordinary user here, and must reach its disk.
  chmodSync(directory, 0o711);
  const cgroup = join(findOwnCgroup() as string, basename(directory));

  const janitor = spawn('sh', ['-c', JANITOR, 'sh', cgroup, directory], {
    stdio: ['pipe', 'ignore', 'inherit'],
    detached: true,
  });
  const cleaned = once(janitor, 'exit');

  try {
    mkdirSync(join(cgroup, 'computer'), { recursive: true });
    const test = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
    const child = spawn('sh', ['-ec', ENTER, 'sh', join(cgroup, 'computer'), ...test], {
      stdio: 'inherit',
      env: { ...getRerunEnv(), TAP_TIMEOUT: '0', BED_DIRECTORY: directory, BED_CGROUP: cgroup },
    });
    process.exitCode = (await once(child, 'exit'))[0] ?? 1;
  } finally {
    janitor.stdin.end();
    await cleaned;
  }
}

/** What this computer lacks to run the bed, or null. */
export function findObstacle(): string | null {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return 'root on Linux';
  const programs = ['ssh', 'ssh-keygen', 'ip', 'unshare', 'nsenter', 'setpriv', 'pivot_root'];
  if (!existsSync(getTreePath())) programs.push('debootstrap');
  const missing = programs.filter((name) => spawnSync('sh', ['-c', `command -v ${name}`]).status);
  if (missing.length > 0) return `these programs: ${missing.join(', ')}`;

  if (findOwnCgroup() === null) return 'a writable cgroup v2 hierarchy';
  const { status } = spawnSync('unshare', [
    '--user',
    '--pid',
    '--mount',
    '--net',
    '--fork',
    'true',
  ]);
  return status === 0 ? null : 'the right to create namespaces';
}

/** The folder of this process's cgroup v2, or null. */
function findOwnCgroup(): string | null {
  const mount = /^\S+ (\S+) cgroup2 rw/m.exec(readFileSync('/proc/mounts', 'utf8'))?.[1];
  const path = /^0::(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1];
  return mount === undefined || path === undefined ? null : join(mount, path);
}
