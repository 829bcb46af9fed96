import { userInfo } from 'node:os';
import type { Clock, Timer } from '../../../clock.js';
import { PROGRAM_OPTIONS, type ProgramOptions } from '../../../model/model.js';
import type { Logger } from '../../../logger.js';
import type { Assignment } from '../../../protocol/worker-schemas.js';
import {
  type AttemptEnding,
  ending,
  type Executor,
  type ExecutorHooks,
  failure,
  refusal,
  type RunningAttempt,
  type StopReason,
  stoppedState,
  stoppedText,
} from '../executor.js';
import { type Given, NOTHING_GIVEN, variablesOf } from '../../resources/attempt-resources.js';
import type {
  Containment,
  Program,
  ProgramEvents,
  ProgramExit,
  ProgramHost,
  StartStep,
} from './launcher.js';
import { oomScoreAdjFor } from '../../resources/cgroups.js';
import type { ExecUser } from './exec-user.js';
import { startingFilesMax } from './file-limit.js';
import { Hosts } from './launchers.js';
import type { Group, Limits } from './limits.js';
import { notStarted } from './start-error.js';
import type { AttemptOutput } from '../output.js';
import { ScratchDirectories } from './scratch.js';
import { signalName, signalNumber } from '../signals.js';

/**
 * The only variables that a program inherits from the worker. Secrets in the worker's environment
 * stay there.
 */
export const INHERITED = [
  'PATH',
  'HOME',
  'USER',
  'LOGNAME',
  'SHELL',
  'LANG',
  'LANGUAGE',
  'LC_ALL',
  'LC_CTYPE',
  'TZ',
] as const;

export const NO_GPUS = { CUDA_VISIBLE_DEVICES: '' };

/** How long to wait for a process after SIGKILL. It can be stuck in the kernel. */
const KILL_WAIT_MS = 5000;

export interface ExecOptions {
  readonly nodeId: string;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The source of the inherited variables. Default: the worker's environment. */
  readonly environment?: { readonly [name: string]: string | undefined };
  /** Default: the best way that works here. */
  readonly containment?: Containment | null;
  /** Whether this node offers GPUs. If it does, a program sees only the GPUs that its task has. */
  readonly hasGpus?: () => boolean;
  /** Without it, programs can use more than they asked for. */
  readonly limits?: Pick<Limits, 'make'> | null;
  /** Default: the worker's own user. */
  readonly user?: ExecUser | null;
}

export interface ExecExecutor extends Executor {
  /**
   * How the worker finds all processes of a program. Rejects if the requested way does not work
   * here.
   */
  readonly containment: Promise<Containment>;
  /** Kills all running programs. */
  close(): void;
}

/**
 * Runs programs without a shell. An attempt includes all processes that its program starts, and
 * ends with the last of them.
 */
