import { CONTAINER_OPTIONS, type ContainerRun, type Mount } from '../../../model/model.js';
import { listTmpfsTargets } from '../../../model/options/engine.js';
import { hasPermissions } from '../../../model/service.js';
import type { ExecSpec } from '../../../protocol/schemas/exec.js';
import type { Assignment } from '../../../protocol/schemas/workers.js';
import { type Timer, pause, waitAtMost } from '../../../shared/clock.js';
import { jitter, systemRandom } from '../../../shared/random.js';
import type { ResourceSample } from '../../resources/cgroups.js';
import { getWritableMounts, type WriteAccess } from '../../resources/directories.js';
import type { CommandOutput, RunningCommand } from '../command.js';
import {
  asUnstarted,
  CheckNotRunError,
  type CommandRunner,
  codedFailure,
  createOutcome,
  type ExecutionOutcome,
  type ExecutorHooks,
  mayRunToEnd,
  type RunningAttempt,
  type StopReason,
  stoppedOutcome,
} from '../executor.js';
import { writeResults } from '../results.js';
import { succeedWith } from '../value-file.js';
import { exclusiveUnsupported } from '../watchdog.js';
import { type ContainerState, DockerApiError, DockerUnavailableError } from './client.js';
import { startContainerCommand } from './command.js';
import { ContainerMeter } from './container-meter.js';
import { ContainerOutput, FALLBACK_LOG_CONFIG, LOG_CONFIG } from './container-output.js';
import type { AttemptContext } from './context.js';
import { buildCreateRequest } from './create-request.js';
import { NETWORK_NOT_FOUND, toErrorOutcome } from './error-outcome.js';
import {
  findDigest,
  findHealthCheck,
  listExposedPorts,
  listImageVolumes,
  pinImage,
} from './image.js';
import { findOwners, putFilesWithPermissions } from './mounts/file-permissions.js';
import { prepareMounts } from './mounts/image-mounts.js';
import type { LateMounts } from './mounts/late-mounts.js';
import { createMountPoints } from './mounts/mount-points.js';
import {
  createParents,
  findVolumeFiles,
  type VolumeFile,
  writeVolumeFiles,
} from './mounts/volume-files.js';
import { findOtherWriter, identifyMounts, WRITES_LABEL } from './mounts/writers.js';
import { NETWORK_LABEL, refuseApplicationNetwork } from './networks/networks.js';
import { ADDRESS_LABEL } from './networks/service-addresses.js';
import { countMachineOomKills, findOomKill } from './oom-kills.js';
import { applyPolicy } from './policy.js';
import { checkCreated } from './preflight.js';
import { pullImage } from './pull.js';
import { RestartWatch } from './restart-watch.js';
import { copyFiles, fetchValueFile, openResultsFile, putFiles } from './results-archive.js';
import { withMark } from './stop-marks.js';

/** How long a new task waits for an unavailable engine before it is released. */
const ENGINE_WAIT_MS = 2000;
/** How long to wait for a container to exit after SIGKILL. */
const KILL_WAIT_MS = 10_000;
/**
 * After a container has exited, the worker gives up on its output if none arrives for this long.
 */
const OUTPUT_WAIT_MS = 10_000;
/** How often a waiting attempt checks whether another container still writes to its mounts. */
const WRITER_POLL_MS = 1000;
/** How often an attempt whose container has exited looks whether the engine has fallen silent. */
const SILENCE_POLL_MS = 500;
/** For this long after Docker has said that it has no live restore, new jobs do not ask again. */
const LIVE_RESTORE_MAX_AGE_MS = 5000;
const HOSTS_FILE = '/etc/hosts';
const MAX_NETWORK_LOSSES = 3;

/**
 * Runs one attempt in a container. After an interruption, such as a restart of the engine or the
 * worker, the attempt asks the engine for the container's state and continues from there.
 */
