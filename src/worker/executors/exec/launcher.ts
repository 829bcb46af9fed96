/**
 * The contract of a *launcher*, which starts a task's program and keeps track of all processes that
 * the program starts. supervisor.ts and process-group.ts implement it.
 */
import type { ProgramOptions } from '../../../model/task.ts';
import type { ExecUser } from './exec-user.ts';

/** How to start the program of an attempt. */
export interface Program {
  readonly argv: readonly string[];
  /** The complete environment. Nothing else is inherited. */
  readonly environment: Readonly<Record<string, string>>;
  /** null for the directory of the worker. With a `user`, it is an absolute path. */
  readonly cwd: string | null;
  /** The attempt's temporary directory. */
  readonly scratch: string;
  /** null for the worker's own user. */
  readonly user: ExecUser | null;
  /** See proc_pid_oom_score_adj(5). */
  readonly oomScoreAdj: number;
  /**
   * The absolute path of a file that the program reads, or `unreadable` for a stdin that is open only
   * for writing, as under nohup(1). Default: an empty input.
   */
  readonly stdin?: string | undefined;
  /** stdout and stderr share one pipe, which keeps the exact order of writes. */
  readonly mergeOutput: boolean;
  /** With `main`, `stop` signals a process only once its parent has ended. Default: all. */
  readonly stopScope?: ProgramOptions['stopScope'];
  /** Directories of the control groups that the program joins before it starts. */
  readonly groups: readonly string[];
  /** Lets a program with a `user` keep CAP_NET_BIND_SERVICE. Only a supervisor can arrange that. */
  readonly bindsLowPorts?: boolean | undefined;
  /** Directories that the program cannot change. This needs a supervisor that may mount. */
  readonly readOnlyPaths?: readonly string[] | undefined;
  /**
   * Whether the program reads the worker's messages from descriptor 3, and answers on descriptor 4.
   * The launcher of such a program must not be reused.
   */
  readonly hasChannel?: boolean;
}

export type OutputStream = 'stdout' | 'stderr';

/** Exactly one field is null. `signal` is a number, because real-time signals have no names. */
export interface ProgramExit {
  readonly code: number | null;
  readonly signal: number | null;
}

/** The phases of a start, in their order. group: join the control groups. */
export type StartPhase = 'fork' | 'group' | 'mount' | 'user' | 'chdir' | 'stdin' | 'exec';

/**
 * Why a program did not start. The child process finds this out itself, running as the program's
 * user. The worker never accesses a path that a task names, because the access could block, and
 * because the worker has more rights than the task.
 */
export interface StartFailure {
  readonly phase: StartPhase;
  /** The name of the errno, such as ENOENT. */
  readonly code: string;
  /** The file of the program, if one was found. */
  readonly file?: string | undefined;
  readonly isDirectory?: boolean;
  /** The path after `#!` in that file. */
  readonly interpreter?: string | undefined;
}

export interface ProgramEvents {
  output(stream: OutputStream, chunk: Uint8Array): void;
  /** Bytes from descriptor 4. `output` has got everything that was written before them. */
  onChannelData?(chunk: Uint8Array): void;
  /** The program could not be started. A call of `onEmpty` follows. */
  onStartError(failure: StartFailure): void;
  /** The stop signal went to a process that may react to it. */
  onInterrupted(): void;
  /** The program itself has ended. Processes that it started may still run. */
  onExit(exit: ProgramExit): void;
  /** No process of the attempt is left, and `output` got everything. The last call. */
  onEmpty(): void;
  /** The launcher itself has ended, and all processes of the attempt with it. The last call. */
  onLost(reason: string): void;
}

/** Runs one program at a time, with all processes that the program starts. */
export interface ProcessLauncher {
  /** Must not be called before the previous program's `onEmpty`. */
  run(program: Program, events: ProgramEvents): void;
  /** Writes to the channel of the program. */
  send(text: string): void;
  /** The program sees the end of its input or channel, after what was sent. */
  endInput(): void;
  /**
   * Signals each process of the attempt once. A process that reads from a pipe may get the signal
   * only after the pipe's writers have exited.
   */
  stop(signal: number): void;
  /** Sends the signal to the processes that did not get it yet. */
  signalRemaining(): void;
  /** SIGKILL to every process of the attempt, until none is left. */
  kill(): void;
  /** Closes the launcher. What still runs there is killed. */
  close(): void;
  /** Whether the launcher can run another program after `onEmpty`. */
  readonly reusable: boolean;
  /** The ancestor of all processes of its programs, if there is one. */
  readonly pid?: number | undefined;
}

/**
 * How the worker finds all processes of an attempt.
 *
 * - `namespace`: each attempt has a process namespace. No process can leave it, and the kernel ends
 *   them all.
 * - `tree`: a supervisor adopts processes that lose their parent (Linux), so it finds daemons, too.
 * - `group`: each attempt has a process group. A process that leaves it (setsid) is not found.
 */
export type Isolation = 'namespace' | 'tree' | 'group';
/** The values of `Isolation`, the strongest first. */
export const ISOLATION_MODES: readonly Isolation[] = ['namespace', 'tree', 'group'];
