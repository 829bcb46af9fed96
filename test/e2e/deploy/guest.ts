import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';
import { createWait } from '../../support/wait.ts';
import { debootstrap, must } from './engine.ts';

/** The first machine of docs/operations/setup.md. */
export const GUEST_ADDRESS = '10.0.0.1';
/** The limit for each step. Emulation on a busy host is slow. */
export const STEP_TIMEOUT_MS = 600_000;

/** The cloud kernel has NVMe and ext4 built in, so it boots without an initrd. */
const PACKAGES =
  'systemd,systemd-sysv,dbus,udev,kmod,procps,iproute2,openssh-server,libstdc++6,libatomic1,libpam-systemd,linux-image-cloud-amd64,docker.io,busybox-static';

/** Returns why this machine cannot run the guest, or null. */
export function guestUnavailable(): string | null {
  if (process.getuid?.() !== 0 || process.platform !== 'linux' || process.arch !== 'x64')
    return 'the guest needs root on x86-64 Linux';
  const packages = {
    'qemu-system-x86_64': 'qemu-system-x86',
    debootstrap: 'debootstrap',
    ssh: 'openssh-client',
    ip: 'iproute2',
    'mkfs.ext4': 'e2fsprogs',
  };
  const missing = Object.entries(packages).filter(
    ([program]) => spawnSync(program, ['--version']).error !== undefined,
  );
  return missing.length === 0
    ? null
    : `install these Debian packages: ${missing.map(([, name]) => name).join(' ')}`;
}

/**
 * Writes a kernel, an ssh key and a disk with the packed Quorate into `directory`. `baseTree` is
 * created if it is missing, and never changed afterwards.
 */
export function buildGuest(baseTree: string, directory: string): void {
  if (!existsSync(baseTree)) {
    debootstrap(`${baseTree}.partial`, PACKAGES);
    renameSync(`${baseTree}.partial`, baseTree);
  }
  if (!existsSync(join(baseTree, 'usr/sbin/dockerd')))
    throw new Error(`${baseTree} was made before the guest had Docker: delete it, and try again`);

  const root = join(directory, 'root');
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  };
  must('cp', ['--archive', `${baseTree}/.`, root]);
  rmSync(join(root, 'var/cache/apt'), { recursive: true });

  const local = join(root, 'usr/local');
  const [{ filename }] = JSON.parse(
    must('npm', ['pack', '--json', '--ignore-scripts', packageRoot()], { cwd: directory }),
  ) as [{ filename: string }];
  must('npm', [
    'install',
    '--global',
    '--prefix',
    local,
    '--ignore-scripts',
    '--prefer-offline',
    '--no-audit',
    '--no-fund',
    join(directory, filename),
  ]);

  cpSync(realpathSync(process.execPath), join(local, 'bin/node'));
  cpSync(
    join(must('npm', ['root', '--global']).trim(), 'npm'),
    join(local, 'lib/node_modules/npm'),
    { recursive: true },
  );
  symlinkSync('../lib/node_modules/npm/bin/npm-cli.js', join(local, 'bin/npm'));

  must('ssh-keygen', ['-t', 'ed25519', '-N', '', '-f', join(directory, 'key')]);
  write('root/.ssh/authorized_keys', readFileSync(join(directory, 'key.pub'), 'utf8'));
  write('etc/ssh/sshd_config.d/no-sessions.conf', 'UsePAM no\n');
  write('etc/hostname', 'guest\n');
  write(
    'etc/systemd/network/guest.network',
    `[Match]\nName=e*\n[Network]\nAddress=${GUEST_ADDRESS}/24\nLinkLocalAddressing=no\n`,
  );

  // The only departure from the shipped units: time limits that an emulated processor can meet.
  write(
    'etc/systemd/system/quorate-manager.service.d/slow.conf',
    '[Service]\nWatchdogSec=10min\nEnvironment=QUORATE_LEASE=2m QUORATE_WORKER_HEARTBEAT=15s\n',
  );
  must('chroot', [root, 'systemctl', 'enable', 'systemd-networkd']);
  // The case that needs Docker starts it, so that the other cases do not pay for it.
  must('chroot', [root, 'systemctl', 'disable', 'docker.service', 'docker.socket', 'containerd']);

  const kernel = readdirSync(join(root, 'boot')).find((name) =>
    name.startsWith('vmlinuz-'),
  ) as string;
  cpSync(join(root, 'boot', kernel), join(directory, 'kernel'));
  must('mkfs.ext4', ['-d', root, join(directory, 'disk'), '3G']);
  rmSync(root, { recursive: true });
}

