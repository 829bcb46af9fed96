import { type ChildProcess, execFile, execFileSync, spawn, spawnSync } from 'node:child_process';
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { configurePodman, findPodman, trustRegistry } from './podman.ts';

/** The host programs that are copied into the test image, with their libraries. */
const PROGRAMS = [
  'sh',
  'cat',
  'cp',
  'env',
  'gzip',
  'head',
  'id',
  'ln',
  'ls',
  'mkdir',
  'mkfifo',
  'rm',
  'seq',
  'sha256sum',
  'sleep',
  'stat',
  'tail',
  'tar',
  'touch',
];
export const IMAGE = 'tiny:1';
export const REGISTRY = '127.0.0.1:5000';
/** Asynchronous, because the engine is slow to stop and other work must continue. */
const run = promisify(execFile);

/**
 * Does the work of systemd's docker.socket (sd_listen_fds(3)): it keeps the socket open, and passes
 * the socket to a new daemon whenever the previous daemon has exited.
 */
const SOCKET_HOLDER = `
  use IO::Socket::UNIX;
  my ($path, $pidFile, @daemon) = @ARGV;
  $^F = 3;
  my $socket = IO::Socket::UNIX->new(Local => $path, Listen => 4096) or die $!;
  while (fork) { wait; unlink $pidFile }
  @ENV{'LISTEN_PID', 'LISTEN_FDS'} = ($$, 1);
  exec @daemon`;

export type EngineKind = 'docker' | 'podman';
/** The engine of tests that name none. `TEST_ENGINE=podman` runs them on Podman. */
export const ENGINE: EngineKind = process.env['TEST_ENGINE'] === 'podman' ? 'podman' : 'docker';

/**
 * `TEST_ENGINE=containerd` runs the tests on a newer Docker with the containerd image store. Its
 * packages are unpacked in the folder NEW_DOCKER (.ci/install.sh).
 */
export const HAS_CONTAINERD_STORE = process.env['TEST_ENGINE'] === 'containerd';
const NEW_DOCKER = process.env['NEW_DOCKER'];
/** A function, because a test may put a program of its own into the PATH. */
const withNewDocker = (...command: string[]): string[] => [
  'env',
  `PATH=${NEW_DOCKER}/usr/sbin:${NEW_DOCKER}/usr/bin:${process.env['PATH']}`,
  ...command,
];
/** These plugins are for Kubernetes, or would use paths outside the engine's folder. */
const CONTAINERD_CONFIG = `version = 3
disabled_plugins = [
  'io.containerd.grpc.v1.cri', 'io.containerd.cri.v1.images', 'io.containerd.cri.v1.runtime',
  'io.containerd.nri.v1.nri', 'io.containerd.internal.v1.opt',
]`;

/**
 * A private container engine in its own namespaces. Its containers have no network access, and
 * close() kills everything it started. Needs root and Debian's docker.io package, whose `docker`
 * command also talks to Podman, but no registry.
 */
export class PrivateEngine {
  readonly folder = mkdtempSync(join(tmpdir(), 'quorate-engine-'));
  readonly socket = join(this.folder, 'socket');
  /**
   * Process 1 of the namespace, which outlives the engine. When its stdin closes, it exits and
   * everything in the namespace is killed.
   */
  readonly #home: ChildProcess;

  /** Why this machine cannot run an engine, or null if it can. */
  static missing(kind = ENGINE): string | null {
    if (kind === 'podman' && findPodman() === null) return 'podman is not installed';
    if (HAS_CONTAINERD_STORE && !NEW_DOCKER) return 'NEW_DOCKER is not set';
    if (process.getuid?.() !== 0) return 'a Docker engine needs root';
    if (spawnSync('unshare', ['--net', '--pid', '--fork', '--mount-proc', 'true']).status !== 0)
      return 'a Docker engine needs the right to create namespaces';
    return spawnSync('dockerd', ['--version']).error === undefined
      ? null
      : "dockerd is not installed (Debian's package docker.io)";
  }

  readonly kind: EngineKind;
  readonly #hasBridge: boolean;
  #isSocketActivated = false;
  /** Whether the next `begin` lets Docker write iptables rules, which stay in its namespace. */
  hasFirewall = false;
  /** Whether the Docker of the next `begin` leaves its containers running when it stops. */
  hasLiveRestore = false;
  /** Podman's `firewall_driver` at the next `begin`. */
  podmanFirewall = process.env['TEST_FIREWALL'] ?? 'iptables';
  /** The process that waits for the end of stdin, as the namespace numbers it. */
  #keeperPid = '';

