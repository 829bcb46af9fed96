/**
 * Reaches managers on private addresses through the system's `ssh`.
 *
 * Suppose that a manager listens on 10.0.0.1:7101, and the user can only reach the SSH server of
 * its machine. Then `ssh -L` forwards a free port of 127.0.0.1 to that manager. The client keeps
 * using the manager's own address, and only its sockets are redirected. So TLS still ends at the
 * manager, and the token is as safe as without a tunnel.
 *
 * Each manager has its own `ssh`, to its own machine. If a machine is lost, the client sees one
 * unreachable manager, and turns to the others as it always does.
 *
 * Successive commands share their connections (ssh-sharing.ts), but each command has its own ports.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { createHttpTransport } from '../client/transport/http-call.ts';
import type { Redirect } from '../client/transport/pool.ts';
import { QuorateError } from '../protocol/errors.ts';
import { systemClock, waitAtMost } from '../shared/clock.ts';
import { saveContext, type Tunnel } from './contexts.ts';
import { findSharing, type Sharing } from './ssh-sharing.ts';

const READY = 'quorate-tunnel-is-ready';
/** After an `ssh` has ended, its manager counts as unreachable for this long. */
const RETRY_MS = 2000;
/** `ufw limit` also counts the connections that it refuses, so quick retries would keep us out. */
const RETRY_REFUSED_MS = 8000;
const REFUSED = 'Connection refused';
/** Once one machine has answered, `open` waits at least this long for the others. */
const STRAGGLER_MS = 1000;
const DIRECT_TIMEOUT_MS = 3000;
const MAX_ERROR_LENGTH = 2000;

const SSH_OPTIONS = [
  // Several processes start at once, so their prompts would garble each other.
  'BatchMode=yes',
  'ConnectTimeout=10',
  'ServerAliveInterval=5',
  'ServerAliveCountMax=3',
  // The user's own forwardings may be in use by another session.
  'ExitOnForwardFailure=no',
  'RemoteCommand=none',
].flatMap((option) => ['-o', option]);

/**
 * Runs `ssh` with the arguments after the first four, and then closes the port $3 on the shared
 * connection, which would otherwise keep that port open. This shell does so even if the command
 * has been killed. $1 is the connection's socket, $2 is the destination, and $4 holds options.
 */
const RUN_AND_CANCEL = `socket=$1 destination=$2 forward=$3 options=$4; shift 4
ssh "$@"; code=$?
ssh $options -S "$socket" -O cancel -L "$forward" -- "$destination" >/dev/null 2>&1
exit $code`;

/** Starts `ssh -L forward`, which prints `READY` once it has logged in. */
function spawnSsh(destination: string, forward: string, sharing: Sharing | null) {
  // `cat` ends with its input, so `ssh` ends with this process, even after a SIGKILL.
  const command = `echo ${READY}; exec cat`;
  const args = [...SSH_OPTIONS, '-T', '-L', forward, '--', destination, command];
  // Ctrl-C must not reach `ssh`, because `quorate run` still has to cancel its task.
  const options = { detached: true, windowsHide: true };
  if (sharing === null) return spawn('ssh', ['-o', 'ControlMaster=no', ...args], options);

  // A cancel would also close the ports that the user's configuration forwards. So on the user's
  // own connection, the cancel runs without that configuration.
  const cancelOptions = sharing.isUsers ? '-F /dev/null' : '';
  const scriptArgs = [
    sharing.socket,
    destination,
    forward,
    cancelOptions,
    ...sharing.args,
    ...args,
  ];
  return spawn('/bin/sh', ['-c', RUN_AND_CANCEL, 'sh', ...scriptArgs], options);
}

/** One run of `ssh`, which forwards a local port to one manager. */
class Forwarding {
  /** Resolves with the local port. Rejects with what `ssh` has printed. */
  readonly port: Promise<number>;
  /** When `ssh` ended, or null while it runs. */
  #endedAt: number | null = null;
  readonly #destination: string;
  #stderr = '';
  #isClosed = false;
  #stop: (() => void) | null = null;

  constructor(destination: string, manager: string) {
    this.#destination = destination;
    this.port = this.#start(new URL(manager));
  }

  /** The last thing that `ssh` has complained about, or null. */
  get complaint(): string | null {
    const line = this.#stderr.trim().split('\n').at(-1)?.trim();
    return line ? `ssh ${this.#destination}: ${line}` : null;
  }

  /** Whether `ssh` has ended so long ago that it may be started again. */
  get mayRestart(): boolean {
    const pauseMs = this.#stderr.includes(REFUSED) ? RETRY_REFUSED_MS : RETRY_MS;
    return this.#endedAt !== null && systemClock.nowMs() > this.#endedAt + pauseMs;
  }

