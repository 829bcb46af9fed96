/**
 * Runs tasks that are programs, without a shell. Each attempt gets:
 *
 * - a control group, which limits its memory and processor time (limits.ts)
 * - a temporary directory, called its scratch directory, with its files (scratch.ts)
 * - its arguments and environment (program.ts)
 * - a watchdog, if the task is exclusive (../watchdog.ts)
 *
 * attempt.ts then runs the program, until the last process that the program has started is gone.
 */
import { closeSync, fchmodSync, mkdirSync, openSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import type { ExecRun } from '../../../model/task.ts';
import { PROGRAM_OPTIONS } from '../../../model/task.ts';
import { hasSentFolder, hasSentStdin, STDIN_ENTRY } from '../../../model/tasks/archive.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { Clock } from '../../../shared/clock.ts';
import { unpackFolder } from '../../../shared/folder-archive.ts';
import type { Logger } from '../../../shared/logger.ts';
import {
  type AttemptResources,
  NO_ATTEMPT_RESOURCES,
  type Sandbox,
} from '../../resources/attempt-resources.ts';
import { getInitialFileLimit } from '../../resources/processes.ts';
import { POSITIONS_VARIABLE, resolveRun } from '../../resources/resolve-run.ts';
import {
  type Executor,
  type ExecutorHooks,
  failure,
  finishedAttempt,
  type RunningAttempt,
  safeString,
} from '../executor.ts';
import { isResultPurged, RESULTS_FILE, writeResults } from '../results.ts';
import { Watchdog } from '../watchdog.ts';
import { MISSING_STDIN, WORK_DIRECTORY } from '../work-directory.ts';
import { type AttemptPlan, ExecAttempt } from './attempt.ts';
import { collectFromProgram } from './collect.ts';
import type { ExecUser } from './exec-user.ts';
import type { Isolation, Program } from './launcher.ts';
import { LauncherPool } from './launchers.ts';
import type { AttemptCgroup, CgroupLimits } from './limits.ts';
import { findPrograms } from './preflight.ts';
import {
  buildAttemptVariables,
  buildProgram,
  chooseDirectory,
  containsNul,
  readInheritedVariables,
  type Variables,
  type Workspace,
} from './program.ts';
import { ScratchDirectories } from './scratch.ts';
import { ScratchWatch } from './scratch-watch.ts';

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

const NO_LIMITS = { cpuMillis: 0, memoryMiB: 0 };

export class ExecExecutor implements Executor {
  /** The isolation mode in use. Rejects if the requested mode is unavailable. */
  readonly isolation: Promise<Isolation>;
  readonly #options: ExecOptions;
  readonly #user: ExecUser | null;
  readonly #launchers: LauncherPool;
  readonly #scratches: ScratchDirectories;
  readonly #scratchWatch: ScratchWatch;
  readonly #inherited: Variables;
  readonly #running = new Set<ExecAttempt>();

  constructor(options: ExecOptions) {
    const { isolation = null, user = null, clock, logger } = options;
    this.#options = options;
    this.#user = user;

    const maxOpenFiles = getInitialFileLimit();
    this.#launchers = new LauncherPool({ isolation, maxOpenFiles, clock, logger });
    this.isolation = this.#launchers.isolation;
    this.#scratches = new ScratchDirectories(options.nodeId, user, logger);
    this.#scratchWatch = new ScratchWatch(clock);
    this.#inherited = readInheritedVariables(options.environment ?? process.env);
  }

  readonly start: Executor['start'] = (assignment, hooks, allocated = NO_ATTEMPT_RESOURCES) => {
    const { run } = assignment;
    if (run.type !== 'exec')
      return finishedAttempt(failure(`exec executor: cannot run a task of type ${run.type}`));
    const cannotStart = (reason: string): RunningAttempt =>
      finishedAttempt(failure(`cannot start ${run.argv[0]}: ${reason}`));

    const { nodeId, clock } = this.#options;
    const { lease, sandbox } = allocated;
    const watchdog = lease === undefined ? null : new Watchdog(assignment, lease, clock);
    const variables = buildAttemptVariables(
      assignment,
      allocated,
      this.#inherited,
      nodeId,
      watchdog,
    );
    if (containsNul(run, variables))
      return cannotStart('its arguments, environment and directory must not contain NUL');

    let group: AttemptCgroup | null;
    try {
      group = this.#createControlGroup(assignment, allocated);
    } catch (error) {
      return cannotStart(`its control group cannot be created (${(error as Error).message})`);
    }

    let workspace: Workspace;
    try {
      workspace = this.#createWorkspace(assignment, run, hooks, allocated);
    } catch (error) {
      group?.remove();
      return cannotStart(
        `its scratch directory cannot be created (${(error as Error).message}); check the worker's TMPDIR`,
      );
    }

    const { work } = workspace;
    const cwd = work
      ? join(work.path, run.cwd ?? '')
      : chooseDirectory(run.cwd, this.#user, sandbox);
    const settings = { ...PROGRAM_OPTIONS, ...run };
    const program = buildProgram(assignment, allocated, {
      workspace,
      settings,
      cwd,
      group,
      user: this.#user,
      hasGpus: this.#options.hasGpus?.() === true,
      inherited: this.#inherited,
      variables,
    });
    const results = addResults(assignment, hooks, workspace, program);
    const filled = work || hooks.readSent ? this.#fill(workspace, hooks) : null;
    const prepared = filled === null ? results : Promise.all([results, filled]);
    return this.#launch(
      { assignment, program, settings, group, watchdog, prepared, work, filled },
      hooks,
      sandbox,
    );
  };

  readonly preflight: Executor['start'] = (assignment, hooks, resources) =>
    findPrograms(assignment, (shell) => this.start(shell, hooks, resources));

  /** Kills all running programs. */
  readonly close = (): void => {
    for (const attempt of this.#running) attempt.kill();
    this.#launchers.close();
    this.#scratches.close();
  };

  #createControlGroup(
    { epoch, resources }: Assignment,
    { isCheck }: AttemptResources,
  ): AttemptCgroup | null {
    // The number only goes into the group's name. A health check has the epoch (the attempt's id)
    // of its instance, so a minus sign tells their groups apart.
    return this.#options.limits?.create(isCheck ? -epoch : epoch, resources ?? NO_LIMITS) ?? null;
  }

  /** Throws the errors of the file system. */
  #createWorkspace(
    assignment: Assignment,
    givenRun: ExecRun,
    { readResults, readSent }: ExecutorHooks,
    allocated: AttemptResources,
  ): Workspace {
    // The run can refer to secrets and to a service's files, which `resolveRun` fills in.
    const mayHaveReferences =
      assignment.config !== undefined || assignment.secretValues !== undefined;
    const isInstance = allocated.instance !== undefined;
    const needsWork = hasSentFolder(givenRun) || givenRun.collect !== undefined;
    let run = givenRun;
    let filesDirectory: string | null = null;
    let resultsFile: number | undefined;

    try {
      // The callback runs at once, before the directory is handed to the program's user.
      const scratch = this.#scratches.create(
        (path) => {
          if (readResults !== undefined)
            resultsFile = openSync(join(path, RESULTS_FILE), 'wx', 0o444);
          if (!mayHaveReferences && !isInstance) return;

          const directory = join(path, 'files');
          const resolved = resolveRun(givenRun, assignment, allocated, directory);
          this.#scratches.writeFiles(directory, resolved.files);
          run = resolved.run;
          if (isInstance && resolved.positions !== null)
            run = { ...run, env: { ...run.env, [POSITIONS_VARIABLE]: resolved.positions } };
          if (resolved.files.length > 0) filesDirectory = directory;
        },
        { isFilledLater: needsWork || readSent !== undefined },
      );
      const work = needsWork ? { path: join(scratch, WORK_DIRECTORY), sent: new Map() } : null;
      return { scratch, work, run, filesDirectory, resultsFile };
    } catch (error) {
      if (resultsFile !== undefined) closeSync(resultsFile);
      throw error;
    }
  }

  /** Creates the working directory and the file for stdin, from what was sent. */
  async #fill({ scratch, work, run }: Workspace, { readSent }: ExecutorHooks): Promise<void> {
    const path = join(scratch, WORK_DIRECTORY);
    try {
      mkdirSync(path);
      this.#scratches.handOver(path);
      const options = { owner: this.#user, keepsTimes: true };
      const sent = await unpackFolder(readSent?.() ?? [], path, options);
      if (work !== null) work.sent = sent;

      if (!hasSentStdin(run)) return;
      if (!sent.has(STDIN_ENTRY)) throw new Error(MISSING_STDIN);
      renameSync(join(path, STDIN_ENTRY), join(scratch, STDIN_ENTRY));
    } finally {
      this.#scratches.handOver(scratch);
    }
  }

  #launch(plan: AttemptPlan, hooks: ExecutorHooks, sandbox: Sandbox | undefined): ExecAttempt {
    const { output, onStarted } = hooks;
    const { clock, logger } = this.#options;
    const { scratch } = plan.program;
    const attempt: ExecAttempt = new ExecAttempt({
      ...plan,
      output,
      onStarted,
      clock,
      logger,
      launchers: sandbox === undefined ? this.#launchers : this.#launchers.within(sandbox, scratch),
      collect:
        plan.settings.collect.length === 0
          ? null
          : (outcome) => collectFromProgram(outcome, plan, hooks),
      onFinished: () => {
        this.#running.delete(attempt);
        const remove = (): Promise<void> => this.#scratches.remove(scratch);
        // An attempt that is stopped early may still be unpacking.
        const removed = plan.filled?.then(remove, remove) ?? remove();
        this.#scratchWatch.delete(scratch, removed);
      },
    });

    this.#running.add(attempt);
    this.#scratchWatch.add(scratch, (reason) => attempt.evict(reason));
    return attempt;
  }
}

/**
 * Fetches the results of the task's dependencies, if any, into the program's file and variables.
 */
function addResults(
  assignment: Assignment,
  { readResults, output }: ExecutorHooks,
  { resultsFile }: Workspace,
  program: Program,
): Promise<void> | undefined {
  if (resultsFile === undefined) return undefined;
  return writeResultsAndClose(assignment, { readResults, output }, resultsFile).then(
    (variables) => {
      Object.assign(program.environment, variables);
    },
  );
}

const writeResultsAndClose: typeof writeResults = async (assignment, hooks, descriptor) => {
  try {
    // The worker's umask may have narrowed the mode with which the file was created.
    fchmodSync(descriptor, 0o444);
    return await writeResults(assignment, hooks, descriptor);
  } catch (error) {
    if (isResultPurged(error)) throw error;
    throw new Error(`the results of its dependencies cannot be fetched: ${safeString(error)}`);
  } finally {
    closeSync(descriptor);
  }
};
