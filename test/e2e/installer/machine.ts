/**
 * One machine of the bed: systemd as process 1 of its own namespaces.
 *
 * A systemd with the host's privileges would unmount the host's disks and kill its processes when
 * it shuts down. So a boot has three stages, and the last stage checks the work of the others:
 *
 * 1. A shell starts in new namespaces, prints its pid, and waits.
 * 2. This process maps the machine's ids, moves the shell into a cgroup, and connects its network.
 * 3. The shell becomes the machine's root, pivots into the overlay and detaches the host's files.
 *    It executes systemd only if the ids are mapped and the host's files are gone.
 */
import { execFileSync, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { chownSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { FIRST_ID, getTreePath, ID_COUNT, shiftOwners } from './tree.ts';

/** The bridges of the bed, with the first three numbers of their addresses. */
export const NETWORKS = { public: '192.0.2', private: '10.0.0' } as const;

const PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';
/** This limit only catches hangs. */
const BOOT_TIMEOUT_MS = 180_000;

const WAIT_FOR_IDS = `
read -r pid rest < /proc/self/stat
echo "$pid"
read -r go
exec setpriv --reuid 0 --regid 0 --clear-groups --inh-caps=-all --ambient-caps=-all \\
  unshare --cgroup sh -ec "$1" sh "$2" "$3"`;

const START_SYSTEMD = `
mount -n --bind "$1" "$1"
cd "$1"
mount -n -t proc -o nosuid,nodev,noexec proc proc
mount -n -t sysfs -o ro,nosuid,nodev,noexec sysfs sys
mount -n -t cgroup2 -o nosuid,nodev,noexec cgroup2 sys/fs/cgroup
mount -n -t tmpfs -o mode=755,nosuid,nodev tmpfs run
mount -n -t tmpfs -o mode=755,nosuid tmpfs dev
for device in null zero full random urandom tty; do
  : > dev/$device
  mount -n --bind /dev/$device dev/$device
done
mkdir dev/pts dev/shm
mount -n -t devpts -o newinstance,ptmxmode=0666,mode=620,gid=5 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mkdir -p .host
pivot_root . .host
cd /
hash -r
umount -n -l /.host
rmdir /.host

refuse() { echo "systemd was not started, because $1" >&2; exit 1; }
for map in uid_map gid_map; do
  [ "$(echo $(cat /proc/self/$map))" = '0 ${FIRST_ID} ${ID_COUNT}' ] || refuse "$map is wrong"
done
[ $$ = 1 ] || refuse 'it would not be process 1'
[ "$(cat /etc/bed-machine)" = "$2" ] || refuse 'the root is not the disk of the machine'
[ -z "$(cut -d' ' -f5 /proc/self/mountinfo | grep -vE '^/($|(proc|sys|run|dev)(/|$))')" ] ||
  refuse 'files of the host are still mounted'
grep -qx '0::/' /proc/self/cgroup || refuse 'it would see cgroups of the host'
exec env -i container=quorate-bed /lib/systemd/systemd < /dev/null > /dev/null 2>&1`;

export interface Result {
  /** null if a signal has ended the process. */
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** Runs a program to its end. Rejects only if the program cannot be started. */
export async function runProgram(
  program: string,
  args: readonly string[],
  options: { readonly env?: NodeJS.ProcessEnv; readonly cwd?: string } = {},
): Promise<Result> {
  const child = spawn(program, args, { ...options, stdio: ['ignore', 'pipe', 'pipe'] });
  const output = { stdout: '', stderr: '' };
  for (const name of ['stdout', 'stderr'] as const)
    child[name].setEncoding('utf8').on('data', (text: string) => {
      output[name] += text;
    });
  const [code] = await once(child, 'close');
  return { code, ...output };
}

export const sh = (...lines: string[]): void =>
  void execFileSync('sh', ['-ec', lines.join('\n')], { stdio: 'pipe' });

/** What a machine gets from its bed. */
export interface MachineOptions {
  readonly name: string;
  /** The last number of the machine's addresses. */
  readonly number: number;
  readonly directory: string;
  readonly cgroup: string;
  /** A folder that becomes the lowest layer of the disk, or null. */
  readonly software: string | null;
  /** The public key with which any user of the machine can log in. */
  readonly authorizedKey: string;
  /** Called whenever the machine has a new host key. */
  readonly onHostKey: (key: string) => void;
}

export class Machine {
  readonly name: string;
  /** The address on the private network, such as 10.0.0.1. */
  readonly address: string;
  /** The address at which the user's computer reaches sshd, such as 192.0.2.1. */
  readonly publicAddress: string;
  /** The destination for `ssh`, such as root@a1. */
  readonly ssh: string;
  readonly #options: MachineOptions;
  readonly #root: string;
  #hasDisk = false;
  /** The machine's systemd, or null while the machine is off. */
  #init: { readonly pid: number; readonly ended: Promise<void> } | null = null;

  constructor(options: MachineOptions) {
    this.#options = options;
    this.name = options.name;
    this.address = `${NETWORKS.private}.${options.number}`;
    this.publicAddress = `${NETWORKS.public}.${options.number}`;
    this.ssh = `root@${options.name}`;
    this.#root = join(options.directory, 'root');
  }

  get isRunning(): boolean {
    return this.#init !== null;
  }

  /** The pid of the machine's systemd, for `nsenter`. Null while the machine is off. */
  get pid(): number | null {
    return this.#init?.pid ?? null;
  }

  /** Runs a script with `sh -e` as the machine's root, and returns its stdout. Rejects if it fails. */
  async run(script: string): Promise<string> {
    const { code, stdout, stderr } = await this.tryRun(script);
    if (code === 0) return stdout;
    throw new Error(`${this.name}: exit code ${code} from: ${script}\n${stdout}${stderr}`);
  }

  /** Like `run`, but also resolves if the script fails. Neither of the two needs sshd. */
  tryRun(script: string): Promise<Result> {
    if (this.#init === null) return Promise.reject(new Error(`${this.name} is switched off`));
    const enter = ['--target', `${this.#init.pid}`, '--all'];
    return runProgram('nsenter', [...enter, 'sh', '-ec', script], { env: { PATH, HOME: '/root' } });
  }

  /** Switches the machine on, and resolves when its sshd answers. */
  async boot(): Promise<void> {
    if (this.#init !== null) throw new Error(`${this.name} is already running`);
    if (!this.#hasDisk) this.#createDisk();

    const namespaces = ['--user', '--pid', '--mount', '--net', '--uts', '--ipc'];
    const shell = ['sh', '-ec', WAIT_FOR_IDS, 'sh', START_SYSTEMD, this.#root, this.name];
    const child = spawn('unshare', [...namespaces, '--keep-caps', '--fork', ...shell], {
      env: { PATH },
      cwd: '/',
    });
    let errors = '';
    child.stderr.on('data', (chunk) => {
      errors += chunk;
    });

    const closed = once(child, 'close');
    const [line] = await Promise.race([once(child.stdout, 'data'), closed]);
    if (!Buffer.isBuffer(line)) throw new Error(`${this.name} got no namespaces: ${errors}`);
    const pid = Number(line.toString());
    this.#init = { pid, ended: closed.then(() => this.#release()) };
    this.#isolate(pid);
    child.stdin.end('go\n');

    const deadline = Date.now() + BOOT_TIMEOUT_MS;
    while (!(await this.#hasSshd())) {
      if (!this.isRunning) throw new Error(`${this.name} ended while it booted: ${errors}`);
      if (Date.now() > deadline)
        throw new Error(`${this.name} has no sshd: ${await this.run('journalctl -n 40')}`);
      await delay(100);
    }
  }

  /** Ends all processes at once, like a power cut. Unlike a power cut, it loses no cached write. */
  async kill(): Promise<void> {
    if (this.#init === null) return;
    const { ended } = this.#init;
    // First the cables are pulled, so that no peer is told that its connection has closed.
    for (const network of Object.keys(NETWORKS))
      sh(`ip link set ${network}${this.#options.number} down || true`);
    writeFileSync(join(this.#options.cgroup, 'cgroup.kill'), '1');
    await ended;
  }

  /** Lets systemd stop all units, and boots again. */
  async reboot(): Promise<void> {
    const ended = this.#init?.ended;
    // The shutdown may kill this command, so its exit code means nothing.
    await this.tryRun('systemctl reboot || kill -INT 1');
    await ended;
    await this.boot();
  }

  /** Kills the machine, and boots it with an empty disk, a new machine id and a new host key. */
  async wipe(): Promise<void> {
    await this.kill();
    sh(`umount -n '${this.#root}'`);
    rmSync(this.#options.directory, { recursive: true });
    this.#hasDisk = false;
    await this.boot();
  }

  /** Pulls or plugs in the cable to one network. While it is pulled, packets vanish. */
  setConnected(network: keyof typeof NETWORKS, isConnected: boolean): void {
    const link = `${network}${this.#options.number}`;
    sh(`ip link set ${link} ${isConnected ? `master ${network}` : 'nomaster'}`);
  }

  #createDisk(): void {
    const { directory, name, software, authorizedKey, onHostKey } = this.#options;
    const [upper, work] = [join(directory, 'upper'), join(directory, 'work')];
    const files = {
      'etc/bed-machine': name,
      'etc/hostname': name,
      'etc/hosts': `127.0.0.1 localhost\n127.0.1.1 ${name}`,
      'etc/machine-id': randomBytes(16).toString('hex'),
      'etc/ssh/authorized_keys': authorizedKey,
      'etc/ssh/sshd_config.d/bed.conf': 'AuthorizedKeysFile /etc/ssh/authorized_keys',
    };
    for (const [path, text] of Object.entries(files)) {
      mkdirSync(dirname(join(upper, path)), { recursive: true });
      writeFileSync(join(upper, path), `${text}\n`);
    }

    const hostKey = join(upper, 'etc/ssh/ssh_host_ed25519_key');
    sh(`ssh-keygen -q -t ed25519 -N '' -C '' -f '${hostKey}'`);
    onHostKey(readFileSync(`${hostKey}.pub`, 'utf8').trim());

    shiftOwners(upper);
    for (const path of [work, this.#root]) mkdirSync(path);
    const lower = software === null ? getTreePath() : `${getTreePath()}:${software}`;
    const layers = `lowerdir=${lower},upperdir=${upper},workdir=${work}`;
    sh(`mount -n -t overlay -o '${layers}' overlay '${this.#root}'`);
    this.#hasDisk = true;
  }

  #isolate(pid: number): void {
    const { cgroup, number } = this.#options;
    mkdirSync(cgroup);
    writeFileSync(join(cgroup, 'cgroup.procs'), `${pid}`);
    for (const name of ['.', 'cgroup.procs', 'cgroup.subtree_control', 'cgroup.threads'])
      chownSync(join(cgroup, name), FIRST_ID, FIRST_ID);

    for (const map of ['uid_map', 'gid_map'])
      writeFileSync(`/proc/${pid}/${map}`, `0 ${FIRST_ID} ${ID_COUNT}\n`);

    const inside = `nsenter --target ${pid} --net`;
    for (const [index, [network, prefix]] of Object.entries(NETWORKS).entries()) {
      // With a new MAC address, a rebuilt machine would be unreachable until ARP caches expire.
      const mac = `02:00:00:00:0${index}:${number.toString(16).padStart(2, '0')}`;
      sh(
        `ip link add ${network}${number} type veth peer name eth${index} address ${mac} netns ${pid}`,
        `ip link set ${network}${number} master ${network} up`,
        `${inside} ip address add ${prefix}.${number}/24 dev eth${index}`,
        `${inside} ip link set eth${index} up`,
      );
    }
  }

  /** The kernel would remove the links only some time after the machine has ended. */
  #release(): void {
    const { cgroup, number } = this.#options;
    this.#init = null;
    sh(
      ...Object.keys(NETWORKS).map((network) => `ip link delete ${network}${number} || true`),
      `find '${cgroup}' -depth -type d -delete`,
    );
  }

  #hasSshd(): Promise<boolean> {
    const socket = connect({ host: this.publicAddress, port: 22, timeout: 5000 });
    return new Promise<boolean>((resolve) => {
      socket.on('data', () => resolve(true));
      for (const event of ['error', 'timeout', 'close']) socket.on(event, () => resolve(false));
    }).finally(() => socket.destroy());
  }
}
