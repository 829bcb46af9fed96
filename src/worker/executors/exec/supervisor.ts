/**
 * The usual launcher of programs. A supervisor is a small Perl process that starts a program, and
 * adopts every process that the program leaves behind. This file starts a supervisor and speaks its
 * protocol, which supervisor.pl describes.
 *
 * Both directions carry lines of words. A line such as `stdout 12` is followed by that many raw
 * bytes. For one program, the worker sends `run`, and receives output, `exit`, and finally `empty`,
 * which says that no process is left. The supervisor can then run the next program.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import type { Writable } from 'node:stream';
import { getSystemErrorName } from 'node:util';
import type { Clock } from '../../../shared/clock.ts';
import { OWN_PROCESS_KEY, SUPERVISOR } from '../../resources/processes.ts';
import { readScript } from '../../shared/assets.ts';
import type {
  OutputStream,
  ProcessLauncher,
  Program,
  ProgramEvents,
  ProgramExit,
  StartPhase,
} from './launcher.ts';
import { REMOVE_SCRATCH } from './scratch.ts';

/** Seconds between SIGTERM and SIGKILL for programs whose worker has died. */
const ORPHANS_GRACE_S = 5;
/** How long to wait for `ready` from a new supervisor. */
const READY_MS = 10_000;

type Syscall = 'prctl' | 'capset' | 'unshare' | 'mount';

/** Perl makes these Linux system calls by number. prctl(2) makes the supervisor a subreaper. */
const SYSCALLS: { readonly [arch: string]: Readonly<Record<Syscall, number>> } = {
  x64: { prctl: 157, capset: 126, unshare: 272, mount: 165 },
  arm64: { prctl: 167, capset: 91, unshare: 97, mount: 40 },
  arm: { prctl: 172, capset: 185, unshare: 337, mount: 21 },
  ia32: { prctl: 172, capset: 185, unshare: 310, mount: 21 },
  ppc64: { prctl: 171, capset: 184, unshare: 282, mount: 21 },
  s390x: { prctl: 172, capset: 185, unshare: 303, mount: 21 },
  riscv64: { prctl: 167, capset: 91, unshare: 97, mount: 40 },
  loong64: { prctl: 167, capset: 91, unshare: 97, mount: 40 },
};

/** Shares all mounts but /proc with the host, so that tasks can mount and no disk is kept busy. */
const NAMESPACE = [
  'unshare',
  '--pid',
  '--fork',
  '--kill-child',
  '--mount-proc',
  '--propagation',
  'unchanged',
];
/** For workers without root. setuid programs such as sudo do not work in a user namespace. */
const USER_NAMESPACE = [...NAMESPACE, '--user', '--map-current-user'];

export interface SupervisorOptions {
  /** Runs the supervisor as PID 1 of a namespace, instead of as a subreaper. */
  readonly namespace: boolean;
  /** The soft limit on open files for programs, or null for that of this process. */
  readonly maxOpenFiles: number | null;
  /** A command that runs the supervisor in a sandbox. */
  readonly prefix?: readonly string[];
  readonly clock: Clock;
}

interface ExpectedOutput {
  readonly stream: OutputStream | 'channel';
  bytes: number;
}

const NEWLINE = 0x0a;

const fromHex = (hex = ''): string | undefined => Buffer.from(hex, 'hex').toString() || undefined;

/**
 * The source of supervisor.pl. It is read once, because an upgrade replaces the file under a
 * running worker. It is passed in the environment, which `ps` does not show, and whose memory Perl
 * reuses for a long process name.
 */
let script: string | undefined;

export class Supervisor implements ProcessLauncher {
  readonly #child: ChildProcess;
  readonly #stdin: Writable;
  /** The listener for the current program, or null while the supervisor is idle. */
  #events: ProgramEvents | null = null;
  /** The received part of an incomplete line. */
  #partialLine = '';
  /** The output that the last line has announced, and that is still missing. */
  #expected: ExpectedOutput | null = null;
  #finished = false;
  #hasProgramFailedToStart = false;
  #onReady: () => void = () => {};
  #onDrained: () => void = () => {};

  /** Rejects with a readable reason if this kind of supervisor does not work here. */
  static start(options: SupervisorOptions): Promise<Supervisor> {
    return new Promise((resolve, reject) => {
      new Supervisor(options, resolve, reject);
    });
  }

