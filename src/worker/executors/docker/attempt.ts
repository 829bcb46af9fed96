/**
 * Runs one attempt in a container. If nothing goes wrong, the steps are:
 *
 * 1. Create the container, and copy files into it (container-setup.ts).
 * 2. Attach to its output (logs/output.ts), and start it.
 * 3. Wait for its exit, and for the rest of its output.
 * 4. Decide the outcome (exit-outcome.ts). The executor removes the container later.
 *
 * The engine (Docker or Podman) can fall silent at any step, which means that it stops responding.
 * The container may keep running meanwhile, which Docker calls live restore. When the engine is
 * back, the attempt asks for the container's state and continues from there. A restarted worker
 * adopts a container in the same way. One attempt never starts its program twice.
 *
 * `stop` sends the stop signal, and SIGKILL after the grace period. If even that has no effect, the
 * attempt ends anyway, and `leftover` keeps trying to kill the container.
 *
 * An exclusive attempt also has a *watchdog*, a process that kills the container when the attempt's
 * lease ends. A *preflight* only creates a container, to check that a new version could run here.
 */
import type { ContainerRun } from '../../../model/task.ts';
import { hasSentStdin } from '../../../model/tasks/archive.ts';
import type { ExecSpec } from '../../../protocol/schemas/exec.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { pause, type Timer, waitAtMost } from '../../../shared/clock.ts';
import type { ResourceSample } from '../../resources/cgroups.ts';
import type { CommandOutput, RunningCommand } from '../command.ts';
import {
  asUnstarted,
  CheckNotRunError,
  type CommandRunner,
  createOutcome,
  type ExecutionOutcome,
  type ExecutorHooks,
  mayRunToEnd,
  type RunningAttempt,
  type StopReason,
  stoppedOutcome,
} from '../executor.ts';
import { exclusiveUnsupported } from '../watchdog.ts';
import type { ContainerState } from './api-types.ts';
import { collectFromContainer } from './collect.ts';
import { startContainerCommand } from './command.ts';
import { ContainerMeter } from './container-meter.ts';
import { ContainerSetup } from './container-setup.ts';
import type { AttemptContext } from './context.ts';
import { DockerApiError, DockerUnavailableError, engineSays } from './engine/errors.ts';
import { toErrorOutcome } from './exits/error-outcome.ts';
import { SIGKILL_EXIT_CODE, toExitOutcome } from './exits/exit-outcome.ts';
import { countMachineOomKills } from './exits/oom-kills.ts';
import { withMark } from './exits/stop-marks.ts';
import {
  findHealthCheck,
  listExposedPorts,
  listReportedVolumes,
  pinImage,
} from './images/image.ts';
import type { ImageRequest } from './images/origin.ts';
import { ContainerOutput } from './logs/output.ts';
import { checkCreated } from './preflight.ts';
import { RestartWatch } from './restart-watch.ts';
import { openResultsFile } from './results-archive.ts';
import { attachStdin } from './sent-files.ts';

/** How long a new task waits for an unavailable engine before it is released. */
const ENGINE_WAIT_MS = 2000;
/** How long to wait for a container to exit after SIGKILL. */
const KILL_WAIT_MS = 10_000;
/**
 * After a container has exited, the worker gives up on its output if none arrives for this long.
 */
const OUTPUT_WAIT_MS = 10_000;
/** How often an attempt whose container has exited looks whether the engine has fallen silent. */
const SILENCE_POLL_MS = 500;
/** For this long after Docker has said that it has no live restore, new jobs do not ask again. */
const LIVE_RESTORE_MAX_AGE_MS = 5000;
/**
 * If a job is stopped for one of these reasons after its container has exited, the job may already
 * have succeeded. So the attempt keeps waiting for the engine to report the outcome.
 */
const OUTCOME_COMES_FIRST: readonly StopReason[] = ['timeout', 'deadline', 'preempted'];

