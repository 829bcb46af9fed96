import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';

/** Runs a program to completion. Throws with its output if it fails. */
export function must(
  program: string,
  args: readonly string[],
  options: { readonly env?: NodeJS.ProcessEnv; readonly cwd?: string } = {},
): string {
  const { status, stdout, stderr, error } = spawnSync(program, args, {
    encoding: 'utf8',
    maxBuffer: 1 << 28,
    ...options,
  });
  if (status !== 0)
    throw new Error(
      `${program} ${args.join(' ')}: ${error?.message ?? `exit code ${status}`}\n${stdout}\n${stderr}`.slice(
        0,
        8000,
      ),
    );
  return stdout;
}

/**
 * A private Docker engine in a network namespace, whose containers reach only each other. Needs
 * root. It uses no registry: the base image is built once from Debian's packages and this Node.js,
 * and cached in .out.
 */
export class Engine {
  readonly folder = mkdtempSync(join(tmpdir(), 'quorate-engine-'));
  readonly env: NodeJS.ProcessEnv = {
    ...process.env,
    DOCKER_HOST: `unix://${this.folder}/socket`,
    DOCKER_BUILDKIT: '0',
  };
  readonly #daemon: ChildProcess;

  /** Why this machine cannot run an engine, or null if it can. */
  static missing(): string | null {
    if (process.getuid?.() !== 0) return 'a Docker engine needs root';
    const packages = {
      dockerd: 'docker.io',
      'docker-compose': 'docker-compose',
      debootstrap: 'debootstrap',
    };
    const missing = Object.entries(packages).filter(
      ([program]) => spawnSync(program, ['--version']).error !== undefined,
    );
    return missing.length === 0
      ? null
      : `not installed: ${missing.map(([program, from]) => `${program} (Debian's package ${from})`).join(', ')}`;
  }

  constructor() {
    const at = (name: string): string => join(this.folder, name);
    const dockerd = [
      'dockerd',
      '--data-root',
      at('data'),
      '--exec-root',
      at('exec'),
      '--pidfile',
      at('pid'),
      '--host',
      `unix://${at('socket')}`,
    ];

    // The pid namespace ensures that containerd and the container shims exit with the engine.
    const namespaceArgs = [
      '--net',
      '--pid',
      '--fork',
      '--kill-child',
      '--mount-proc',
      'sh',
      '-c',
      'ip link set lo up && exec "$@"',
      'sh',
    ];
    this.#daemon = spawn('unshare', [...namespaceArgs, ...dockerd], { stdio: 'ignore' });

    for (const signal of ['SIGINT', 'SIGTERM'])
      process.once(signal, () => {
        this.close();
        process.exit(1);
      });
  }

  /** Rejects if the engine does not answer within a minute. */
  async started(): Promise<void> {
    for (
      let attempt = 0;
      spawnSync('docker', ['version'], { env: this.env }).status !== 0;
      attempt += 1
    ) {
      if (attempt === 120 || this.#daemon.exitCode !== null)
        throw new Error('dockerd does not answer');
      await new Promise((resolve) => setTimeout(resolve, 500));
    }
  }

  /** Imports the base image as `name`, because the engine cannot pull it. */
  importBase(name: string): void {
    const kept = join(packageRoot(), '.out/container-base.tar');
    if (!existsSync(kept)) makeBase(kept);
    must('docker', ['import', kept, name], { env: this.env });
  }

  close(): void {
    this.#daemon.kill('SIGKILL');
    // Mounts of containers outlive their processes.
    const mounts = must('findmnt', ['--noheadings', '--raw', '--output', 'TARGET']).split('\n');
    for (const mount of mounts.filter((each) => each.startsWith(`${this.folder}/`)).reverse())
      spawnSync('umount', ['--lazy', mount]);
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 5, retryDelay: 500 });
  }
}

/**
 * Replaces `root` with a minimal Debian from this machine's mirror. `packages` are separated by
 * commas.
 */
export function debootstrap(root: string, packages: string): void {
  rmSync(root, { recursive: true, force: true });
  mkdirSync(root, { recursive: true });
  const [mirror = ''] = must('apt-get', [
    'indextargets',
    '--format',
    '$(REPO_URI)',
    'Origin: Debian',
    'Codename: bookworm',
    'Identifier: Packages',
  ]).split('\n');
  must('debootstrap', ['--variant=minbase', `--include=${packages}`, 'bookworm', root, mirror]);
}

/**
 * Builds the Node.js image that the Dockerfile expects: Debian, node and npm under /usr/local, and
 * the user `node`. Includes tini, which a container cannot download here.
 */
function makeBase(file: string): void {
  const root = `${file}.root`;
  debootstrap(root, 'libatomic1,tini');

  const local = join(root, 'usr/local');
  cpSync(realpathSync(process.execPath), join(local, 'bin/node'));
  cpSync(
    join(must('npm', ['root', '--global']).trim(), 'npm'),
    join(local, 'lib/node_modules/npm'),
    { recursive: true },
  );
  symlinkSync('../lib/node_modules/npm/bin/npm-cli.js', join(local, 'bin/npm'));
  must('chroot', [root, 'useradd', '--create-home', '--uid', '1000', 'node']);

  must('tar', [
    '--directory',
    root,
    '--exclude=./proc/*',
    '--exclude=./dev/*',
    '--exclude=./var/cache/apt/archives/*.deb',
    '--create',
    '--file',
    `${file}.new`,
    '.',
  ]);
  renameSync(`${file}.new`, file);
  rmSync(root, { recursive: true, force: true });
}