export function createExecExecutor(options: ExecOptions): ExecExecutor {
  const running = new Set<ExecAttempt>();
  const hosts = new Hosts({
    containment: options.containment ?? null,
    filesMax: startingFilesMax(),
    clock: options.clock,
    logger: options.logger,
  });
  const { user = null } = options;
  const scratches = new ScratchDirectories(options.nodeId, user, options.logger);
  const base = ownLoginVariables();
  const environment = options.environment ?? process.env;
  for (const name of INHERITED) {
    const value = environment[name];
    if (value !== undefined) base[name] = value;
  }
  return {
    containment: hosts.containment,
    start(
      assignment: Assignment,
      { output }: ExecutorHooks,
      given: Given = NOTHING_GIVEN,
    ): RunningAttempt {
      const { run } = assignment;
      if (run.type !== 'exec')
        return over(failure(`exec executor: cannot run a task of type ${run.type}`));
      const settings = { ...PROGRAM_OPTIONS, ...run };
      const variables = {
        ...(options.hasGpus?.() === true ? NO_GPUS : null),
        ...run.env,
        ...(given === NOTHING_GIVEN ? null : variablesOf(given)),
        QUORATE_TASK_ID: assignment.taskId,
        QUORATE_EPOCH: String(assignment.epoch),
        QUORATE_ATTEMPT: String(assignment.attempt),
        QUORATE_NODE_ID: options.nodeId,
      };
      if (
        [...run.argv, ...Object.entries(variables).flat(), run.cwd ?? ''].some((text) =>
          text.includes('\0'),
        )
      )
        return over(
          failure(
            `cannot start ${run.argv[0]}: its arguments, environment and directory must not contain NUL`,
          ),
        );
      const { resources = { cpuMillis: 0, memoryMiB: 0 } } = assignment;
      let group: Group | null;
      let scratch: string;
      try {
        group = options.limits?.make(assignment.epoch, resources) ?? null;
      } catch (error) {
        return over(
          failure(
            `cannot start ${run.argv[0]}: its control group cannot be made (${(error as Error).message})`,
          ),
        );
      }
      try {
        scratch = scratches.create();
      } catch (error) {
        group?.remove();
        return over(
          failure(
            `cannot start ${run.argv[0]}: its scratch directory cannot be created (${(error as Error).message}); check the worker's TMPDIR`,
          ),
        );
      }
      const login =
        user === null ? null : { ...loginVariables(user.name), HOME: user.home ?? scratch };
      const program: Program = {
        argv: run.argv,
        environment: { HOME: scratch, ...base, ...login, TMPDIR: scratch, ...variables },
        // Another user has no business in the worker's directory.
        cwd: user === null ? run.cwd : run.cwd || scratch,
        scratch,
        user,
        oomScoreAdj: oomScoreAdjFor(resources.memoryMiB),
        mergeOutput: settings.mergeOutput,
        groups: group?.directories ?? [],
      };
      const attempt = new ExecAttempt(
        assignment,
        program,
        settings,
        { output, group },
        options,
        hosts,
        () => {
          running.delete(attempt);
          void scratches.remove(scratch);
        },
      );
      running.add(attempt);
      return attempt;
    },
    close() {
      for (const attempt of running) attempt.kill();
      hosts.close();
    },
  };
}

const loginVariables = (name: string): Record<string, string> => ({
  USER: name,
  LOGNAME: name,
  SHELL: '/bin/sh',
});

/**
 * Defaults for a worker that was started without these variables, as by systemd or in a container.
 */
function ownLoginVariables(): Record<string, string> {
  try {
    const { username, homedir } = userInfo();
    return { ...loginVariables(username), HOME: homedir };
  } catch {
    // The user id has no account.
    return loginVariables(String(process.getuid?.()));
  }
}

const over = (end: AttemptEnding): RunningAttempt => ({ stop() {}, done: Promise.resolve(end) });

class ExecAttempt implements RunningAttempt, ProgramEvents {
  readonly done: Promise<AttemptEnding>;
  readonly #assignment: Assignment;
  readonly #program: Program;
  readonly #settings: ProgramOptions;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #hosts: Hosts;
  readonly #onOver: () => void;
  readonly #group: Group | null;
  readonly #written: AttemptOutput;
  #resolve!: (end: AttemptEnding) => void;
  /** null before the start and after the end. */
  #host: ProgramHost | null = null;
  #refusal: { readonly exitCode: number; readonly error: string } | null = null;
  #exit: ProgramExit | null = null;
  #over = false;
  #stopped: StopReason | null = null;
  #asked = false;
  #killed = false;
  /** A process of the attempt is left after SIGKILL. */
  #survived = false;
  #onGone: (() => void) | null = null;
  #killAtMs = Number.POSITIVE_INFINITY;
  #timer: Timer | null = null;

  constructor(
    assignment: Assignment,
    program: Program,
    settings: ProgramOptions,
    { output, group }: { readonly output: AttemptOutput; readonly group: Group | null },
    options: ExecOptions,
    hosts: Hosts,
    onOver: () => void,
  ) {
    this.#assignment = assignment;
    this.#program = program;
    this.#settings = settings;
    this.#written = output;
    this.#clock = options.clock;
    this.#logger = options.logger;
    this.#hosts = hosts;
    this.#onOver = onOver;
    this.#group = group;
    this.done = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    hosts.take().then(
      (host) => this.#begin(host),
      (error: Error) => this.#end(failure(`cannot start ${program.argv[0]}: ${error.message}`)),
    );
  }