/** The constructor starts the attempt, and `done` resolves with its outcome. */
export class ContainerAttempt implements RunningAttempt {
  readonly #done = Promise.withResolvers<ExecutionOutcome>();
  readonly done = this.#done.promise;
  readonly #assignment: Assignment;
  readonly #run: ContainerRun;
  readonly #context: AttemptContext;
  readonly #hooks: ExecutorHooks;
  readonly #output: ContainerOutput;
  /** Notices a restart of Docker during which no call has failed. */
  readonly #restartWatch: RestartWatch;
  readonly #setup: ContainerSetup;
  /** Aborts an image pull, or the wait for another container that writes to the same mounts. */
  readonly #preparing = new AbortController();
  /** Aborted when the attempt has finished, or has been detached. */
  readonly #watching = new AbortController();
  /** How many out-of-memory kills this machine is known to have had before the container ran. */
  readonly #earlierOomKills: number;
  /** The id of the container, or null while there is none. */
  #id: string | null;
  #meter: ContainerMeter | null = null;
  #hasStartedWatchdog = false;

  // How far the attempt has come. These are separate facts: an adopted container may have exited
  // without a reported start, and an attempt may finish while its container is still running.

  /** The container was adopted, or the engine has been asked to start it. */
  #mayHaveRun: boolean;
  #hasReportedStart = false;
  #hasExited = false;
  /** The attempt has its outcome, or has been detached. */
  #isFinished = false;

  // Outages of the engine.

  /** The container exited while the worker was not watching, so others may have stopped it. */
  #exitedUnobserved = false;
  /** The engine itself has told this attempt that the container has exited. */
  #hasWatchedExit = false;
  /** Whether Docker had live restore when this worker last saw the job's container run. */
  #hadLiveRestore = Promise.resolve(false);
  /** Whether the job's progress says that its outcome has to wait for the engine. */
  #showsSilence = false;

  // Stopping.

  #stopReason: StopReason | null = null;
  /**
   * The reason for a stop that was requested after the container had exited. If the engine is
   * silent, such a stop ends the attempt without waiting for the container's own outcome.
   */
  #lateStopReason: StopReason | null = null;
  /** The id of the container if it seems to have survived SIGKILL, and otherwise null. */
  #survivorId: string | null = null;
  /**
   * Whether the program ignores its stop signal. This is checked once, before a shutdown sends the
   * signal. If the program reacts to the signal, even exit code 0 may mean that it was interrupted.
   */
  #ignoresStop: Promise<boolean> | null = null;
  /** When SIGKILL is due. A further `stop` can only bring this time forward. */
  #killAt = Number.POSITIVE_INFINITY;
  #killTimer: Timer | null = null;

