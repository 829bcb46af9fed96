import { closeSync, fchmodSync, openSync } from 'node:fs';
import { userInfo } from 'node:os';
import { isAbsolute, join } from 'node:path';
import { PROGRAM_OPTIONS, type ProgramOptions } from '../../../model/model.js';
import { FIRST_UNPRIVILEGED_PORT } from '../../../model/service.js';
import type { ExecSpec } from '../../../protocol/schemas/exec.js';
import type { Assignment } from '../../../protocol/schemas/workers.js';
import type { Clock, Timer } from '../../../shared/clock.js';
import type { Logger, LogLevel } from '../../../shared/logger.js';
import {
  type AttemptResources,
  FILES_VARIABLE,
  NO_ATTEMPT_RESOURCES,
  type Sandbox,
  toEnvironment,
} from '../../resources/attempt-resources.js';
import { oomScoreAdjFor, type ResourceSample } from '../../resources/cgroups.js';
import { GPU_VARIABLES, toGpuVariables } from '../../resources/gpus.js';
import { getInitialFileLimit, readProcessKey } from '../../resources/processes.js';
import { resolveRun } from '../../resources/resolve-run.js';
import type { CommandOutput, RunningCommand } from '../command.js';
import { errorToOutcome } from '../errors.js';
import {
  asUnstarted,
  codedFailure,
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  failure,
  finishedAttempt,
  mayRunToEnd,
  type RunningAttempt,
  type StopReason,
  safeString,
  stoppedOutcome,
  TEMPORARY_VARIABLE,
} from '../executor.js';
import type { AttemptOutput } from '../output.js';
import { isResultPurged, RESULTS_FILE, toWorkflowVariables, writeResults } from '../results.js';
import { signalName, signalNumber } from '../signals.js';
import { toTraceVariables } from '../trace-variables.js';
import { readValueFile, succeedWith } from '../value-file.js';
import { exclusiveUnsupported, LEASE_VARIABLE, Watchdog } from '../watchdog.js';
import { runBeside } from './command.js';
import type { ExecUser } from './exec-user.js';
import type {
  Isolation,
  ProcessLauncher,
  Program,
  ProgramEvents,
  ProgramExit,
  StartFailure,
} from './launcher.js';
import { LauncherPool, type Launchers } from './launchers.js';
import type { AttemptCgroup, CgroupLimits } from './limits.js';
import { findPrograms } from './preflight.js';
import { ScratchDirectories } from './scratch.js';
import { ScratchWatch } from './scratch-watch.js';
import { explainStartError, type StartError } from './start-error.js';

/** The only variables that programs inherit, so that the worker's secrets do not leak. */
export const INHERITED_VARIABLES = [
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
  ...GPU_VARIABLES,
] as const;

/** How long to wait for a process to exit after SIGKILL. A process can be stuck in the kernel. */
const KILL_WAIT_MS = 5000;

export interface ExecOptions {
  readonly nodeId: string;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The source of the inherited variables. Default: the worker's environment. */
  readonly environment?: { readonly [name: string]: string | undefined };
  /** Default: the best mode that works here. */
  readonly isolation?: Isolation | null;
  /** Whether this node offers GPUs. If it does, a program sees only the GPUs that its task has. */
  readonly hasGpus?: () => boolean;
  /** Enforces resource limits. Without this, programs can use more than they have asked for. */
  readonly limits?: Pick<CgroupLimits, 'create'> | null;
  /** Default: the worker's own user. */
  readonly user?: ExecUser | null;
}

export interface ExecExecutor extends Executor {
  /** The isolation mode in use. Rejects if the requested mode is unavailable. */
  readonly isolation: Promise<Isolation>;
  /** Kills all running programs. */
  close(): void;
}