  private constructor(kind: EngineKind, hasBridge: boolean) {
    this.kind = kind;
    this.#hasBridge = hasBridge;
    const namespaceArgs = ['--net', '--pid', '--fork', '--kill-child', '--mount-proc'];
    this.#home = spawn(
      'unshare',
      [...namespaceArgs, 'docker-init', '--', 'sh', '-c', 'ip link set lo up; echo $$; exec cat'],
      {
        stdio: ['pipe', 'pipe', 'inherit'],
      },
    );
  }

  /**
   * Starts an engine that has the image IMAGE. Rejects if it does not respond within a minute. With
   * `hasBridge` its containers have a network, and publish their ports in its namespace. With
   * `isSocketActivated`, the engine restarts by itself after `end`, and calls wait in the meantime.
   * With `diskMiB`, its images are on a disk of that size, which only its namespace can see.
   */
  static async start({
    hasBridge = false,
    hasFirewall = false,
    hasLiveRestore = false,
    isSocketActivated = false,
    kind = ENGINE,
    diskMiB = null as number | null,
  } = {}): Promise<PrivateEngine> {
    const engine = new PrivateEngine(kind, hasBridge);
    engine.hasFirewall = hasFirewall;
    engine.hasLiveRestore = hasLiveRestore;
    engine.#isSocketActivated = isSocketActivated;

    try {
      const greeting = await new Promise((resolve, reject) =>
        engine.#home.stdout
          ?.once('data', resolve)
          .once('end', () => reject(new Error('no namespace could be made'))),
      );
      engine.#keeperPid = String(greeting).trim();
      if (diskMiB !== null) await engine.#mountDisk(diskMiB);
      await engine.begin();
      engine.addImage();
      return engine;
    } catch (error) {
      engine.close();
      throw error;
    }
  }

  async #mountDisk(sizeMiB: number): Promise<void> {
    const path = join(this.folder, 'data');
    mkdirSync(path);
    await this.#inside(['mount', '-t', 'tmpfs', '-o', `size=${sizeMiB}m`, 'tmpfs', path]);
  }

  /** Starts the daemon, which must not be running yet. */
  async begin(): Promise<void> {
    const at = (name: string): string => join(this.folder, name);
    const pathArgs = [
      '--data-root',
      at('data'),
      '--exec-root',
      at('exec'),
      '--pidfile',
      at('pid'),
      '--host',
      this.#isSocketActivated ? 'fd://' : `unix://${this.socket}`,
    ];
    const holder = this.#isSocketActivated
      ? ['perl', '-e', SOCKET_HOLDER, this.socket, at('pid')]
      : [];
    const settingArgs = [
      `--iptables=${this.hasFirewall}`,
      '--ip6tables=false',
      `--live-restore=${this.hasLiveRestore}`,
      ...(this.#hasBridge ? [] : ['--bridge=none']),
    ];

    // A killed engine leaves its pid file behind, and would then refuse to start.
    rmSync(at('pid'), { force: true });
    const ownSocket = this.#isSocketActivated ? null : this.socket;
    const dockerd = HAS_CONTAINERD_STORE ? await this.#beginContainerd() : ['dockerd'];
    const daemon =
      this.kind === 'docker'
        ? [...holder, ...dockerd, ...pathArgs, ...settingArgs]
        : [...holder, ...configurePodman(this.folder, ownSocket, this.podmanFirewall)];
    await this.#inside(['sh', '-c', `exec "$@" > ${at('log')} 2>&1 &`, 'sh', ...daemon]);

    const isResponding = (): Promise<boolean> =>
      run('docker', ['version'], { env: this.env }).then(
        () => true,
        () => false,
      );
    for (let attempt = 0; !(await isResponding()); attempt += 1) {
      if (attempt === 300)
        throw new Error(
          `${this.kind} does not answer: ${readFileSync(at('log'), 'utf8').slice(-2000)}`,
        );
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }

  /**
   * Starts containerd unless it is running, and returns the command of a Docker that uses it. As on
   * a real machine, containerd outlives Docker. A containerd that stopped with Docker would forget
   * the exit codes of containers that end in the meantime.
   */
  async #beginContainerd(): Promise<string[]> {
    const at = (name: string): string => join(this.folder, name);
    const address = at('containerd.sock');
    writeFileSync(at('containerd.toml'), CONTAINERD_CONFIG);

    const responds = `ctr --connect-timeout 1s --address ${address} version > /dev/null 2>&1`;
    const paths = `--root ${at('data/images')} --state ${at('containerd')} --address ${address}`;
    const start = `containerd --config ${at('containerd.toml')} ${paths} > ${at('containerd.log')} 2>&1`;
    const script = `[ -e ${address} ] && ${responds} && exit
      ${start} &
      until ${responds}; do kill -0 $! || exit 1; sleep 0.05; done`;
    await this.#inside(withNewDocker('sh', '-c', script));

    return withNewDocker(
      'dockerd',
      '--feature=containerd-snapshotter=true',
      '--containerd',
      address,
    );
  }

  /**
   * Stops the daemon, gracefully with SIGTERM as during an upgrade. Resolves when it has exited.
   * Its children may keep running.
   */
  async end(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const pid = readFileSync(join(this.folder, 'pid'), 'utf8').trim();
    await this.#inside([
      'sh',
      '-c',
      `kill -${signal.slice(3)} ${pid}; while [ -d /proc/${pid} ] && ! grep -q '^State:.Z' /proc/${pid}/status; do sleep 0.05; done`,
    ]);
  }

  /**
   * Creates a container with these flags, and restarts Podman as if it had been killed while it
   * removed that container: its database still has the container, but its storage does not.
   */
  async addHalfRemoved(...flags: string[]): Promise<void> {
    const id = this.docker('create', '--network', 'none', ...flags, IMAGE);
    const driver = this.docker('inspect', '-f', '{{.Driver}}', id);
    await this.end('SIGKILL');

    const file = join(this.folder, `data/${driver}-containers/containers.json`);
    const stored: { id: string }[] = JSON.parse(readFileSync(file, 'utf8'));
    writeFileSync(file, JSON.stringify(stored.filter((each) => each.id !== id)));
    await this.begin();
  }

  /** Kills the daemon and its containers, like a power cut. Resolves when they have exited. */
  async killAll(): Promise<void> {
    const isKept = `[ $p = 1 ] || [ $p = $$ ] || [ $p = ${this.#keeperPid} ]`;
    const killEach = `for p in [0-9]*; do ${isKept} || { kill -KILL $p && left=1; }; done`;
    await this.#inside([
      'sh',
      '-c',
      `cd /proc; left=1; while [ $left = 1 ]; do left=0; ${killEach}; sleep 0.05; done`,
    ]);
  }

  /**
   * Starts a registry that only this engine reaches, with these passwords by user. Resolves to its
   * address. Needs Debian's package docker-registry.
   */
  async startRegistry(passwords: { readonly [user: string]: string }): Promise<string> {
    const serve = `docker-registry serve ${this.configureRegistry(passwords)}`;
    const listens = `until ss -ltn | grep -q ${REGISTRY}; do kill -0 $! || exit 1; sleep 0.05; done`;
    await this.#inside([
      'sh',
      '-c',
      `${serve} > ${join(this.folder, 'registry.log')} 2>&1 & ${listens}`,
    ]);
    return REGISTRY;
  }

  /** Writes the configuration of such a registry, and returns its path. */
  configureRegistry(passwords: { readonly [user: string]: string }): string {
    const at = (name: string): string => join(this.folder, name);
    const bcrypt = (password: string): Buffer =>
      execFileSync('perl', [
        '-e',
        'print crypt($ARGV[0], $ARGV[1])',
        password,
        `$2b$04$${'.'.repeat(22)}`,
      ]);
    writeFileSync(
      at('htpasswd'),
      Object.entries(passwords)
        .map(([user, password]) => `${user}:${bcrypt(password)}\n`)
        .join(''),
    );

    const config = {
      version: '0.1',
      storage: { inmemory: {} },
      http: {
        addr: REGISTRY,
        ...(this.kind === 'podman' && { tls: trustRegistry(this.folder, REGISTRY) }),
      },
      auth: { htpasswd: { realm: 'test', path: at('htpasswd') } },
    };
    writeFileSync(at('registry.yml'), JSON.stringify(config));
    return at('registry.yml');
  }

  /**
   * Starts a proxy in front of that registry, which answers each request for a blob with `status`
   * while the file `flag` exists. Resolves to the proxy's address.
   */
  async startFailingRegistry(status: number, flag: string): Promise<string> {
    const port = 5000 + status;
    const script = `http.createServer((request, response) => {
      const { url, method, headers } = request;
      if (url.includes('/blobs/') && fs.existsSync('${flag}'))
        return response.writeHead(${status}).end('try again');
      request.pipe(http.request('http://${REGISTRY}' + url, { method, headers }, (answer) =>
        answer.pipe(response.writeHead(answer.statusCode, answer.headers))));
    }).listen(${port}, '127.0.0.1')`;
    const listens = `until ss -ltn | grep -q :${port}; do kill -0 $! || exit 1; sleep 0.05; done`;
    const start = `"$0" -e "$1" > /dev/null 2>&1 & ${listens}`;
    await this.#inside(['sh', '-c', start, process.execPath, script]);
    return `127.0.0.1:${port}`;
  }

  /** Starts a registry that accepts connections and never responds. Resolves to its address. */
  async startSilentRegistry(): Promise<string> {
    const address = '127.0.0.1:5001';
    const listen = `$s = IO::Socket::INET->new(LocalAddr => "${address}", Listen => 9) or die`;
    const detach = 'exit if fork; close STDOUT; close STDERR; sleep';
    await this.#inside(['perl', '-MIO::Socket::INET', '-e', `${listen}; ${detach}`]);
    return address;
  }

  /** A process in its network namespace. */
  get pid(): number {
    return this.#home.pid as number;
  }

  /** The environment that points programs at this engine. */
  get env(): NodeJS.ProcessEnv {
    return { ...process.env, DOCKER_HOST: `unix://${this.socket}` };
  }

  docker(...args: string[]): string {
    return execFileSync('docker', args, {
      env: this.env,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'pipe'],
    }).trim();
  }

  /** Runs a docker command and ignores failure. */
  try(...args: string[]): void {
    spawnSync('docker', args, { env: this.env });
  }

  /** The pids of the container reapers that workers have started for this engine. */
  reapers(): string[] {
    const title = `quorate-container-reaper ${this.socket}`;
    return readdirSync('/proc').filter((pid) => readCommandLine(pid).includes(title));
  }

  /** Kills the engine, everything it started, and the reapers that would wait for its return. */
  close(): void {
    for (const pid of this.reapers()) spawnSync('sh', ['-c', `kill -KILL ${pid}`]);
    this.#home.kill('SIGKILL');
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 20, retryDelay: 100 });
  }

  /** The first process of its namespaces, as this process numbers it. */
  get initPid(): number {
    const { pid } = this.#home;
    return Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8'), 10);
  }

  /** The arguments with which `nsenter` runs a command beside the engine, as on the same machine. */
  toInside(command: readonly string[]): string[] {
    return ['--target', String(this.initPid), '--net', '--pid', '--mount', '--', ...command];
  }

  async #inside(command: readonly string[]): Promise<void> {
    await run('nsenter', this.toInside(command));
  }

  addImage(): void {
    const root = join(this.folder, 'image');
    const take = (from: string, to = from): void => {
      mkdirSync(join(root, dirname(to)), { recursive: true });
      copyFileSync(realpathSync(from), join(root, to));
    };

    for (const program of PROGRAMS) {
      const path = execFileSync('sh', ['-c', `command -v ${program}`], { encoding: 'utf8' }).trim();
      take(path, `/bin/${program}`);
      for (const [library] of execFileSync('ldd', [path], { encoding: 'utf8' }).matchAll(/\/\S+/g))
        take(library);
    }

    mkdirSync(join(root, 'etc'), { recursive: true });
    mkdirSync(join(root, 'tmp'));
    writeFileSync(
      join(root, 'etc/passwd'),
      'root:x:0:0::/:/bin/sh\nworker:x:1000:1000::/:/bin/sh\n',
    );

    execFileSync(
      'sh',
      [
        '-c',
        `tar -C ${root} -c . | docker import --change 'ENV PATH=/bin' --change 'CMD ["sh","-c","echo the own command"]' - ${IMAGE}`,
      ],
      {
        env: this.env,
        stdio: ['ignore', 'ignore', 'inherit'],
      },
    );
  }
}

/**
 * Returns '' for kernel threads and processes that have ended. A command line is also empty during
 * exec, which a reaper calls when its worker dies, so this waits up to a second for that to end.
 */
function readCommandLine(pid: string): string {
  const untilMs = performance.now() + 1000;
  try {
    for (;;) {
      const line = readFileSync(`/proc/${pid}/cmdline`, 'utf8');
      if (line !== '' || !existsSync(`/proc/${pid}/exe`) || performance.now() > untilMs)
        return line;
    }
  } catch {
    return '';
  }
}