  /**
   * `existingId` is the container that an earlier worker process created for this attempt, or null.
   */
  constructor(
    assignment: Assignment,
    run: ContainerRun,
    existingId: string | null,
    hooks: ExecutorHooks,
    context: AttemptContext,
  ) {
    this.#assignment = assignment;
    this.#run = pinImage(run, (assignment.instance ?? assignment).imageDigest);
    this.#id = existingId;
    this.#mayHaveRun = existingId !== null;
    this.#earlierOomKills = existingId === null ? countMachineOomKills() : 0;
    this.#hooks = hooks;
    this.#context = context;
    this.#setup = new ContainerSetup(assignment, this.#run, hooks, context, this.#preparing.signal);
    this.#output = new ContainerOutput(context.docker, hooks.output, context.clock);
    this.#restartWatch = new RestartWatch(context.docker);

    void this.#runToEnd().then(async (outcome) => {
      // If the engine has returned an error, the container may still be running.
      if (this.#hasExited) context.watchdog?.close();
      else await context.watchdog?.kill();
      this.#finish(outcome);
    });
  }

  get isAdoptable(): boolean {
    return this.#context.isAdoptable;
  }

  get #isInstance(): boolean {
    return this.#assignment.instance !== undefined;
  }

  get #imageRequest(): ImageRequest {
    return { run: this.#run, registryLogin: this.#assignment.registryLogin };
  }

  /** Stops watching, and leaves the container running for the next worker process to adopt. */
  detach(): void {
    this.#isFinished = true;
    this.#preparing.abort();
    this.#stopWatching();
  }

  #stopWatching(): void {
    this.#watching.abort();
    this.#killTimer?.cancel();
    this.#output.close();
    this.#restartWatch.close();
  }

  stop(reason: StopReason, graceMs: number): void {
    // A container that has ended by itself keeps its outcome.
    if (this.#hasExited) {
      if (!OUTCOME_COMES_FIRST.includes(reason)) this.#lateStopReason ??= reason;
      return;
    }
    if (this.#isFinished) return;

    this.#stopReason ??= reason;
    this.#preparing.abort();

    const killAt = this.#context.clock.nowMs() + graceMs;
    if (killAt >= this.#killAt) return;
    this.#killAt = killAt;
    void this.#requestStop();

    this.#killTimer?.cancel();
    this.#killTimer = this.#context.clock.after(graceMs, () => this.#kill(reason));
  }

  #kill(reason: StopReason): void {
    const { docker, clock } = this.#context;
    if (this.#id !== null) docker.containers.kill(this.#id).catch(() => {});

    // A silent engine kills nothing, and a worker that is shutting down has little time left.
    const isHopeless = reason === 'shutdown' && this.#context.isEngineSilent();
    this.#killTimer = clock.after(isHopeless ? 0 : KILL_WAIT_MS, () => this.#giveUpWaiting());
  }

  #giveUpWaiting(): void {
    const { taskId, epoch } = this.#assignment;
    const message = 'a container could not be killed, or its engine does not respond';
    this.#context.logger.log('error', message, { taskId, epoch });

    if (!this.#hasExited) this.#survivorId = this.#id;
    this.#output.markGap('the container did not end in time');
    this.#finish(this.#stoppedOutcome());
  }

  startCommand(spec: ExecSpec, output: CommandOutput): Promise<RunningCommand> {
    const { docker, clock } = this.#context;
    return startContainerCommand(docker, this.#id as string, spec, output, clock);
  }

  measure(): Promise<ResourceSample | null> | undefined {
    if (this.#id === null || !this.#hasReportedStart || this.#hasExited) return undefined;
    this.#meter ??= new ContainerMeter(this.#context.docker.containers, this.#id);
    return this.#meter.measure();
  }

  leftover(): Promise<void> | null {
    return this.#survivorId === null ? null : this.#killUntilGone(this.#survivorId);
  }

  async #killUntilGone(id: string): Promise<void> {
    const { docker, waitForEngine } = this.#context;
    for (;;) {
      try {
        docker.containers.kill(id).catch(() => {});
        return await docker.exits.wait(id);
      } catch (error) {
        if (!(error instanceof DockerUnavailableError)) return;
        await waitForEngine();
      }
    }
  }

  async #requestStop(): Promise<void> {
    if (this.#id === null) return;
    this.#ignoresStop ??= this.#checkAndMarkStop(this.#id);
    await this.#ignoresStop;

    const remainingSeconds = Math.max(
      0,
      Math.ceil((this.#killAt - this.#context.clock.nowMs()) / 1000),
    );
    this.#context.docker.containers.stop(this.#id, remainingSeconds).catch(() => {});
  }

  /**
   * Records in the name of a job's container that it is being stopped, for the next worker process
   * that may adopt it. Returns true if the program ignores the signal, so that its exit code
   * counts.
   */
  async #checkAndMarkStop(id: string): Promise<boolean> {
    const { docker, containerName, stopMark } = this.#context;
    // The program was already interrupted before this worker process adopted it.
    if (stopMark === 'interrupted') return false;

    const ignores =
      mayRunToEnd(this.#stopReason) && (await docker.containers.ignoresStop(id).catch(() => false));
    const name = withMark(containerName, ignores ? 'ignoring' : 'interrupted');
    if (!this.#isInstance) await docker.containers.rename(id, name).catch(() => {});
    return ignores;
  }

  #finish(outcome: ExecutionOutcome): void {
    if (this.#isFinished) return;
    this.#isFinished = true;
    this.#stopWatching();
    this.#done.resolve(this.#mayHaveRun ? outcome : asUnstarted(outcome));
  }

  /** Calls `#continue` again after each outage of the engine. Never rejects. */
  async #runToEnd(): Promise<ExecutionOutcome> {
    for (;;) {
      try {
        return await this.#continue();
      } catch (error) {
        if (this.#isFinished) return this.#stoppedOutcome();
        if (!(error instanceof DockerUnavailableError)) return this.#errorToOutcome(error as Error);

        const reconnected = this.#context.waitForEngine();
        if (this.#id !== null) {
          await this.#watchWithoutEngine(this.#id, reconnected);
          continue;
        }

        // There is no container yet, so the task can still go to another node.
        if (this.#stopReason !== null) return this.#stoppedOutcome();
        const isEngineBack = await waitAtMost(this.#context.clock, ENGINE_WAIT_MS, reconnected);
        if (!isEngineBack) return createOutcome('released', { error: error.message });
      }
    }
  }

  /**
   * With live restore, the container keeps running while Docker is down, and may exit meanwhile.
   */
  async #watchWithoutEngine(id: string, reconnected: Promise<void>): Promise<void> {
    const outage = new AbortController();
    const signal = AbortSignal.any([outage.signal, this.#watching.signal]);
    if (this.#hasReportedStart && !this.#hasExited)
      void this.#context.exits.wait(id, signal).then((hasExited) => {
        if (hasExited) this.#onExit();
      });

    await reconnected;
    outage.abort();

    if (this.#showsSilence) this.#hooks.progress(null, null);
    this.#showsSilence = false;
  }

  #onExit(): void {
    if (this.#hasExited || this.#isFinished) return;
    this.#hasExited = true;
    this.#hooks.onExited?.();
    void this.#watchEngineAfterExit();
  }

  /**
   * Only the engine can say whether the container ended by itself, because a job that Docker has
   * stopped often exits with 0. So while the engine is silent, the attempt only shows that it is
   * waiting, unless somebody needs the attempt to end.
   */
  async #watchEngineAfterExit(): Promise<void> {
    const { clock, watchdog } = this.#context;
    for (;;) {
      await pause(clock, SILENCE_POLL_MS, this.#watching.signal);
      if (this.#isFinished) return;

      this.#context.probeEngine();
      if (!this.#context.isEngineSilent()) continue;

      if (this.#lateStopReason !== null) {
        this.#stopReason ??= this.#lateStopReason;
        watchdog?.close();
        return this.#finish(this.#stoppedOutcome());
      }

      if (this.#isInstance || this.#showsSilence) continue;
      this.#showsSilence = true;
      this.#hooks.progress(
        null,
        'its container has exited, and the outcome will be known when the container engine responds again',
      );
    }
  }

  /** Drives the container from its current state to its exit. Throws the engine's errors. */
  async #continue(): Promise<ExecutionOutcome> {
    const { docker, isRestart } = this.#context;
    const id = this.#id;
    if (id === null) return this.#runFromBeginning();

    await this.#restartWatch.begin(id);
    const state = (await docker.containers.inspect(id)).State.Status;
    this.#exitedUnobserved = state === 'exited';
    if (state === 'created') return this.#runFromBeginning();
    if (this.#onlyCreatesContainer) return this.#outcomeWithoutStart(id);

    // Its input has ended with the lost connection, so it may succeed with only a part of it.
    if (hasSentStdin(this.#run) && !this.#hasWatchedExit) {
      await docker.containers.kill(id).catch(() => {});
      const error = 'the connection to the container broke, so it may lack a part of its stdin';
      return createOutcome('released', { ...this.#hooks.output.result(), error });
    }

    const copied = this.#output.resume(id, isRestart);
    return this.#followToExit(id, state, copied);
  }

  /** Runs a container that does not exist yet, or that the engine shows as never started. */
  async #runFromBeginning(): Promise<ExecutionOutcome> {
    if (this.#stopReason !== null) return this.#stoppedOutcome();
    // Docker records a start only after the program has begun to run. If the engine died between
    // those two steps, the container looks new, and starting it again would run the program twice
    // in one attempt.
    if (this.#mayHaveRun)
      return createOutcome('released', {
        ...this.#hooks.output.result(),
        error: 'the engine stopped responding during the start, so the container may have run',
      });

    await this.#prepare();
    const id = this.#id;
    if (id === null || this.#stopReason !== null) return this.#stoppedOutcome();
    return this.#onlyCreatesContainer ? this.#outcomeWithoutStart(id) : this.#startAndFollow(id);
  }

  /** A preflight and a restore of files need a container, but never start it. */
  get #onlyCreatesContainer(): boolean {
    return Boolean(this.#assignment.preflight || this.#context.restoredFiles);
  }

  #outcomeWithoutStart(id: string): ExecutionOutcome | Promise<ExecutionOutcome> {
    const { preflight } = this.#assignment;
    if (preflight) return checkCreated(this.#context, id, this.#imageRequest, preflight);
    return createOutcome('succeeded', {});
  }

  async #startAndFollow(id: string): Promise<ExecutionOutcome> {
    await this.#restartWatch.begin(id);
    const { copied } = await this.#output.attach(id);
    const sent = hasSentStdin(this.#run) ? this.#hooks.readSent?.() : undefined;
    if (sent) await attachStdin(this.#context.docker, id, sent, this.#watching.signal);
    const watchdogError = await this.#startWatchdog(id);
    if (watchdogError !== null) return exclusiveUnsupported(watchdogError);
    if (this.#stopReason !== null) return this.#stoppedOutcome();

    this.#mayHaveRun = true;
    await this.#setup.withNetwork(() => this.#context.docker.containers.start(id));
    return this.#followToExit(id, 'running', copied);
  }

  /** Waits for the exit of a started container. `copied` resolves when its output has ended. */
  async #followToExit(
    id: string,
    state: ContainerState['Status'],
    copied: Promise<void>,
  ): Promise<ExecutionOutcome> {
    const { docker } = this.#context;
    if (state !== 'exited' && !this.#hasReportedStart) {
      await this.#reportStart(id);
      this.#hasReportedStart = true;
    }
    // Repeat a stop that the engine may have missed, during the start or during an outage.
    if (this.#stopReason !== null) void this.#requestStop();
    if (state !== 'exited' && !this.#isInstance)
      this.#hadLiveRestore = docker.hasLiveRestore(LIVE_RESTORE_MAX_AGE_MS).catch(() => false);

    await docker.exits.wait(id);
    this.#hasWatchedExit = true;
    this.#onExit();
    await this.#drainOutput(copied);

    const { State, Config } = await docker.containers.inspect(id);
    const wasStopped = await this.#wasStoppedFromOutside(id, State, Config.StopSignal);
    if (!this.#exitedUnobserved) await this.#restartWatch.check();
    this.#output.checkEnd(Date.parse(State.FinishedAt));
    const outcome = await this.#toOutcome(State, wasStopped);
    return collectFromContainer(outcome, this.#assignment, this.#hooks, { docker, id });
  }

  /** Whether a job that seems to have succeeded has only obeyed somebody's `docker stop`. */
  async #wasStoppedFromOutside(
    id: string,
    { ExitCode, FinishedAt }: ContainerState,
    stopSignal: string | undefined,
  ): Promise<boolean> {
    const { docker, clock, stopMark } = this.#context;
    const isOwnStop = this.#stopReason !== null || stopMark !== null;
    if (ExitCode !== 0 || isOwnStop || this.#isInstance) return false;

    const times = { wallMs: clock.wallMs(), exitedAt: Date.parse(FinishedAt) };
    return docker.exits.wasStopped(id, stopSignal, times).catch((error: unknown) => {
      // A proxy in front of the engine's socket may forbid the events, which must not fail the job.
      if (error instanceof DockerApiError) return false;
      throw error;
    });
  }

  /** Creates the container unless it exists, and copies its files into it. */
  async #prepare(): Promise<void> {
    const results = this.#hooks.readResults === undefined ? null : await openResultsFile();
    try {
      await this.#setup.writeNodeFiles(results);
      for (;;) {
        this.#id ??= await this.#setup.create();
        if (this.#id === null) return;
        if ((await this.#setup.populate(this.#id, results)) === 'ready') return;
        this.#id = null;
      }
    } finally {
      await results?.close();
    }
  }

  async #reportStart(id: string): Promise<void> {
    const { docker, images, network } = this.#context;
    const { onStarted } = this.#hooks;
    if (onStarted === undefined) return;

    const { Image, NetworkSettings } = await docker.containers.inspect(id);
    const image = await docker.images.inspect(Image);
    const imageDigest = await images.pin(this.#imageRequest, image);
    const address = Object.values(NetworkSettings?.Networks ?? {})[0]?.IPAddress || null;
    if (address !== null) await network?.onStarted(address);

    onStarted({
      exec: (...check) => this.#runCheck(id, ...check),
      address,
      setHealthy: (isHealthy) => network?.setHealthy(isHealthy ? address : null),
      imageDigest,
      imageVolumes: listReportedVolumes(image),
      exposedPorts: listExposedPorts(image),
      healthCheck: findHealthCheck(image),
    });
  }

  async #runCheck(
    id: string,
    ...[argv, signal, onStarted]: Parameters<CommandRunner>
  ): ReturnType<CommandRunner> {
    const { docker, fill } = this.#context;
    if (this.#hasExited) return { error: 'the container has exited', output: '' };
    return docker.commands.runCheck(id, argv.map(fill), signal, onStarted).catch((error: Error) => {
      // A check that has timed out counts as a failure only if the engine answers other calls. "No
      // such exec" means that the daemon has restarted, and has forgotten the running commands.
      const isEngineToBlame = signal.aborted
        ? this.#context.isEngineSilent()
        : error instanceof DockerUnavailableError || engineSays(error, /no such exec/i);
      throw isEngineToBlame ? new CheckNotRunError(error.message) : error;
    });
  }

  /**
   * Starts the watchdog, if the attempt has one that is not running yet. Returns an error or null.
   */
  async #startWatchdog(id: string): Promise<string | null> {
    const { watchdog, docker } = this.#context;
    if (watchdog === null || this.#hasStartedWatchdog) return null;
    this.#hasStartedWatchdog = true;
    return watchdog.start(['container', id, docker.socket]);
  }

  /** Waits for the rest of the output, for as long as more of it keeps arriving. */
  async #drainOutput(copied: Promise<void>): Promise<void> {
    let framesBefore: number;
    do {
      framesBefore = this.#output.frames;
      const hasEnded = await waitAtMost(this.#context.clock, OUTPUT_WAIT_MS, copied);
      if (hasEnded) return;
    } while (this.#output.frames > framesBefore);

    this.#output.markGap('the container engine stopped sending it');
  }

  #stoppedOutcome(): ExecutionOutcome {
    const reason = this.#stopReason ?? 'superseded';
    return stoppedOutcome(reason, this.#assignment.timeout, this.#hooks.output.result());
  }

  async #toOutcome(
    { ExitCode: exitCode, OOMKilled }: ContainerState,
    wasStopped: boolean,
  ): Promise<ExecutionOutcome> {
    const fields = { ...this.#hooks.output.result(), exitCode };
    const ranToEnd = exitCode !== SIGKILL_EXIT_CODE && (await this.#ignoresStop) === true;
    if (this.#stopReason !== null && !ranToEnd)
      return stoppedOutcome(this.#stopReason, this.#assignment.timeout, fields);

    const id = this.#id as string;
    return toExitOutcome(this.#assignment, this.#context, {
      id,
      fields,
      isOomReported: OOMKilled,
      earlierOomKills: this.#earlierOomKills,
      wasStopped,
      wasUnobserved: this.#exitedUnobserved,
      hadLiveRestore: this.#hadLiveRestore,
    });
  }

  async #errorToOutcome(error: Error): Promise<ExecutionOutcome> {
    if (this.#stopReason !== null) return this.#stoppedOutcome();
    const { docker } = this.#context;
    const { output } = this.#hooks;
    return toErrorOutcome(error, { docker, id: this.#id, image: this.#run.image, output });
  }
}