/** Runs programs without a shell. An attempt finishes when its last process has exited. */
export function createExecExecutor(options: ExecOptions): ExecExecutor {
  const running = new Set<ExecAttempt>();
  const launchers = new LauncherPool({
    isolation: options.isolation ?? null,
    maxOpenFiles: getInitialFileLimit(),
    clock: options.clock,
    logger: options.logger,
  });
  const { user = null } = options;
  const scratches = new ScratchDirectories(options.nodeId, user, options.logger);
  const watch = new ScratchWatch(options.clock);

  const base = ownLoginVariables();
  const environment = options.environment ?? process.env;
  for (const name of INHERITED_VARIABLES) {
    const value = environment[name];
    if (value !== undefined) base[name] = value;
  }

  return {
    isolation: launchers.isolation,
    start(
      assignment: Assignment,
      { output, readResults, onStarted }: ExecutorHooks,
      allocated: AttemptResources = NO_ATTEMPT_RESOURCES,
    ): RunningAttempt {
      const { run, config } = assignment;
      if (run.type !== 'exec')
        return finishedAttempt(failure(`exec executor: cannot run a task of type ${run.type}`));

      const cannotStart = (reason: string): RunningAttempt =>
        finishedAttempt(failure(`cannot start ${run.argv[0]}: ${reason}`));
      const settings = { ...PROGRAM_OPTIONS, ...run };
      const { lease, sandbox } = allocated;
      const watchdog = lease === undefined ? null : new Watchdog(assignment, lease, options.clock);

      const variables = {
        ...(allocated === NO_ATTEMPT_RESOURCES ? null : toEnvironment(allocated, base, config)),
        ...toTraceVariables(assignment),
        QUORATE_TASK_ID: assignment.taskId,
        QUORATE_EPOCH: String(assignment.epoch),
        QUORATE_ATTEMPT: String(assignment.attempt),
        QUORATE_NODE_ID: options.nodeId,
        ...(assignment.isTemporary && { [TEMPORARY_VARIABLE]: '1' }),
        ...(watchdog && { [LEASE_VARIABLE]: watchdog.marker }),
      };
      if (
        [...run.argv, ...Object.entries({ ...run.env, ...variables }).flat(), run.cwd ?? ''].some(
          (text) => text.includes('\0'),
        )
      )
        return cannotStart('its arguments, environment and directory must not contain NUL');

      const cwd = chooseDirectory(run.cwd, user, sandbox);
      const { resources = { cpuMillis: 0, memoryMiB: 0 } } = assignment;
      let group: AttemptCgroup | null;
      let scratch: string;
      let resultsFile: number | undefined;
      let resolved = run;
      try {
        const key = allocated.isCheck ? -assignment.epoch : assignment.epoch;
        group = options.limits?.create(key, resources) ?? null;
      } catch (error) {
        return cannotStart(`its control group cannot be created (${(error as Error).message})`);
      }

      try {
        scratch = scratches.create((path) => {
          if (readResults !== undefined)
            resultsFile = openSync(join(path, RESULTS_FILE), 'wx', 0o444);
          if (config === undefined && assignment.secretValues === undefined) return;
          const directory = join(path, 'files');
          const { run: filled, files } = resolveRun(run, assignment, allocated, directory);
          scratches.writeFiles(directory, files);
          resolved = filled;
          if (files.length > 0) Object.assign(variables, { [FILES_VARIABLE]: directory });
        });
      } catch (error) {
        if (resultsFile !== undefined) closeSync(resultsFile);
        group?.remove();
        return cannotStart(
          `its scratch directory cannot be created (${(error as Error).message}); check the worker's TMPDIR`,
        );
      }

      const login =
        user === null ? null : { ...loginVariables(user.name), HOME: user.home ?? scratch };
      const program = {
        argv: resolved.argv,
        environment: {
          HOME: scratch,
          ...base,
          ...login,
          TMPDIR: scratch,
          ...(options.hasGpus?.() === true ? toGpuVariables([], base) : null),
          ...resolved.env,
          ...variables,
          ...toWorkflowVariables(assignment, scratch),
        },
        cwd: user === null ? cwd : cwd || scratch,
        scratch,
        user,
        oomScoreAdj: oomScoreAdjFor(resources.memoryMiB),
        mergeOutput: settings.mergeOutput,
        stopScope: settings.stopScope,
        groups: group?.directories ?? [],
        bindsLowPorts: allocated.instance?.ports.some(({ port }) => port < FIRST_UNPRIVILEGED_PORT),
        readOnlyPaths: allocated.volumes?.flatMap(({ path, readOnly }) => (readOnly ? path : [])),
      } satisfies Program;

      const prepared =
        readResults &&
        prepareResults(assignment, { readResults, output }, resultsFile as number).then(
          (results) => void Object.assign(program.environment, results),
        );

      const attempt: ExecAttempt = new ExecAttempt({
        assignment,
        program,
        settings,
        output,
        onStarted,
        group,
        watchdog,
        prepared,
        clock: options.clock,
        logger: options.logger,
        launchers: sandbox === undefined ? launchers : launchers.within(sandbox, scratch),
        onFinished: () => {
          running.delete(attempt);
          watch.delete(scratch, scratches.remove(scratch));
        },
      });

      running.add(attempt);
      watch.add(scratch, (reason) => attempt.evict(reason));
      return attempt;
    },
    preflight(assignment, hooks, resources) {
      return findPrograms(assignment, (shell) => this.start(shell, hooks, resources));
    },
    close() {
      for (const attempt of running) attempt.kill();
      launchers.close();
    },
  };
}