  close(): void {
    this.#isClosed = true;
    if (this.#endedAt === null) this.#stop?.();
  }

  async #start({ hostname, port, protocol }: URL): Promise<number> {
    const destination = this.#destination;
    const [localPort, sharing] = await Promise.all([findFreePort(), findSharing(destination)]);
    if (this.#isClosed) throw new Error('closed');

    const defaultPort = protocol === 'https:' ? 443 : 80;
    const forward = `127.0.0.1:${localPort}:${hostname}:${port || defaultPort}`;
    const child = spawnSsh(destination, forward, sharing);

    // A slow machine may finish its login, so that the next command can use that connection.
    this.#stop = () => (sharing === null ? child.kill() : child.stdin.destroy());
    // A machine that does not answer must not keep a finished command waiting.
    for (const handle of [child, child.stdin, child.stdout, child.stderr])
      (handle as Socket | ChildProcess).unref();

    await this.#waitForLogin(child);
    return localPort;
  }

  /** Also keeps recording the complaints and the end of `ssh` after the login. */
  #waitForLogin(child: ReturnType<typeof spawnSsh>): Promise<void> {
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      this.#stderr = (this.#stderr + text).slice(-MAX_ERROR_LENGTH);
    });

    return new Promise((resolve, reject) => {
      // The start-up files of the remote shell may print something first.
      let output = '';
      child.stdout.setEncoding('utf8').on('data', (text: string) => {
        output = output.slice(-READY.length) + text;
        if (output.includes(READY)) resolve();
      });
      child.on('error', (error) => {
        this.#stderr = `the program ssh could not be started (${error.message})`;
      });
      child.on('close', (code) => {
        this.#endedAt = systemClock.nowMs();
        reject(new Error(this.complaint ?? `ssh ${this.#destination} ended with code ${code}`));
      });
    });
  }
}

const adviseOnLogin = (reasons: string): string =>
  reasons.includes(REFUSED)
    ? 'Check that sshd is running. If a firewall limits new connections, as ufw limit does, wait for 30 seconds and try again'
    : 'Check that ssh logs in to these machines without asking anything, for example with a key in your ssh-agent';

async function findFreePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  return port;
}

/** The tunnels to the managers of one cluster. They end with this process, or at `close`. */
export class SshTunnel {
  readonly #machines: Tunnel;
  readonly #forwardings = new Map<string, Forwarding>();
  /** If the machine of a manager is unknown, the known machines take turns in forwarding to it. */
  #turn = 0;

  constructor(machines: Tunnel) {
    this.#machines = machines;
    process.once('exit', this.close);
  }

  /** The option `redirect` of a transport. It starts `ssh` again if that has ended. */
  readonly redirect: Redirect = async (manager) => {
    let forwarding = this.#forwardings.get(manager);
    if (forwarding === undefined || forwarding.mayRestart) {
      // A colleague may have added this manager after the login. Any machine can reach it.
      const destination = this.#machines[manager] ?? this.#takeNextDestination();
      forwarding = new Forwarding(destination, manager);
      this.#forwardings.set(manager, forwarding);
    }
    return { host: '127.0.0.1', port: await forwarding.port };
  };

  #takeNextDestination(): string {
    const destinations = Object.values(this.#machines);
    const destination = destinations[this.#turn % destinations.length] as string;
    this.#turn += 1;
    return destination;
  }

  /**
   * Connects to the machines, so that the time for this does not count towards the timeout of a
   * request. Rejects with QuorateError noLeader if no machine accepts the connection.
   */
  async open(timeoutMs = 30_000, managers = Object.keys(this.#machines)): Promise<void> {
    const startedAt = systemClock.nowMs();
    const attempts = managers.map(this.redirect);
    let isConnected = false;
    let reasons = `no answer within ${timeoutMs} ms`;
    const first = Promise.any(attempts).then(
      () => {
        isConnected = true;
      },
      ({ errors }: AggregateError) => {
        reasons = [...new Set(errors.map((error: Error) => error.message))].join('; ');
      },
    );
    await waitAtMost(systemClock, timeoutMs, first);
    if (!isConnected)
      throw new QuorateError(
        'noLeader',
        `your login reaches the managers through SSH, but no machine has accepted the connection (${reasons}). ${adviseOnLogin(reasons)}`,
      );

    const tookMs = systemClock.nowMs() - startedAt;
    await waitAtMost(systemClock, Math.max(STRAGGLER_MS, tookMs), Promise.allSettled(attempts));
  }

  /** What to tell a user whose command has reached no manager. */
  get advice(): string {
    const complaints = [...this.#forwardings.values()].flatMap(({ complaint }) => complaint ?? []);
    const seen = complaints.length === 0 ? '' : ` (${complaints.join('; ')})`;
    return `Your login reaches the managers through SSH${seen}. Check that the managers are running, and that sshd on their machines has AllowTcpForwarding enabled`;
  }

  readonly close = (): void => {
    process.off('exit', this.close);
    for (const forwarding of this.#forwardings.values()) forwarding.close();
    this.#forwardings.clear();
  };
}

export interface Login {
  /** The name of the context, which becomes the current one. */
  readonly name: string;
  readonly token: string;
  readonly machines: Tunnel;
}

/** Stores a login. It gets a tunnel unless most of the managers can be reached directly. */
export async function saveLogin({
  name,
  token,
  machines,
}: Login): Promise<{ readonly isTunnelled: boolean }> {
  const managers = Object.keys(machines);

  // The token names the cluster's CA, so another host with the same private address does not count.
  const transport = createHttpTransport({ token });
  const input = { params: {}, query: {}, body: null };
  const results = await Promise.all(
    managers.map((manager) =>
      transport.call(manager, 'getManager', input, { timeoutMs: DIRECT_TIMEOUT_MS }),
    ),
  );
  await transport.close();

  const answers = results.filter(({ kind }) => kind === 'ok');
  const isTunnelled = answers.length <= managers.length / 2;
  saveContext(name, { managers, token, ...(isTunnelled && { tunnel: machines }) });
  return { isTunnelled };
}