/** Repeats `check` until it returns true. An error counts as false. */
export const eventually = createWait({
  withinMs: STEP_TIMEOUT_MS,
  everyMs: 1000,
  ignoresErrors: true,
});

/**
 * Debian with systemd and cgroup v2 under QEMU: one emulated core, 1.5 GiB, no swap. The caller
 * must have its own network namespace.
 */
export class Guest {
  readonly #directory: string;
  readonly #qemu: ChildProcess;
  readonly #exited: Promise<unknown>;

  constructor(directory: string) {
    this.#directory = directory;
    must('ip', ['link', 'set', 'lo', 'up']);
    // QEMU listens on the guest's address, and shows connections from 127.0.0.1 to the guest as
    // coming from its gateway.
    must('ip', ['route', 'add', 'local', GUEST_ADDRESS, 'dev', 'lo', 'src', '127.0.0.1']);
    const forwards = [22, 7101].map(
      (port) => `hostfwd=tcp:${GUEST_ADDRESS}:${port}-${GUEST_ADDRESS}:${port}`,
    );

    const args = [
      [
        '-accel',
        'tcg',
        '-m',
        '1536',
        '-display',
        'none',
        '-serial',
        'file:console',
        '-device',
        'virtio-rng-pci',
      ],
      [
        '-kernel',
        'kernel',
        '-append',
        // The guest lacks AppArmor's tools, without which Docker starts no container under AppArmor.
        'root=/dev/nvme0n1 rootwait rw console=ttyS0 mitigations=off quiet no_timer_check apparmor=0',
      ],
      [
        '-drive',
        'file=disk,format=raw,if=none,id=disk,cache=unsafe',
        '-device',
        'nvme,drive=disk,serial=1',
      ],
      ['-nic', `user,model=virtio-net-pci,restrict=on,net=10.0.0.0/24,${forwards.join(',')}`],
    ];

    this.#qemu = spawn('qemu-system-x86_64', args.flat(), {
      cwd: directory,
      stdio: ['ignore', 'ignore', 'inherit'],
    });
    this.#exited = once(this.#qemu, 'exit');
  }

  /**
   * Runs a script as root, and returns its trimmed stdout. Rejects at the first command that fails.
   */
  sh(script: string): Promise<string> {
    const options = [
      'StrictHostKeyChecking=no',
      'UserKnownHostsFile=/dev/null',
      'LogLevel=error',
      'BatchMode=yes',
      'ConnectTimeout=60',
    ];
    const args = [
      '-F',
      'none',
      '-i',
      'key',
      ...options.map((option) => `-o${option}`),
      '-oKexAlgorithms=curve25519-sha256',
      `root@${GUEST_ADDRESS}`,
    ];

    return new Promise((resolve, reject) => {
      execFile(
        'ssh',
        ['-n', ...args, `set -e\n${script}`],
        { cwd: this.#directory, timeout: STEP_TIMEOUT_MS },
        (error, stdout) => (error === null ? resolve(stdout.trim()) : reject(error)),
      );
    });
  }

  async waitForBoot(previousBootId = ''): Promise<void> {
    await eventually(
      'the guest boots',
      async () => this.#qemu.exitCode !== null || (await this.#bootId()) !== previousBootId,
    );
    if (this.#qemu.exitCode !== null)
      throw new Error(`QEMU exited with code ${this.#qemu.exitCode}`);
  }

  async reboot(): Promise<void> {
    const bootId = await this.#bootId();
    await this.sh('systemd-run --on-active=2 --timer-property=AccuracySec=1 systemctl reboot');
    await this.waitForBoot(bootId);
  }

  async close(): Promise<void> {
    this.#qemu.kill('SIGKILL');
    await this.#exited;
  }

  #bootId(): Promise<string> {
    return this.sh('cat /proc/sys/kernel/random/boot_id');
  }
}