/**
 * Chooses a program's working directory. A program that runs as another user, or in a sandbox, does
 * not start in the worker's directory, so a relative path must be made absolute.
 */
function chooseDirectory(
  cwd: string | null,
  user: ExecUser | null,
  sandbox: Sandbox | undefined,
): string | null {
  if (user === null && sandbox === undefined) return cwd;
  if (!cwd) return user === null ? process.cwd() : null;
  return isAbsolute(cwd) ? cwd : `${process.cwd()}/${cwd}`;
}

const prepareResults: typeof writeResults = async (assignment, hooks, descriptor) => {
  try {
    fchmodSync(descriptor, 0o444);
    return await writeResults(assignment, hooks, descriptor);
  } catch (error) {
    if (isResultPurged(error)) throw error;
    throw new Error(`the results of its dependencies cannot be fetched: ${safeString(error)}`);
  } finally {
    closeSync(descriptor);
  }
};

const loginVariables = (name: string): Record<string, string> => ({
  USER: name,
  LOGNAME: name,
  SHELL: '/bin/sh',
});

/** Defaults for a worker started without these variables, as under systemd. */
function ownLoginVariables(): Record<string, string> {
  try {
    const { username, homedir } = userInfo();
    return { ...loginVariables(username), HOME: homedir };
  } catch {
    // The worker's user id has no entry in the system's list of accounts.
    return loginVariables(String(process.getuid?.()));
  }
}

/** What an attempt gets from its executor. */
interface AttemptContext {
  readonly assignment: Assignment;
  readonly program: Program;
  readonly settings: ProgramOptions;
  readonly output: AttemptOutput;
  readonly onStarted: ExecutorHooks['onStarted'];
  readonly group: AttemptCgroup | null;
  readonly watchdog: Watchdog | null;
  /** The program does not start until this promise has resolved. */
  readonly prepared: Promise<void> | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly launchers: Launchers;
  readonly onFinished: () => void;
}

class ExecAttempt implements RunningAttempt, ProgramEvents {
  readonly done: Promise<ExecutionOutcome>;
  readonly #context: AttemptContext;
  #resolve!: (outcome: ExecutionOutcome) => void;
  /** null before the start and after the end. */
  #launcher: ProcessLauncher | null = null;
  #startError: StartError | null = null;
  #exit: ProgramExit | null = null;
  #finished = false;
  #stopReason: StopReason | null = null;
  #signalled = false;
  /**
   * Whether the stop signal has reached the program. If it has, even exit code 0 may mean that the
   * work is unfinished.
   */
  #interrupted = false;
  #killed = false;
  /** The reason for killing the program if its scratch directory grew too large, or else null. */
  #eviction: string | null = null;
  /** One of the attempt's processes has survived SIGKILL. */
  #survived = false;
  #onGone: (() => void) | null = null;
  #killAt = Number.POSITIVE_INFINITY;
  #timer: Timer | null = null;

  constructor(context: AttemptContext) {
    this.#context = context;
    const { program, prepared, launchers, watchdog } = context;
    this.done = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    (prepared?.then(() => launchers.acquire()) ?? launchers.acquire()).then(
      (launcher) => (watchdog === null ? this.#begin(launcher) : this.#guard(launcher, watchdog)),
      (error: Error) =>
        this.#end(
          isResultPurged(error)
            ? errorToOutcome(error)
            : failure(`cannot start ${program.argv[0]}: ${error.message}`),
        ),
    );
  }

