/** Runs managers and workers as child processes, for `quorate dev`, the demo and tests. */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { createServer } from 'node:net';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { isWindows } from '../../../../system/platform.ts';
import { systemClock } from '../../../shared/clock.ts';
import { commandPath } from '../../../shared/package.ts';
import { tryParseObject } from '../../../shared/try-read.ts';

const MAX_STDERR_LINES = 40;

export interface ChildExit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

export const formatExit = ({ code, signal }: ChildExit): string =>
  signal === null ? `exit code ${code ?? '?'}` : `killed by ${signal}`;

/**
 * A child process that runs our own CLI. The child has its own process group, so that Ctrl-C
 * reaches only the parent. The child's stdin is a pipe that closes when the parent ends. With the
 * flags of `asChild`, the child then stops, even if the parent was killed.
 */
export class Child {
  readonly name: string;
  readonly pid: number;
  /**
   * Resolves with the `ready` event of the process. If the process ends first, rejects with its
   * last lines of stderr.
   */
  readonly ready: Promise<Record<string, unknown>>;
  readonly exited: Promise<ChildExit>;
  /** Null while the process runs. */
  exit: ChildExit | null = null;
  readonly #process: ChildProcess;
  readonly #recentLines: string[] = [];

  constructor(
    name: string,
    args: readonly string[],
    options: {
      readonly env?: Record<string, string>;
      readonly onLog?: (line: string) => void;
      /** The path of another build's CLI script, to run instead of this build's. */
      readonly main?: string | undefined;
      readonly nodeArgs?: readonly string[];
    } = {},
  ) {
    this.name = name;
    const { nodeArgs = [], main = commandPath() } = options;
    this.#process = spawn(process.execPath, [...nodeArgs, main, ...args], {
      stdio: ['pipe', 'pipe', 'pipe'],
      detached: true,
      // The programs of a local cluster work on the files of the user who started it.
      env: { ...environment(), QUORATE_EXEC_USER: process.getuid?.().toString(), ...options.env },
    });
    if (this.#process.pid === undefined)
      throw new Error(
        `${name}: ${process.execPath} could not be started; is the machine out of processes?`,
      );
    this.pid = this.#process.pid;
    // The pipe breaks if the child has ended, which `exited` reports.
    this.#process.stdin?.on('error', () => {});

    const keep = (line: string): void => {
      this.#recentLines.push(line);
      if (this.#recentLines.length > MAX_STDERR_LINES) this.#recentLines.shift();
      options.onLog?.(line);
    };
    createInterface({ input: this.#process.stderr as NodeJS.ReadableStream }).on('line', keep);

    this.exited = new Promise((resolve) => {
      // 'close' comes after all output was read.
      this.#process.once('close', (code, signal) => {
        this.exit = { code, signal };
        resolve(this.exit);
      });
    });

    this.ready = new Promise((resolve, reject) => {
      const stdout = createInterface({ input: this.#process.stdout as NodeJS.ReadableStream });
      stdout.on('line', (line) => {
        const event = tryParseObject(line);
        if (event?.['event'] === undefined) keep(line);
        else if (event['event'] === 'ready') resolve(event);
      });
      void this.exited.then((exit) =>
        reject(
          new Error(`${name} ended before it was ready: ${formatExit(exit)}${this.lastLines()}`),
        ),
      );
    });
    // Not every caller awaits `ready`, and an unhandled rejection would end this process.
    this.ready.catch(() => {});
  }

  /** The last lines of its stderr, indented. */
  lastLines(max = 5): string {
    return this.#recentLines
      .slice(-max)
      .map((line) => `\n    ${line}`)
      .join('');
  }

  get alive(): boolean {
    return this.exit === null;
  }

  signal(signal: NodeJS.Signals): void {
    if (this.exit === null) this.#process.kill(signal);
  }

  /** Sends SIGKILL. Resolves when the process has ended. */
  async kill(): Promise<void> {
    this.signal('SIGKILL');
    await this.exited;
  }

  /** Sends `signal`, and SIGKILL after `graceMs`. `clean` means that the exit code was 0. */
  async stop(
    graceMs = 20_000,
    signal: NodeJS.Signals = 'SIGTERM',
  ): Promise<{ readonly exit: ChildExit; readonly clean: boolean }> {
    // On Windows every signal kills at once, but the child also stops at the end of its input.
    if (isWindows) this.#process.stdin?.end();
    else this.signal(signal);
    const timer = systemClock.after(graceMs, () => this.signal('SIGKILL'));
    const exit = await this.exited;
    timer.cancel();
    return { exit, clean: exit.code === 0 };
  }
}

/** The environment without QUORATE_ variables, which could be meant for other processes. */
function environment(): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(
    ([name]) => !name.startsWith('QUORATE_') || name === 'QUORATE_LOG_LEVEL',
  );
  return { ...Object.fromEntries(kept), QUORATE_CONFIG: devNull };
}

export interface LocalManager {
  /** m1 bootstraps the cluster, and ids follow the order of the names. */
  readonly serverId: number;
  readonly name: string;
  readonly peerPort: number;
  readonly apiPort: number;
  readonly address: string;
  readonly directory: string;
}

export function managerArgs(members: readonly LocalManager[], serverId: number): string[] {
  const own = members.find((member) => member.serverId === serverId) as LocalManager;
  return [
    'manager',
    '--name',
    own.name,
    '--data-dir',
    own.directory,
    '--listen-peer',
    `127.0.0.1:${own.peerPort}`,
    '--initial-cluster',
    members.map((member) => `${member.name}=127.0.0.1:${member.apiPort}`).join(','),
    // A reserve file is not worth it for a short-lived cluster.
    '--max-reserve-bytes',
    '0',
  ];
}

/** Adds the flags with which a child reports events as JSON, and ends with its parent. */
export const asChild = (args: readonly string[]): string[] => [...args, '--json', '--with-parent'];

/** Chooses free loopback ports for managers 1 to `total`, preferring the requested ones. */
export async function allocateManagers(
  total: number,
  directory: string,
  requested: { readonly api: number; readonly peer: number } | null,
): Promise<LocalManager[]> {
  const taken = new Set<number>();
  const members: LocalManager[] = [];
  for (let serverId = 1; serverId <= total; serverId += 1) {
    const apiPort = await freePort(taken, requested && requested.api + serverId - 1);
    const peerPort = await freePort(taken, requested && requested.peer + serverId - 1);
    members.push({
      serverId,
      name: `m${serverId}`,
      apiPort,
      peerPort,
      address: `http://127.0.0.1:${apiPort}`,
      directory: join(directory, `manager-${serverId}`),
    });
  }
  return members;
}

/**
 * Returns `requested` if that port is free, and otherwise a free port below the ephemeral range. An
 * outgoing connection could take an ephemeral port while its manager restarts. Skips the ports in
 * `taken`, and adds each port that it tries.
 */
export async function freePort(taken: Set<number>, requested: number | null): Promise<number> {
  for (let round = 0; round < 200; round += 1) {
    const port = round === 0 && requested !== null ? requested : randomInt(10_240, 32_000);
    if (taken.has(port)) continue;
    taken.add(port);
    if (await isFree(port)) return port;
  }
  throw new Error(
    'no free port was found on 127.0.0.1 between 10240 and 32000: stop processes that use them',
  );
}

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(false));
    server.listen({ port, host: '127.0.0.1', exclusive: true }, () =>
      server.close(() => resolve(true)),
    );
  });
}