  private constructor(
    options: SupervisorOptions,
    resolve: (supervisor: Supervisor) => void,
    reject: (error: Error) => void,
  ) {
    const [command, ...args] = buildCommand(options) as [string, ...string[]];
    script ??= readScript('executors/exec/supervisor.pl');
    // The supervisor gets its own session, so that Ctrl-C in the worker's terminal does not reach
    // the programs.
    const child = spawn(command, args, {
      detached: true,
      stdio: ['pipe', 'pipe', 'pipe'],
      env: {
        PATH: process.env['PATH'] ?? '/usr/bin:/bin',
        LC_ALL: 'C',
        SUPERVISOR: script,
        REMOVE_SCRATCH,
      },
    });

    const fail = (reason: string): void => {
      timer.cancel();
      this.#finished = true;
      child.kill('SIGKILL');
      reject(new Error(reason));
    };
    const timer = options.clock.after(READY_MS, () => fail(`no response within ${READY_MS} ms`));
    child.on('error', (error) => fail(error.message));

    this.#child = child;
    this.#stdin = child.stdin;
    // Without a free file descriptor (EMFILE) there are no pipes, and 'error' follows.
    if (this.#stdin == null) return;
    this.#stdin.on('error', () => {});

    let stderr = '';
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      stderr = (stderr + text).slice(0, 1000);
    });
    child.stdout.on('data', (chunk: Buffer) => this.#onData(chunk));
    // 'close' comes after all output was read.
    child.on('close', (code, signal) => {
      const cause = signal ?? `exit code ${code}`;
      // After a successful start, this only marks the supervisor as finished.
      fail(stderr.trim().replaceAll('\n', '; ') || cause);
      this.#onClose(cause);
    });

    this.#onReady = () => {
      timer.cancel();
      this.#setKeepsWorkerAlive(false);
      resolve(this);
    };
  }

  get pid(): number | undefined {
    return this.#child.pid;
  }

  get reusable(): boolean {
    return !this.#finished;
  }

  run(program: Program, events: ProgramEvents): void {
    if (this.#finished) {
      events.onLost('it had ended before');
      return;
    }

    this.#events = events;
    this.#hasProgramFailedToStart = false;
    this.#setKeepsWorkerAlive(true);

    const body = encodeProgram(program);
    if (program.hasChannel) this.#stdin.write('open_channel\n');
    this.#stdin.write(`run ${Buffer.byteLength(body)}\n${body}`);
  }

  /** Gives the next program a pipe as stdin. The supervisor must not be reused afterwards. */
  openInput(): void {
    this.#stdin.write('open_input\n');
  }

  /**
   * Writes to the program's stdin. Wait for `onDrained` before writing again. If the program has
   * stopped reading, `onDrained` is never called.
   */
  writeInput(bytes: Uint8Array, onDrained: () => void): void {
    this.#onDrained = onDrained;
    this.#stdin.write(`input ${bytes.length}\n`);
    this.#stdin.write(bytes);
  }

  send(text: string): void {
    this.#stdin.write(`input ${Buffer.byteLength(text)}\n${text}`);
  }

  endInput(): void {
    this.#stdin.write('end_input\n');
  }

  /** While it is paused, the output of the program is not read. */
  setPaused(isPaused: boolean): void {
    this.#stdin.write(`pause ${Number(isPaused)}\n`);
  }

  stop(signal: number): void {
    this.#stdin.write(`stop ${signal}\n`);
  }

  signalRemaining(): void {
    this.#stdin.write('signal_remaining\n');
  }

  kill(): void {
    this.#stdin.write('kill\n');
  }

  close(): void {
    if (this.#finished) return;
    this.kill();
    this.#stdin.end();
  }

  #onData(chunk: Buffer): void {
    for (let offset = 0; offset < chunk.length;) {
      if (this.#expected === null) offset = this.#readLine(chunk, offset);
      else offset = this.#readOutput(chunk, offset, this.#expected);
    }
  }

  /** Returns the offset of the first unread byte. */
  #readLine(chunk: Buffer, offset: number): number {
    const end = chunk.indexOf(NEWLINE, offset);
    this.#partialLine += chunk.toString('latin1', offset, end < 0 ? chunk.length : end);
    if (end < 0) return chunk.length;

    const fields = this.#partialLine.split(' ');
    this.#partialLine = '';
    this.#onResponse(fields);
    return end + 1;
  }

  /** Returns the offset of the first unread byte. */
  #readOutput(chunk: Buffer, offset: number, expected: ExpectedOutput): number {
    const part = chunk.subarray(offset, offset + expected.bytes);
    if (expected.stream === 'channel') this.#events?.onChannelData?.(part);
    else this.#events?.output(expected.stream, part);

    expected.bytes -= part.length;
    if (expected.bytes === 0) this.#expected = null;
    return offset + part.length;
  }

  #onResponse([response, first, ...rest]: string[]): void {
    switch (response) {
      case 'ready':
        this.#onReady();
        break;
      case 'stdout':
      case 'stderr':
      case 'channel':
        this.#expected = { stream: response, bytes: Number(first) };
        break;
      case 'failed': {
        const [errno, file, kind, interpreter] = rest;
        this.#hasProgramFailedToStart = true;
        this.#events?.onStartError({
          phase: first as StartPhase,
          code: Number(errno) > 0 ? getSystemErrorName(-Number(errno)) : 'no errno',
          file: fromHex(file),
          isDirectory: kind === 'directory',
          interpreter: fromHex(interpreter),
        });
        break;
      }
      case 'drained':
        this.#onDrained();
        break;
      case 'interrupted':
        this.#events?.onInterrupted();
        break;
      case 'exit': {
        // If the program was not started, this is only the exit status of the supervisor's fork.
        if (this.#hasProgramFailedToStart) break;
        this.#events?.onExit(parseWaitStatus(Number(first)));
        break;
      }
      case 'empty': {
        const events = this.#events;
        this.#events = null;
        this.#setKeepsWorkerAlive(false);
        events?.onEmpty();
        break;
      }
    }
  }

  #onClose(cause: string): void {
    const events = this.#events;
    this.#events = null;
    events?.onLost(cause);
  }

  /** An idle supervisor does not keep the worker's process alive. */
  #setKeepsWorkerAlive(referenced: boolean): void {
    const child = this.#child;
    const handles = [child, child.stdin, child.stdout, child.stderr];
    for (const handle of handles as unknown as Pick<ChildProcess, 'ref' | 'unref'>[]) {
      if (referenced) handle.ref();
      else handle.unref();
    }
  }
}

