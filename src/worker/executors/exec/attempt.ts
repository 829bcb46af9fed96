/**
 * One attempt of a program. A *launcher* (launcher.ts) starts the program, keeps track of all
 * processes that the program starts, and reports back through `ProgramEvents`.
 *
 * 1. The attempt waits for the results of its dependencies, for a launcher, and for its watchdog.
 * 2. The program runs, and exits (`onExit`). Processes that it has left behind get `childTimeout`
 *    to end by themselves, and are then stopped.
 * 3. When the last process is gone (`onEmpty`), the attempt finishes.
 *
 * A stop sends the stop signal, and SIGKILL after the grace period. If a process survives even
 * that, the attempt finishes anyway, and `leftover` says when the process is gone.
 */
import type { ProgramOptions } from '../../../model/task.ts';
import type { ExecSpec } from '../../../protocol/schemas/exec.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { Clock, Timer } from '../../../shared/clock.ts';
import type { Logger, LogLevel } from '../../../shared/logger.ts';
import type { ResourceSample } from '../../resources/cgroups.ts';
import { readProcessKey } from '../../resources/processes.ts';
import { mayHaveFiles } from '../collect.ts';
import type { CommandOutput, RunningCommand } from '../command.ts';
import { errorToOutcome } from '../errors.ts';
import {
  asUnstarted,
  codedFailure,
  createOutcome,
  type ExecutionOutcome,
  type ExecutorHooks,
  failure,
  mayRunToEnd,
  type RunningAttempt,
  type StopReason,
  stoppedOutcome,
} from '../executor.ts';
import type { AttemptOutput } from '../output.ts';
import { isResultPurged } from '../results.ts';
import { signalNumber } from '../signals.ts';
import { exclusiveUnsupported, type Watchdog } from '../watchdog.ts';
import { runBeside } from './command.ts';
import { describeExit, SIGKILL, toExitOutcome } from './exit-outcome.ts';
import type {
  ProcessLauncher,
  Program,
  ProgramEvents,
  ProgramExit,
  StartFailure,
} from './launcher.ts';
import type { Launchers } from './launchers.ts';
import type { AttemptCgroup } from './limits.ts';
import type { WorkDirectory } from './program.ts';
import { explainStartError, type StartError } from './start-error.ts';

const SIGTERM = 15;
/** How long to wait for a process to exit after SIGKILL. A process can be stuck in the kernel. */
const KILL_WAIT_MS = 5000;

/** What the executor has prepared for one attempt. */
export interface AttemptPlan {
  readonly assignment: Assignment;
  readonly program: Program;
  readonly settings: ProgramOptions;
  readonly group: AttemptCgroup | null;
  /** For an exclusive task: a process that kills the program when the worker's lease runs out. */
  readonly watchdog: Watchdog | null;
  /** The program does not start until this promise has resolved. */
  readonly prepared: Promise<unknown> | undefined;
  readonly work: WorkDirectory | null;
  /** Settles when the worker no longer writes to `work`. */
  readonly filled: Promise<void> | null;
}

interface AttemptContext extends AttemptPlan {
  readonly output: AttemptOutput;
  readonly onStarted: ExecutorHooks['onStarted'];
  readonly clock: Clock;
  readonly logger: Logger;
  readonly launchers: Launchers;
  /** Adds the files to the outcome. Null if the task collects nothing. */
  readonly collect: ((outcome: ExecutionOutcome) => Promise<ExecutionOutcome>) | null;
  readonly onFinished: () => void;
}

export class ExecAttempt implements RunningAttempt, ProgramEvents {
  readonly #done = Promise.withResolvers<ExecutionOutcome>();
  readonly done = this.#done.promise;
  readonly #context: AttemptContext;
  /** null before the start and after the end. */
  #launcher: ProcessLauncher | null = null;
  #startError: StartError | null = null;
  #exit: ProgramExit | null = null;
  #isFinished = false;
  #stopReason: StopReason | null = null;
  /** How far the worker has gone to end the processes. `survived`: even SIGKILL has not helped. */
  #stopPhase: 'none' | 'signalled' | 'killed' | 'survived' = 'none';
  /**
   * Whether the stop signal has reached the program. If it has, even exit code 0 may mean that the
   * work is unfinished.
   */
  #wasInterrupted = false;
  /** The reason for killing the program if its scratch directory grew too large, or else null. */
  #eviction: string | null = null;
  /** Resolves the promise of `leftover`. */
  #onGone: (() => void) | null = null;
  /** When the grace period of a stop ends. */
  #killAt = Number.POSITIVE_INFINITY;
  /** Waits in turn for `childTimeout`, each half of the grace period, and the effect of SIGKILL. */
  #timer: Timer | null = null;