export class ContainerAttempt implements RunningAttempt {
  readonly done: Promise<ExecutionOutcome>;
  readonly #assignment: Assignment;
  readonly #run: ContainerRun;
  readonly #context: AttemptContext;
  readonly #hooks: ExecutorHooks;
  readonly #output: ContainerOutput;
  readonly #restartWatch: RestartWatch;
  readonly #volumeFiles: readonly VolumeFile[];
  /** Aborts an image pull, or the wait for another container that writes to the same mounts. */
  readonly #preparing = new AbortController();
  /** Aborted when the attempt has finished, or has been detached. */
  readonly #watching = new AbortController();
  /** How many out-of-memory kills this machine is known to have had before the container ran. */
  readonly #earlierOomKills: number;
  #resolve!: (outcome: ExecutionOutcome) => void;
  /** The id of the container, or null while there is none. */
  #id: string | null;
  /**
   * The container exited while the worker was not watching, so it may have been stopped by others.
   */
  #exitedUnobserved = false;
  /** Whether Docker had live restore when this worker last saw the job's container run. */
  #hadLiveRestore = Promise.resolve(false);
  /**
   * The reason for a stop that was requested after the container had exited. If the engine is
   * silent, such a stop ends the attempt without waiting for the container's own outcome.
   */
  #lateStopReason: StopReason | null = null;
  /** Whether the job's progress says that its outcome has to wait for the engine. */
  #showsSilence = false;
  /** The id of the container if it seems to have survived SIGKILL, and otherwise null. */
  #survivorId: string | null = null;
  #resultVariables: Record<string, string> = {};
  #lateMounts: LateMounts | null = null;
  #meter: ContainerMeter | null = null;
  #pulled = false;
  #logConfig: object = LOG_CONFIG;
  #isGuarded = false;
  /** The container was adopted, or the engine has been asked to start it. */
  #mayHaveRun: boolean;
  #hasStarted = false;
  #exited = false;
  #finished = false;
  #stopReason: StopReason | null = null;
  /**
   * Whether the program ignores its stop signal. This is checked once, before a shutdown sends the
   * signal. If the program reacts to the signal, even exit code 0 may mean that it was interrupted.
   */
  #ignoresStop: Promise<boolean> | null = null;
  #killAt = Number.POSITIVE_INFINITY;
  #timer: Timer | null = null;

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
    this.#volumeFiles = assignment.preflight
      ? []
      : findVolumeFiles(context.files, context.volumes, assignment.epoch);
    this.#output = new ContainerOutput(context.docker, hooks.output, context.clock);
    this.#restartWatch = new RestartWatch(context.docker);