  stop(reason: StopReason, graceMs: number): void {
    if (this.#finished) return;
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
    this.#interrupted = true;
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
    if (!this.#survived) return null;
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
    if (watchdog === null) this.#endWithoutLauncher(reason);
    else void watchdog.kill().then(() => this.#endWithoutLauncher(reason));
  }

  #endWithoutLauncher(reason: string): void {
    this.#onGone?.();
    if (!this.#killed)
      this.#log(
        'warn',
        'the supervisor of a program was killed from outside, and the program with it',
        { reason },
      );
    this.#finish();
  }

  async #guard(launcher: ProcessLauncher, watchdog: Watchdog): Promise<void> {
    const processKey = launcher.pid === undefined ? '' : readProcessKey(launcher.pid);
    const error =
      processKey === '' ? 'there is no supervisor' : await watchdog.start(['program', processKey]);
    if (error !== null) this.#end(exclusiveUnsupported(error));
    if (this.#finished) watchdog.close();
    this.#begin(launcher);
  }

  /** Returns the launcher to the pool, or closes it if a watchdog may be about to kill it. */
  #release(launcher: ProcessLauncher): void {
    if (this.#context.watchdog === null) this.#context.launchers.release(launcher);
    else launcher.close();
  }

  #begin(launcher: ProcessLauncher): void {
    if (this.#finished) {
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
    if (!this.#signalled) {
      this.#signalled = true;
      this.#launcher?.stop(signalNumber(this.#context.settings.stopSignal) ?? 15);
    }

    const killAt = this.#context.clock.nowMs() + graceMs;
    if (this.#killed || killAt >= this.#killAt) return;

    this.#killAt = killAt;
    this.#timer?.cancel();
    this.#timer = this.#context.clock.after(graceMs / 2, () => {
      this.#launcher?.signalRemaining();
      this.#timer = this.#context.clock.after(graceMs / 2, () => this.#killAll());
    });
  }

  #killAll(): void {
    this.#killed = true;
    this.#launcher?.kill();
    this.#timer = this.#context.clock.after(KILL_WAIT_MS, () => {
      this.#log('error', 'a process survived SIGKILL: its attempt counts as ended');
      this.#survived = true;
      this.#launcher?.close();
      this.#finish();
    });
  }

  #log(level: LogLevel, message: string, fields: object = {}): void {
    const { taskId, epoch } = this.#context.assignment;
    this.#context.logger.log(level, message, { taskId, epoch, ...fields });
  }

  #finish(): void {
    if (this.#finished) return;
    this.#end(this.#outcome());
  }

  #outcome(): ExecutionOutcome {
    const { assignment, program, group, output } = this.#context;
    // Without an exit status the program was killed, or was stopped before it began.
    const { code, signal } = this.#exit ?? {
      code: null,
      signal: this.#launcher === null && this.#stopReason !== null ? null : 9,
    };
    const name = signal === null ? null : signalName(signal);
    const fields = {
      // Real-time signals have no names, so report them as a shell does: 128 plus their number.
      exitCode: signal !== null && name === null ? 128 + signal : code,
      signal: name,
      ...output.result(),
    };

    const ranToEnd =
      mayRunToEnd(this.#stopReason) && code !== null && !this.#interrupted && !this.#killed;
    if (this.#stopReason !== null && !ranToEnd) {
      const outcome = stoppedOutcome(this.#stopReason, assignment.timeout, fields);
      return this.#launcher === null ? asUnstarted(outcome) : outcome;
    }
    if (this.#startError !== null)
      return { ...createOutcome('failed', this.#startError), rejected: true };
    if (this.#eviction !== null && code !== 0)
      return codedFailure('outOfDisk', this.#eviction, fields);

    const cause =
      signal === null ? `exited with code ${code}` : `killed by ${name ?? `signal ${signal}`}`;
    // Check this before the exit code, because a shell pipeline exits with 0 if only its first
    // command was killed.
    const exhausted = group?.outOfMemory(signal === 9 || code === 137) ?? null;
    if (exhausted === 'task')
      return codedFailure(
        'outOfMemory',
        `it took more than the ${assignment.resources?.memoryMiB} MiB of memory that it asked for (${cause})`,
        fields,
      );
    if (exhausted === 'node')
      return codedFailure(
        'outOfMemory',
        `the node ran out of memory for tasks, and the kernel killed a process of this one (${cause})`,
        fields,
      );

    if (code !== 0) return createOutcome('failed', { ...fields, error: cause });
    if (assignment.instance !== undefined) return createOutcome('succeeded', fields);
    if (exhausted === 'possibly')
      return codedFailure(
        'outOfMemory',
        `the node ran out of memory, and the kernel killed a process that may have been one of this task (${cause}): a worker needs control groups to tell`,
        fields,
      );
    return succeedWith(readValueFile(program.scratch, program.user?.uid), fields);
  }

  #end(outcome: ExecutionOutcome): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#launcher = null;
    this.#timer?.cancel();
    this.#context.group?.remove();
    this.#context.onFinished();
    this.#resolve(outcome);
  }
}