  constructor(context: AttemptContext) {
    this.#context = context;
    const { program, prepared, launchers, watchdog } = context;

    const acquired =
      prepared === undefined ? launchers.acquire() : prepared.then(() => launchers.acquire());
    acquired.then(
      (launcher) =>
        watchdog === null ? this.#begin(launcher) : this.#beginWithWatchdog(launcher, watchdog),
      (error: Error) => {
        if (isResultPurged(error)) this.#finishWith(errorToOutcome(error));
        else this.#finishWith(failure(`cannot start ${program.argv[0]}: ${error.message}`));
      },
    );
  }

  get #wasKilled(): boolean {
    return this.#stopPhase === 'killed' || this.#stopPhase === 'survived';
  }

  stop(reason: StopReason, graceMs: number): void {
    if (this.#isFinished) return;
    // A program that has already exited keeps its outcome. The stop then only affects the processes
    // that the program has left behind.
    if (this.#exit === null) this.#stopReason ??= reason;
    if (this.#launcher === null) this.#finish();
    else this.#stopWithin(graceMs);
  }

  kill(): void {
    if (this.#launcher === null) this.#finish();
    else this.#launcher.kill();
  }

  /** Kills the program without a grace period, during which it could fill the rest of the disk. */
  evict(reason: string): void {
    this.#log('warn', `a program is killed: ${reason}`);
    if (this.#exit === null) this.#eviction = reason;
    this.kill();
  }

  output(stream: 'stdout' | 'stderr', chunk: Uint8Array): void {
    this.#context.output.write(stream, chunk);
  }

  onStartError(startFailure: StartFailure): void {
    this.#startError = explainStartError(this.#context.program, startFailure);
  }

  onInterrupted(): void {
    this.#wasInterrupted = true;
  }

  onExit(exit: ProgramExit): void {
    this.#exit = exit;
    if (this.#stopReason !== null) return;
    this.#timer = this.#context.clock.after(this.#context.settings.childTimeout, () => {
      const message =
        'a program has ended, but processes that it started still run: they are stopped now';
      this.#log('info', message);
      this.#stopWithin(this.#context.assignment.stopTimeout);
    });
  }

  async startCommand({ command }: ExecSpec, output: CommandOutput): Promise<RunningCommand> {
    const { launchers, program } = this.#context;
    return runBeside(await launchers.createSupervisor(), program, command, output);
  }

  measure(): Promise<ResourceSample | null> | undefined {
    if (this.#launcher === null) return undefined;
    return Promise.resolve(this.#context.group?.measure?.() ?? null);
  }

  leftover(): Promise<void> | null {
    if (this.#stopPhase !== 'survived') return null;
    return new Promise((resolve) => {
      this.#onGone = resolve;
    });
  }

  onEmpty(): void {
    this.#onGone?.();
    const launcher = this.#launcher;
    this.#context.watchdog?.close();
    if (launcher !== null) this.#release(launcher);
    this.#finish();
  }

  onLost(reason: string): void {
    // Without a process namespace, the program may have outlived its supervisor.
    const { watchdog } = this.#context;
    if (watchdog === null) this.#finishWithoutLauncher(reason);
    else void watchdog.kill().then(() => this.#finishWithoutLauncher(reason));
  }

  #finishWithoutLauncher(reason: string): void {
    this.#onGone?.();
    if (!this.#wasKilled)
      this.#log(
        'warn',
        'the supervisor of a program was killed from outside, and the program with it',
        { reason },
      );
    this.#finish();
  }

  async #beginWithWatchdog(launcher: ProcessLauncher, watchdog: Watchdog): Promise<void> {
    const processKey = launcher.pid === undefined ? '' : readProcessKey(launcher.pid);
    const error =
      processKey === '' ? 'there is no supervisor' : await watchdog.start(['program', processKey]);
    if (error !== null) this.#finishWith(exclusiveUnsupported(error));
    if (!this.#isFinished) return this.#begin(launcher);

    watchdog.close();
    this.#release(launcher);
  }

  /** Returns the launcher to the pool, or closes it if a watchdog may be about to kill it. */
  #release(launcher: ProcessLauncher): void {
    if (this.#context.watchdog === null) this.#context.launchers.release(launcher);
    else launcher.close();
  }

  #begin(launcher: ProcessLauncher): void {
    if (this.#isFinished) {
      this.#release(launcher);
      return;
    }

    this.#launcher = launcher;
    launcher.run(this.#context.program, this);
    this.#context.onStarted?.();
  }

  /**
   * Sends the stop signal to each process once, and kills the processes after `graceMs`. A later
   * call can shorten the grace period, but cannot extend it.
   */
  #stopWithin(graceMs: number): void {
    if (this.#stopPhase === 'none') {
      this.#stopPhase = 'signalled';
      this.#launcher?.stop(signalNumber(this.#context.settings.stopSignal) ?? SIGTERM);
    }

    const killAt = this.#context.clock.nowMs() + graceMs;
    if (this.#wasKilled || killAt >= this.#killAt) return;

    this.#killAt = killAt;
    this.#timer?.cancel();
    // The launcher spares readers of pipes, such as `tee`, at first. They get the signal halfway.
    this.#timer = this.#context.clock.after(graceMs / 2, () => {
      this.#launcher?.signalRemaining();
      this.#timer = this.#context.clock.after(graceMs / 2, () => this.#killAll());
    });
  }

  #killAll(): void {
    this.#stopPhase = 'killed';
    this.#launcher?.kill();
    this.#timer = this.#context.clock.after(KILL_WAIT_MS, () => {
      this.#log('error', 'a process survived SIGKILL: its attempt counts as ended');
      this.#stopPhase = 'survived';
      this.#launcher?.close();
      this.#finish();
    });
  }

  #log(level: LogLevel, message: string, fields: object = {}): void {
    const { taskId, epoch } = this.#context.assignment;
    this.#context.logger.log(level, message, { taskId, epoch, ...fields });
  }

  /** Ends the attempt with the outcome that follows from the events so far. */
  #finish(): void {
    if (this.#isFinished) return;
    this.#finishWith(this.#outcome());
  }

  #outcome(): ExecutionOutcome {
    const { assignment, output } = this.#context;
    // Without an exit status the program was killed, or was stopped before it began.
    const wasStoppedBeforeStart = this.#launcher === null && this.#stopReason !== null;
    const exit = this.#exit ?? { code: null, signal: wasStoppedBeforeStart ? null : SIGKILL };
    const fields = { ...describeExit(exit), ...output.result() };

    const exitedUndisturbed = exit.code !== null && !this.#wasInterrupted && !this.#wasKilled;
    const ranToEnd = mayRunToEnd(this.#stopReason) && exitedUndisturbed;
    if (this.#stopReason !== null && !ranToEnd) {
      const outcome = stoppedOutcome(this.#stopReason, assignment.timeout, fields);
      return wasStoppedBeforeStart ? asUnstarted(outcome) : outcome;
    }

    if (this.#startError !== null)
      return { ...createOutcome('failed', this.#startError), rejected: true };
    if (this.#eviction !== null && exit.code !== 0)
      return codedFailure('outOfDisk', this.#eviction, fields);

    return toExitOutcome(this.#context, exit, fields);
  }

  #finishWith(outcome: ExecutionOutcome): void {
    if (this.#isFinished) return;
    this.#isFinished = true;
    this.#launcher = null;
    this.#timer?.cancel();
    this.#context.group?.remove();

    const { collect } = this.#context;
    // An evicted program has filled the disk, which a copy of its files would make worse.
    const wasEvicted = this.#eviction !== null && outcome.state !== 'succeeded';
    const hasFiles = this.#exit !== null && !wasEvicted && mayHaveFiles(outcome);
    if (collect === null || !hasFiles) this.#resolve(outcome);
    else void collect(outcome).then((collected) => this.#resolve(collected));
  }

  #resolve(outcome: ExecutionOutcome): void {
    this.#context.onFinished();
    this.#done.resolve(outcome);
  }
}