    this.done = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    void this.#runToEnd().then(async (outcome) => {
      // If the engine has returned an error, the container may still be running.
      if (this.#exited) context.watchdog?.close();
      else await context.watchdog?.kill();
      this.#finish(outcome);
    });
  }

  get isAdoptable(): boolean {
    return this.#context.isAdoptable;
  }

  detach(): void {
    this.#finished = true;
    this.#preparing.abort();
    this.#watching.abort();
    this.#timer?.cancel();
    this.#output.close();
    this.#restartWatch.close();
  }

  stop(reason: StopReason, graceMs: number): void {
    // A container that has ended by itself keeps its outcome.
    if (this.#exited && !OUTCOME_COMES_FIRST.includes(reason)) this.#lateStopReason ??= reason;
    if (this.#finished || this.#exited) return;

    this.#stopReason ??= reason;
    this.#preparing.abort();

    const killAt = this.#context.clock.nowMs() + graceMs;
    if (killAt >= this.#killAt) return;
    this.#killAt = killAt;
    void this.#requestStop();

    this.#timer?.cancel();
    this.#timer = this.#context.clock.after(graceMs, () => {
      if (this.#id !== null) this.#context.docker.kill(this.#id).catch(() => {});
      // A silent engine kills nothing, and a worker that is shutting down has little time left.
      const isHopeless = reason === 'shutdown' && this.#context.isEngineSilent();
      this.#timer = this.#context.clock.after(isHopeless ? 0 : KILL_WAIT_MS, () => {
        const { taskId, epoch } = this.#assignment;
        const message = 'a container could not be killed, or its engine does not respond';
        this.#context.logger.log('error', message, { taskId, epoch });
        if (!this.#exited) this.#survivorId = this.#id;
        this.#output.markGap('the container did not end in time');
        this.#finish(this.#stoppedOutcome());
      });
    });
  }

  startCommand(spec: ExecSpec, output: CommandOutput): Promise<RunningCommand> {
    const { docker, clock } = this.#context;
    return startContainerCommand(docker, this.#id as string, spec, output, clock);
  }

  measure(): Promise<ResourceSample | null> | undefined {
    if (this.#id === null || !this.#hasStarted || this.#exited) return undefined;
    this.#meter ??= new ContainerMeter(this.#context.docker, this.#id);
    return this.#meter.measure();
  }

  leftover(): Promise<void> | null {
    return this.#survivorId === null ? null : this.#killUntilGone(this.#survivorId);
  }

  async #killUntilGone(id: string): Promise<void> {
    const { docker, waitForEngine } = this.#context;
    for (;;) {
      try {
        docker.kill(id).catch(() => {});
        return await docker.wait(id);
      } catch (error) {
        if (!(error instanceof DockerUnavailableError)) return;
        await waitForEngine();
      }
    }
  }

  async #requestStop(): Promise<void> {
    if (this.#id === null) return;
    this.#ignoresStop ??= this.#prepareStop(this.#id);
    await this.#ignoresStop;

    const remainingSeconds = Math.max(
      0,
      Math.ceil((this.#killAt - this.#context.clock.nowMs()) / 1000),
    );
    this.#context.docker.stop(this.#id, remainingSeconds).catch(() => {});
  }

  /**
   * Records in the name of a job's container that it is being stopped, for the next worker process
   * that may adopt it. Returns true if the program ignores the signal, so that its exit code
   * counts.
   */
  async #prepareStop(id: string): Promise<boolean> {
    const { docker, containerName, stopMark } = this.#context;
    if (stopMark === 'interrupted') return false;

    const ignores =
      mayRunToEnd(this.#stopReason) && (await docker.ignoresStop(id).catch(() => false));
    const name = withMark(containerName, ignores ? 'ignoring' : 'interrupted');
    if (this.#assignment.instance === undefined) await docker.rename(id, name).catch(() => {});
    return ignores;
  }

  #finish(outcome: ExecutionOutcome): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#watching.abort();
    this.#timer?.cancel();
    this.#output.close();
    this.#restartWatch.close();
    this.#resolve(this.#mayHaveRun ? outcome : asUnstarted(outcome));
  }

  /** Never rejects. */
  async #runToEnd(): Promise<ExecutionOutcome> {
    for (;;) {
      try {
        return await this.#continue();
      } catch (error) {
        if (this.#finished) return this.#stoppedOutcome();
        if (!(error instanceof DockerUnavailableError)) return this.#errorToOutcome(error as Error);

        const reconnected = this.#context.waitForEngine();
        if (this.#id !== null) {
          await this.#watchWithoutEngine(this.#id, reconnected);
          continue;
        }

        if (this.#stopReason !== null) return this.#stoppedOutcome();
        if (!(await waitAtMost(this.#context.clock, ENGINE_WAIT_MS, reconnected)))
          return createOutcome('released', { error: error.message });
      }
    }
  }

  /** With live restore, the container keeps running while Docker is down, and may exit meanwhile. */
  async #watchWithoutEngine(id: string, reconnected: Promise<void>): Promise<void> {
    const outage = new AbortController();
    const signal = AbortSignal.any([outage.signal, this.#watching.signal]);
    if (this.#hasStarted && !this.#exited)
      void this.#context.exits.wait(id, signal).then((hasExited) => {
        if (hasExited) this.#onExit();
      });

    await reconnected;
    outage.abort();

    if (this.#showsSilence) this.#hooks.progress(null, null);
    this.#showsSilence = false;
  }

  #onExit(): void {
    if (this.#exited || this.#finished) return;
    this.#exited = true;
    this.#hooks.onExited?.();
    void this.#awaitOutcome();
  }

  /**
   * Only the engine can say whether the container ended by itself, because a job that Docker has
   * stopped often exits with 0. So while the engine is silent, the attempt only shows that it is
   * waiting, unless somebody needs the attempt to end.
   */
  async #awaitOutcome(): Promise<void> {
    const { clock, watchdog } = this.#context;
    for (;;) {
      await pause(clock, SILENCE_POLL_MS, this.#watching.signal);
      if (this.#finished) return;

      this.#context.probeEngine();
      if (!this.#context.isEngineSilent()) continue;

      if (this.#lateStopReason !== null) {
        this.#stopReason ??= this.#lateStopReason;
        watchdog?.close();
        return this.#finish(this.#stoppedOutcome());
      }

      if (this.#assignment.instance !== undefined || this.#showsSilence) continue;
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
    let state: ContainerState['Status'] = 'created';
    if (this.#id !== null) {
      await this.#restartWatch.begin(this.#id);
      state = (await docker.inspect(this.#id)).State.Status;
      this.#exitedUnobserved = state === 'exited';
    }

    if (state === 'created' && this.#stopReason === null) {
      // Docker records a start only after the program has begun to run. If the engine died between
      // those two steps, the container looks new, and starting it again would run the program twice
      // in one attempt.
      if (this.#mayHaveRun)
        return createOutcome('released', {
          ...this.#hooks.output.result(),
          error: 'the engine stopped responding during the start, so the container may have run',
        });
      await this.#prepare();
    }

    const id = this.#id;
    if (id === null || (state === 'created' && this.#stopReason !== null))
      return this.#stoppedOutcome();
    const { preflight } = this.#assignment;
    if (preflight) return checkCreated(docker, id, this.#run, preflight);
    if (this.#context.restoredFiles) return createOutcome('succeeded', {});

    if (state === 'created') await this.#restartWatch.begin(id);
    const { copied } =
      state === 'created'
        ? await this.#output.attach(id)
        : { copied: this.#output.resume(id, isRestart) };
    if (state === 'created') {
      const error = await this.#guard(id);
      if (error !== null) return exclusiveUnsupported(error);
      if (this.#stopReason !== null) return this.#stoppedOutcome();
      this.#mayHaveRun = true;
      await this.#withNetwork(() => docker.start(id));
    }

    if (state !== 'exited' && !this.#hasStarted) {
      await this.#reportStart(id);
      this.#hasStarted = true;
    }
    if (this.#stopReason !== null) void this.#requestStop();
    if (state !== 'exited' && this.#assignment.instance === undefined)
      this.#hadLiveRestore = docker.hasLiveRestore(LIVE_RESTORE_MAX_AGE_MS).catch(() => false);

    await docker.wait(id);
    this.#onExit();
    await this.#drain(copied);

    const { State, Config } = await docker.inspect(id);
    const wasStopped = await this.#wasStoppedFromOutside(id, State, Config.StopSignal);
    if (!this.#exitedUnobserved) await this.#restartWatch.check();
    this.#output.checkEnd(Date.parse(State.FinishedAt));
    return this.#outcome(State, wasStopped);
  }

  /** Whether a job that seems to have succeeded has only obeyed somebody's `docker stop`. */
  async #wasStoppedFromOutside(
    id: string,
    { ExitCode, FinishedAt }: ContainerState,
    stopSignal: string | undefined,
  ): Promise<boolean> {
    const { docker, clock, stopMark } = this.#context;
    const isOwnStop = this.#stopReason !== null || stopMark !== null;
    if (ExitCode !== 0 || isOwnStop || this.#assignment.instance !== undefined) return false;

    const times = { wallMs: clock.wallMs(), exitedAt: Date.parse(FinishedAt) };
    return docker.wasStopped(id, stopSignal, times).catch((error: unknown) => {
      // A proxy in front of the engine's socket may forbid the events, which must not fail the job.
      if (error instanceof DockerApiError) return false;
      throw error;
    });
  }

  /**
   * Whether a restart of Docker has left this container alone. Both daemons must have had live
   * restore: without it, the old daemon stops the containers, and the new daemon stops those that
   * are left. Docker reports 137 or 255 for a container whose exit code has been lost.
   */
  async #wasSparedByRestart(exitCode: number): Promise<boolean> {
    if (exitCode === SIGKILL_EXIT_CODE || exitCode === UNKNOWN_EXIT_CODE) return false;
    return (await this.#hadLiveRestore) && this.#context.docker.hasLiveRestore();
  }

  /** Creates the container unless it exists, and copies its files into it. */
  async #prepare(): Promise<void> {
    const results = this.#hooks.readResults === undefined ? null : await openResultsFile();
    try {
      if (results !== null)
        this.#resultVariables = await writeResults(this.#assignment, this.#hooks, results.fd);
      await writeVolumeFiles(this.#volumeFiles);

      this.#id ??= await this.#create();
      const id = this.#id;
      if (id === null) return;

      await this.#createMountPoints(id);
      // Create the parent directories first, because any access to the container's files makes the
      // engine create the mount points.
      await createParents(this.#context.docker, id, this.#volumeFiles);

      // A preflight copies no files. A file could be inside a mount, where the old instance would
      // see it.
      if (this.#assignment.preflight) return await this.#checkOwners(id);
      await this.#putFiles(id);
      if (this.#assignment.instance === undefined)
        await copyFiles(this.#context.docker, id, results);
    } finally {
      await results?.close();
    }
  }

  async #putFiles(id: string): Promise<void> {
    const { docker, files } = this.#context;
    const copied = files.filter(
      ({ target }) => !this.#volumeFiles.some((file) => file.target === target),
    );

    // Copy the files without permissions first, because one of them may be the /etc/passwd that
    // defines the owner of another file.
    await putFiles(
      docker,
      id,
      copied.filter((file) => !hasPermissions(file)),
    );

    const others = [...copied, ...this.#volumeFiles].filter(hasPermissions);
    if (others.length === 0) return;
    const { Image } = await docker.inspect(id);
    await putFilesWithPermissions(docker, id, others, (mount) =>
      this.#createHelper(Image, '', mount),
    );
  }

  /** Checks the owners of files, so that a typo fails the rollout before the old instance stops. */
  async #checkOwners(id: string): Promise<void> {
    const { docker, files } = this.#context;
    const { targets = [] } = this.#assignment.preflight ?? {};
    // Skip the check if a file or volume replaces the list of users or groups. The container of a
    // preflight has no files or volumes, so it would not know those users.
    if (!targets.some((each) => /^\/etc(\/passwd|\/group|\/)?$/.test(each)))
      await findOwners(docker, id, files);
  }

  /** Apart from instances and preflights, only a `beforeRollout` task has a service's config. */
  get #isBeforeRollout(): boolean {
    const { config, instance, preflight } = this.#assignment;
    return config !== undefined && instance === undefined && !preflight;
  }

  async #createMountPoints(id: string): Promise<void> {
    // Podman cannot copy files into a late mount.
    if (!this.#isBeforeRollout && this.#lateMounts === null) return;

    const { docker, volumes } = this.#context;
    const tmpfs = listTmpfsTargets(this.#run).map((target) => ({ target }));
    const mounts = [...volumes, ...(this.#run.mounts ?? []), ...this.#volumeFiles, ...tmpfs];
    for (const volume of volumes.filter(({ readOnly }) => !readOnly || this.#isBeforeRollout))
      await createMountPoints(docker, volume, mounts, async (moved) => {
        const { Image, Config } = await docker.inspect(id);
        return this.#createHelper(Image, Config.User ?? '', moved);
      });
  }

  /**
   * Creates a container that is never started. It is used to read the image, or to write to a
   * mount.
   */
  async #createHelper(image: string, user: string, mount: Mount | null): Promise<string> {
    const { docker, labels, containerName } = this.#context;
    const name = `${containerName}.${mount === null ? 'reader' : 'writer'}`;
    await docker.remove(name);
    return docker.create(name, {
      Image: image,
      User: user,
      Cmd: ['unused'],
      Labels: { ...labels, [WRITES_LABEL]: '[]', [NETWORK_LABEL]: '', [ADDRESS_LABEL]: '' },
      HostConfig: {
        NetworkMode: 'none',
        Mounts:
          mount === null ? [] : [{ Type: 'bind', Source: mount.source, Target: mount.target }],
      },
    });
  }

  async #withImageMounts(run: ContainerRun): Promise<ContainerRun> {
    if (this.#assignment.preflight) return run;
    const { image, user, mounts = [] } = run;
    const { added, late } = await prepareMounts({
      ...this.#context,
      image,
      mounts,
      tmpfsTargets: listTmpfsTargets(run),
      user: user ?? null,
      signal: this.#preparing.signal,
      isBeforeRollout: this.#isBeforeRollout,
      createHelper: (mount) => this.#createHelper(image, user ?? '', mount),
    });

    this.#lateMounts = late;
    return { ...run, mounts: [...mounts, ...added] };
  }

  async #reportStart(id: string): Promise<void> {
    const { docker, network } = this.#context;
    const { onStarted } = this.#hooks;
    if (onStarted === undefined) return;

    const { Image, NetworkSettings } = await docker.inspect(id);
    const image = await docker.inspectImage(Image);
    const address = Object.values(NetworkSettings?.Networks ?? {})[0]?.IPAddress || null;
    if (address !== null) await network?.onStarted(address);

    onStarted({
      exec: (...check) => this.#runCheck(id, ...check),
      address,
      setHealthy: (isHealthy) => network?.setHealthy(isHealthy ? address : null),
      imageDigest: findDigest(this.#run.image, image),
      imageVolumes: listImageVolumes(image),
      exposedPorts: listExposedPorts(image),
      healthCheck: findHealthCheck(image),
    });
  }

  async #runCheck(
    id: string,
    ...[argv, signal, onStarted]: Parameters<CommandRunner>
  ): ReturnType<CommandRunner> {
    const { docker, fill } = this.#context;
    if (this.#exited) return { error: 'the container has exited', output: '' };
    return docker.exec(id, argv.map(fill), signal, onStarted).catch((error: Error) => {
      // A check that has timed out counts as a failure only if the engine answers other calls. "No
      // such exec" means that the daemon has restarted, and has forgotten the running commands.
      const isEngineToBlame = signal.aborted
        ? this.#context.isEngineSilent()
        : error instanceof DockerUnavailableError || /no such exec/i.test(error.message);
      throw isEngineToBlame ? new CheckNotRunError(error.message) : error;
    });
  }

  /**
   * Starts the watchdog, if the attempt has one that is not running yet. Returns an error or null.
   */
  async #guard(id: string): Promise<string | null> {
    const { watchdog, docker } = this.#context;
    if (watchdog === null || this.#isGuarded) return null;
    this.#isGuarded = true;
    return watchdog.start(['container', id, docker.socket]);
  }

  /** Waits for the rest of the output, for as long as more of it keeps arriving. */
  async #drain(copied: Promise<void>): Promise<void> {
    for (let frames = -1; frames < this.#output.frames; ) {
      frames = this.#output.frames;
      if (await waitAtMost(this.#context.clock, OUTPUT_WAIT_MS, copied)) return;
    }
    this.#output.markGap('the container engine stopped sending it');
  }

  /**
   * Creates the container, and returns its id. Returns null if the attempt is stopped before that.
   */
  async #create(): Promise<string | null> {
    const { docker, policy, clock, files } = this.#context;
    const { signal } = this.#preparing;
    while (!signal.aborted) {
      const run = await applyPolicy(this.#run, policy, files.length > 0);
      if (run.pull === 'always' && !this.#pulled) await this.#pull(run.image);

      const mounts = await identifyMounts(getWritableMounts({ ...this.#assignment, run }));
      const written = this.#context.volumes.filter(({ readOnly }) => !readOnly);
      const writes = [...mounts, ...(await identifyMounts(written))];
      let conflict = await findOtherWriter(docker, this.#assignment, writes);

      if (conflict === null && !signal.aborted) {
        const id = await this.#tryCreate(run, writes);
        if (id === null) continue;
        // Check again, because two workers may have checked at the same time. Now that this
        // container exists, at least one of the workers will see the other's container.
        conflict = await findOtherWriter(docker, this.#assignment, writes);
        if (conflict === null) return id;
        await docker.remove(id);
      }

      if (conflict !== null) this.#hooks.onWaiting?.(conflict);
      await pause(clock, jitter(systemRandom, WRITER_POLL_MS), signal);
    }
    return null;
  }

  /**
   * Tries to create the container, and returns its id. Returns null if the caller should try again,
   * for example because the image was missing and has now been pulled.
   */
  async #tryCreate(run: ContainerRun, writes: readonly WriteAccess[]): Promise<string | null> {
    const { docker, containerName } = this.#context;
    try {
      this.#context.images.use(run.image);
      const image = await docker.toLocalName(run.image);
      await refuseApplicationNetwork(docker, run.network);
      const joined = await this.#joinNetwork(await this.#withImageMounts({ ...run, image }));

      const options = {
        assignment: this.#assignment,
        context: this.#context,
        writes,
        resultVariables: this.#resultVariables,
        lateMounts: this.#lateMounts,
        volumeFiles: this.#volumeFiles,
        logConfig: this.#logConfig,
      };
      return await this.#withNetwork(() =>
        this.#context.images.withSpace(run.image, () =>
          docker.create(containerName, buildCreateRequest(joined, options)),
        ),
      );
    } catch (error) {
      if (!(error instanceof DockerApiError)) throw error;

      // Podman reports a name conflict with status 500 instead of 409.
      if (error.status === 409 || /name is already in use/.test(error.message))
        return this.#findCreated(error);

      if (this.#logConfig === LOG_CONFIG && /log driver/i.test(error.message))
        this.#logConfig = FALLBACK_LOG_CONFIG;
      else if (error.status !== 404 || run.pull === 'never' || this.#pulled) throw error;
      else await this.#pull(run.image);
      return null;
    }
  }

  /**
   * Handles a container name that is already taken. If an earlier call created the container and
   * its response was lost, that container is used. If the instance is being restarted in place, its
   * previous container is removed.
   */
  async #findCreated(error: Error): Promise<string | null> {
    const { docker, containerName } = this.#context;
    const { Id, Config, State } = await docker.inspect(containerName);
    if (Config.Labels['quorate.task'] !== this.#assignment.taskId) throw error;
    if (State.Status === 'created') return Id;
    await docker.remove(Id);
    return null;
  }

  /**
   * Connects the container to its application's network. It also mounts the hosts file with the
   * names of the application's services, unless the container has its own /etc/hosts.
   */
  async #joinNetwork(run: ContainerRun): Promise<ContainerRun> {
    const { network, files } = this.#context;
    if (network === null) return run;

    const source = await network.prepare();
    const mounts = [...(run.mounts ?? [])];
    if (![...mounts, ...files].some(({ target }) => target === HOSTS_FILE))
      mounts.push({ source, target: HOSTS_FILE, readOnly: true });
    // The hosts file already includes the container's extra hosts.
    return { ...run, mounts, network: network.name, extraHosts: [] };
  }

  /**
   * Runs a call that needs the application's network. Another worker on the same engine may just
   * have removed that network as unused. In that case, the network is recreated and the call
   * repeated.
   */
  async #withNetwork<Result>(call: () => Promise<Result>): Promise<Result> {
    const { network } = this.#context;
    for (let losses = 0; ; losses++)
      try {
        return await call();
      } catch (error) {
        const isLost = error instanceof DockerApiError && NETWORK_NOT_FOUND.test(error.message);
        if (network === null || !isLost || losses === MAX_NETWORK_LOSSES) throw error;
        await network.prepare();
      }
  }

  async #pull(image: string): Promise<void> {
    await this.#context.images.track(image, () =>
      pullImage(image, {
        docker: this.#context.docker,
        clock: this.#context.clock,
        login: this.#assignment.registryLogin,
        timeoutMs: this.#run.pullTimeout ?? CONTAINER_OPTIONS.pullTimeout,
        signal: this.#preparing.signal,
        progress: (fraction, message) => this.#hooks.progress(fraction, message),
      }),
    );
    this.#pulled = true;
  }

  #stoppedOutcome(): ExecutionOutcome {
    const reason = this.#stopReason ?? 'superseded';
    return stoppedOutcome(reason, this.#assignment.timeout, this.#hooks.output.result());
  }

  async #outcome(
    { ExitCode: exitCode, OOMKilled }: ContainerState,
    wasStopped: boolean,
  ): Promise<ExecutionOutcome> {
    const fields = { ...this.#hooks.output.result(), exitCode };
    const ranToEnd = exitCode !== SIGKILL_EXIT_CODE && (await this.#ignoresStop) === true;
    if (this.#stopReason !== null && !ranToEnd)
      return stoppedOutcome(this.#stopReason, this.#assignment.timeout, fields);

    const { stopMark } = this.#context;
    if (stopMark === 'interrupted' || (stopMark !== null && exitCode === SIGKILL_EXIT_CODE))
      return createOutcome('released', {
        ...fields,
        error: 'the container had been told to stop before its worker restarted',
      });

    const { memoryMiB = 0 } = this.#assignment.resources ?? {};
    const oomCause =
      countMachineOomKills() > this.#earlierOomKills ? findOomKill(this.#id as string) : null;
    const isOomKilled = OOMKilled || oomCause !== null;
    const events =
      this.#exitedUnobserved || (exitCode === SIGKILL_EXIT_CODE && !isOomKilled)
        ? await this.#context.docker.events(this.#id as string, this.#context.clock.wallMs())
        : [];

    // When an engine restarts, it stops its containers, and many programs then exit with 0. So an
    // exit that the worker did not see counts only if the engine's events show no kill, and if the
    // engine either has not restarted since the container's start, or has left the container alone.
    const wasSignalled = events.includes('kill') && stopMark !== 'ignoring';
    if (
      this.#exitedUnobserved &&
      (wasSignalled || !(events.includes('start') || (await this.#wasSparedByRestart(exitCode))))
    )
      return createOutcome('released', {
        ...fields,
        error: 'the container was stopped from outside: its engine was stopped or restarted',
      });
    if (wasStopped)
      return codedFailure(
        'containerStopped',
        'the container was stopped from outside, as with docker stop, so its exit code 0 does not show that its work is done',
        fields,
      );

    // Exit code 0 is not enough, because a shell pipeline exits with 0 if only its first command
    // was killed for lack of memory.
    if (exitCode === 0 && !isOomKilled)
      return this.#assignment.instance === undefined
        ? succeedWith(await fetchValueFile(this.#context.docker, this.#id as string), fields)
        : createOutcome('succeeded', fields);

    if (!isOomKilled && !events.includes('oom'))
      return createOutcome('failed', { ...fields, error: `exited with code ${exitCode}` });
    const reason =
      memoryMiB > 0 && oomCause !== 'node'
        ? `it took more than the ${memoryMiB} MiB of memory that it asked for`
        : 'the machine had no memory left for it';
    return codedFailure('outOfMemory', `${reason} (exited with code ${exitCode})`, fields);
  }

  async #errorToOutcome(error: Error): Promise<ExecutionOutcome> {
    if (this.#stopReason !== null) return this.#stoppedOutcome();
    const { docker } = this.#context;
    const { output } = this.#hooks;
    return toErrorOutcome(error, { docker, id: this.#id, image: this.#run.image, output });
  }
}

/** 128 + SIGKILL */
const SIGKILL_EXIT_CODE = 137;
const UNKNOWN_EXIT_CODE = 255;
/**
 * If a job is stopped for one of these reasons after its container has exited, the job may already
 * have succeeded. So the attempt keeps waiting for the engine to report the outcome.
 */
const OUTCOME_COMES_FIRST: readonly StopReason[] = ['timeout', 'deadline', 'preempted'];