  stop(reason: StopReason, graceMs: number): void {
    if (this.#over) return;
    // A program that has ended keeps its outcome. Only the processes that it left are stopped.
    if (this.#exit === null) this.#stopped ??= reason;
    if (this.#host === null) this.#finish();
    else this.#endWithin(graceMs);
  }

  kill(): void {
    if (this.#host === null) this.#finish();
    else this.#host.kill();
  }

  output(stream: 'stdout' | 'stderr', chunk: Uint8Array): void {
    this.#written.write(stream, chunk);
  }

  notStarted(step: StartStep, errno: number): void {
    this.#refusal = notStarted(this.#program, step, errno);
  }

  exited(exit: ProgramExit): void {
    this.#exit = exit;
    if (this.#stopped !== null) return;
    this.#timer = this.#clock.after(this.#settings.finishMs, () => {
      this.#logger.log(
        'info',
        'a program has ended, but processes that it started still run: they are stopped now',
        this.#names(),
      );
      this.#endWithin(this.#assignment.graceMs);
    });
  }

  leftover(): Promise<void> | null {
    if (!this.#survived) return null;
    return new Promise((resolve) => {
      this.#onGone = resolve;
    });
  }

  empty(): void {
    this.#onGone?.();
    const host = this.#host;
    if (host !== null) this.#hosts.putBack(host);
    this.#finish();
  }

  lost(reason: string): void {
    this.#onGone?.();
    if (!this.#killed)
      this.#logger.log(
        'warn',
        'the supervisor of a program was killed from outside, and the program with it',
        { ...this.#names(), reason },
      );
    this.#finish();
  }

  #begin(host: ProgramHost): void {
    if (this.#over) {
      this.#hosts.putBack(host);
      return;
    }
    this.#host = host;
    host.run(this.#program, this);
  }

  /**
   * Signals every process of the attempt once, and kills those that are left after `graceMs`. A
   * later call can only shorten the grace.
   */
  #endWithin(graceMs: number): void {
    if (!this.#asked) {
      this.#asked = true;
      this.#host?.stop(signalNumber(this.#settings.stopSignal) ?? 15);
    }
    const killAtMs = this.#clock.nowMs() + graceMs;
    if (this.#killed || killAtMs >= this.#killAtMs) return;
    this.#killAtMs = killAtMs;
    this.#timer?.cancel();
    this.#timer = this.#clock.after(graceMs / 2, () => {
      this.#host?.hurry();
      this.#timer = this.#clock.after(graceMs / 2, () => this.#killAll());
    });
  }

  #killAll(): void {
    this.#killed = true;
    this.#host?.kill();
    this.#timer = this.#clock.after(KILL_WAIT_MS, () => {
      this.#logger.log(
        'error',
        'a process survived SIGKILL: its attempt counts as ended',
        this.#names(),
      );
      this.#survived = true;
      this.#host?.close();
      this.#finish();
    });
  }

  #names(): Record<string, unknown> {
    return { taskId: this.#assignment.taskId, epoch: this.#assignment.epoch };
  }

  #finish(): void {
    if (this.#over) return;
    this.#end(this.#outcome());
  }

  #outcome(): AttemptEnding {
    // Without an exit status the program was killed, or was stopped before it began.
    const { code, signal } = this.#exit ?? {
      code: null,
      signal: this.#host === null && this.#stopped !== null ? null : 9,
    };
    const name = signal === null ? null : signalName(signal);
    const what = {
      // Real-time signals have no names, so they are reported as shells do.
      exitCode: signal !== null && name === null ? 128 + signal : code,
      signal: name,
      ...this.#written.result(),
    };
    if (this.#stopped !== null)
      return ending(stoppedState(this.#stopped), {
        ...what,
        error: stoppedText(this.#stopped, this.#assignment.timeoutMs),
      });
    if (this.#refusal !== null) return ending('failed', this.#refusal);
    const how =
      signal === null ? `exited with code ${code}` : `killed by ${name ?? `signal ${signal}`}`;
    // Checked before the exit code, because a pipeline exits with 0 if only its first part was
    // killed.
    const exhausted = this.#group?.outOfMemory(signal === 9 || code === 137) ?? null;
    if (exhausted === 'task')
      return refusal(
        'outOfMemory',
        `it took more than the ${this.#assignment.resources?.memoryMiB} MiB of memory that it asked for (${how})`,
        what,
      );
    if (exhausted === 'node')
      return refusal(
        'outOfMemory',
        `the node ran out of memory for tasks, and the kernel killed a process of this one (${how})`,
        what,
      );
    return code === 0 ? ending('succeeded', what) : ending('failed', { ...what, error: how });
  }

  #end(end: AttemptEnding): void {
    if (this.#over) return;
    this.#over = true;
    this.#host = null;
    this.#timer?.cancel();
    this.#group?.remove();
    this.#onOver();
    this.#resolve(end);
  }
}