/** The fields of the command `run`, in the order that supervisor.pl describes. */
function encodeProgram(program: Program): string {
  const { user, groups, readOnlyPaths = [], stopScope = 'all' } = program;
  const userIds = user === null ? [] : [user.uid, user.gid, ...user.groups];
  const needsBindCapability = program.bindsLowPorts && user !== null;
  const syscalls = SYSCALLS[process.arch];
  const bindSyscalls = syscalls && needsBindCapability ? [syscalls.prctl, syscalls.capset] : [];
  const mountSyscalls = syscalls ? [syscalls.unshare, syscalls.mount] : [];
  const variables = Object.entries(program.environment).map(([name, value]) => `${name}=${value}`);

  const fields = [
    program.cwd ?? '',
    program.scratch,
    userIds.join(' '),
    program.oomScoreAdj,
    program.stdin ?? '',
    program.mergeOutput ? 1 : 0,
    stopScope,
    bindSyscalls.join(' '),
    groups.length,
    ...groups,
    mountSyscalls.join(' '),
    readOnlyPaths.length,
    ...readOnlyPaths,
    variables.length,
    ...variables,
    ...program.argv,
  ];
  return `${fields.join('\0')}\0`;
}

/**
 * A status of wait(2) has the signal in its low seven bits, and the exit code in its second byte.
 */
function parseWaitStatus(status: number): ProgramExit {
  const signal = status & 0x7f;
  return signal === 0 ? { code: status >> 8, signal: null } : { code: null, signal };
}

function buildCommand({ namespace, maxOpenFiles, prefix = [] }: SupervisorOptions): string[] {
  const linux = process.platform === 'linux';
  const prctl = linux ? SYSCALLS[process.arch]?.prctl : 0;
  if (prctl === undefined)
    throw new Error(`the number of prctl(2) is not known on ${process.arch}`);

  const unshare = process.getuid?.() === 0 ? NAMESPACE : USER_NAMESPACE;
  const wrapper = namespace ? unshare : [];
  const command = [
    ...prefix,
    ...wrapper,
    'perl',
    '-e',
    'eval $ENV{SUPERVISOR}; die $@',
    String(prctl),
    String(ORPHANS_GRACE_S),
    `${SUPERVISOR} ${OWN_PROCESS_KEY}`,
  ];

  return maxOpenFiles === null
    ? command
    : ['/bin/sh', '-c', 'ulimit -S -n "$0" && exec "$@"', String(maxOpenFiles), ...command];
}
