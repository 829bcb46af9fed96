/**
 * Runs attempts in containers. attempt.ts drives each container, and this file looks after all of
 * them together. It does so in a sweep, which runs every few seconds:
 *
 * 1. List the containers that have this worker's label. The first sweep that succeeds adopts the
 *    containers that an earlier process of the worker has left behind (adoption.ts).
 * 2. Remove the containers that no attempt needs any more, and then the unused networks.
 * 3. Note whether the engine has responded. While the engine is silent, the worker does not offer
 *    to run containers, and running attempts wait for a sweep that succeeds.
 *
 * If the worker is killed and does not return, a separate process, the reaper, removes its
 * containers (reaper.ts). Only adoptable instances of services are left running.
 */

import { toLocalName } from '../../../model/application.ts';
import { MEMORY_LIMIT_ADVICE } from '../../../model/nodes/usage.ts';
import { isAdoptable } from '../../../model/service.ts';
import { joinsNetwork } from '../../../model/services/addresses.ts';
import type { ContainerRun } from '../../../model/task.ts';
import type { MonotonicTime } from '../../../model/time.ts';
import type { ClusterRef } from '../../../protocol/cluster-timeline.ts';
import type { Assignment, RegisterBody } from '../../../protocol/schemas/workers.ts';
import { type Clock, sleep, type Timer, waitAtMost } from '../../../shared/clock.ts';
import type { Logger } from '../../../shared/logger.ts';
import {
  type AttemptResources,
  FILES_VARIABLE,
  NO_ATTEMPT_RESOURCES,
  toEnvironment,
} from '../../resources/attempt-resources.ts';
import { GPU_VARIABLES, toGpuVariables } from '../../resources/gpus.ts';
import { POSITIONS_VARIABLE, resolveRun } from '../../resources/resolve-run.ts';
import {
  type AdoptedAttempt,
  type Executor,
  type ExecutorHooks,
  failure,
  finishedAttempt,
  type RunningAttempt,
} from '../executor.ts';
import { Watchdog } from '../watchdog.ts';
import {
  CLUSTER_LABEL,
  createLabels,
  EPOCH_LABEL,
  parseLabels,
  recoverAttempt,
  WORKER_LABEL,
} from './adoption.ts';
import { InstanceHint } from './adoption-marker.ts';
import type { ContainerSummary } from './api-types.ts';
import { ContainerAttempt } from './attempt.ts';
import { DockerClient, limitsMemory } from './client.ts';
import type { AttemptContext } from './context.ts';
import { DEFAULT_STOP_SECONDS } from './create-request.ts';
import { DockerUnavailableError } from './engine/errors.ts';
import { ExitWatch } from './exits/process-exit.ts';
import { renameKeepingMark, type StopMark } from './exits/stop-marks.ts';
import { PulledImages } from './images/cleanup.ts';
import { findImageDirectory } from './images/directory.ts';
import { DetourFolders } from './mounts/detour-folders.ts';
import { removeData } from './mounts/remove-data.ts';
import { pruneVolumeFiles } from './mounts/volume-files.ts';
import { ApplicationNetworks, type NetworkMembership } from './networks/networks.ts';
import { type ContainerPolicy, PolicyError } from './policy.ts';
import { ContainerReaper } from './reaper.ts';

export interface ContainerExecutorOptions {
  /** The engine's unix socket. */
  readonly socket: string;
  readonly policy: ContainerPolicy;
  readonly imageRetentionMs: number;
  readonly limits: AttemptContext['limits'];
  /** Whether this node has GPUs. If so, a container sees only those allocated to its task. */
  readonly hasGpus: () => boolean;
  readonly worker: {
    /** Identifies the worker across restarts. */
    readonly key: string;
    /** Whether the key is kept on disk. Otherwise no later process can adopt a container. */
    readonly isStored: boolean;
    /** Where the containers' hosts files are kept, or null for a temporary directory. */
    readonly hostsDir: string | null;
    /** A hexadecimal id that is new at each start of the worker. */
    readonly start: string;
    readonly nodeId: string;
    /** Null before the first registration. */
    readonly cluster: ClusterRef | null;
  };
  /** Whether the attempt is still running, or its outcome is unacknowledged. */
  readonly isNeeded: (epoch: number) => boolean;
  /** Called for each container of an earlier process. The callee must resume it with start(). */
  readonly onAdopted: (attempt: AdoptedAttempt) => void;
  /** Called when `available`, `problems` or `networks.hasFirewall` changes. */
  readonly onChange: () => void;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** How often the worker lists its containers. */
const SWEEP_MS = 10_000;
/**
 * The shorter interval that applies while attempts wait for the engine to respond, or while an
 * ended container waits to be removed.
 */
const SWEEP_SOON_MS = 1000;
const LIST_TIMEOUT_MS = 5000;
/**
 * The first list gets a longer timeout, because the cluster gives up any container that has not
 * been adopted by the time the worker registers.
 */
const FIRST_LIST_TIMEOUT_MS = 20_000;
/**
 * How long a starting worker waits for an engine that is down, if instances of the previous worker
 * process may still be running.
 */
const ADOPTION_WAIT_MS = 60_000;
const LAST_SWEEP_MS = 10_000;
/** An engine that is silent for this long is reported. An ordinary restart is usually faster. */
const SILENCE_REPORT_MS = 20_000;

/** Call `open` before the worker registers, so that the registration lists adopted attempts. */
export class ContainerExecutor implements Executor {
  readonly networks: ApplicationNetworks;
  readonly images: PulledImages;
  /** Where the engine keeps its images, or null until it has said so. */
  dataDir: string | null = null;
  /** False if the engine has said that it cannot hold containers to a memory limit. */
  limitsMemory = true;
  readonly #options: ContainerExecutorOptions;
  readonly #docker: DockerClient;
  readonly #exits: ExitWatch;
  readonly #detourFolders: DetourFolders;
  /** Containers of an earlier process of this worker, by epoch. */
  readonly #recovered = new Map<number, { id: string; stopMark: StopMark | null }>();
  /**
   * The volumes of this node's instances. Each sweep prunes the files that are kept beside them.
   */
  readonly #volumePaths = new Set<string>();
  /** A file that tells the next worker process whether instances may still be running. */
  #instanceHint = new InstanceHint();
  #isAdoptionDone = false;
  /** The cluster of the adopted containers, which may restart before any manager has responded. */
  #adoptedClusterId = '';
  /** null until the first container is started that must not outlive the worker. */
  #reaper: ContainerReaper | null = null;
  #engineState: 'notAsked' | 'available' | 'silent' = 'notAsked';
  /** Null while the engine responds. */
  #silentSince: MonotonicTime | null = null;
  #isSilenceReported = false;
  #timer: Timer | null = null;
  #nextSweepAt = Number.POSITIVE_INFINITY;
  /** The latest sweep. The next sweep is chained to it, so that they run one after the other. */
  #sweeping: Promise<void> = Promise.resolve();
  /** Attempts that wait until the engine responds. */
  #engineWaiters: (() => void)[] = [];
  /** Numbers the temporary containers of restores, to give each a name of its own. */
  #temporaryCount = 0;
  #closed = false;

  constructor(options: ContainerExecutorOptions) {
    this.#options = options;
    this.#exits = new ExitWatch(options.clock);
    this.#detourFolders = new DetourFolders(options.worker);
    this.#docker = new DockerClient(options.socket, options.clock);
    this.networks = new ApplicationNetworks(this.#docker, options.worker, options.logger);
    this.images = new PulledImages(this.#docker, options);
  }

  /** Whether the engine responds. */
  get available(): boolean {
    return this.#engineState === 'available';
  }

  /** What the node's registration says about the engine's problems, which become alerts. */
  get problems(): Pick<
    RegisterBody,
    'limitsContainerMemory' | 'silentEngine' | 'imageWithoutSpace'
  > {
    const image = this.images.withoutSpace;
    const location = this.dataDir === null ? {} : { directory: this.dataDir };
    return {
      ...(!this.limitsMemory && { limitsContainerMemory: false }),
      ...(this.#isSilenceReported && { silentEngine: this.#docker.socket }),
      ...(image !== null && { imageWithoutSpace: { image, ...location } }),
    };
  }

  /**
   * Adopts the containers of an earlier process: now, or else as soon as the engine responds. The
   * cluster gives up the containers that the worker's first registration does not list. So if the
   * earlier process may have left instances running, this waits a while for an engine that is down.
   */
  async open(hint = new InstanceHint(), isStopping = (): boolean => false): Promise<void> {
    const { clock, logger, isNeeded } = this.#options;
    const giveUpAt = clock.nowMs() + ADOPTION_WAIT_MS;
    this.#instanceHint = hint;
    await this.#sweep(isNeeded);
    if (this.#isAdoptionDone || !this.#instanceHint.isSet) return;

    logger.log(
      'warn',
      `the containers of services may still be running, so the worker waits up to ${ADOPTION_WAIT_MS / 1000} s for the container engine before it takes tasks`,
    );
    while (!this.#isAdoptionDone && !isStopping()) {
      // If the engine has been uninstalled, the next start must not wait again.
      if (clock.nowMs() >= giveUpAt) return this.#instanceHint.set(false);
      await sleep(clock, SWEEP_SOON_MS);
      this.#sweeping = this.#sweeping.then(() => this.#sweep(isNeeded));
      await this.#sweeping;
    }
  }

  start(
    assignment: Assignment,
    hooks: ExecutorHooks,
    resources: AttemptResources = NO_ATTEMPT_RESOURCES,
  ): RunningAttempt {
    const { run, epoch } = assignment;
    if (run.type !== 'container')
      return finishedAttempt(failure(`container executor: cannot run a task of type ${run.type}`));

    const { socket, policy, limits, worker, clock, logger } = this.#options;
    if (this.#outlivesWorker(assignment)) this.#instanceHint.set(true);
    else this.#reaper ??= new ContainerReaper(socket, worker.start, logger);

    const { id: existingId = null, stopMark = null } = this.#recovered.get(epoch) ?? {};
    this.#recovered.delete(epoch);

    const { lease, volumes = [] } = resources;
    if (assignment.instance !== undefined) {
      for (const { path } of volumes) this.#volumePaths.add(path);
    }

    // The directory for files is '', because each file is at its own path in the container.
    // `positions` says where secrets were filled in, so that an adopting worker can mask them.
    const { run: resolved, fill, files, positions } = resolveRun(run, assignment, resources, '');
    const network = this.#joinNetwork(assignment, run);
    if (assignment.isTemporary) this.#temporaryCount += 1;
    const attempt = new ContainerAttempt(assignment, resolved, existingId, hooks, {
      network,
      fill,
      files,
      docker: this.#docker,
      images: this.images,
      detourFolders: this.#detourFolders,
      policy,
      limits,
      clock,
      logger,
      nodeId: () => worker.nodeId,
      labels: createLabels(worker, this.#clusterId, assignment, run, resources),
      containerName: this.#containerName(assignment),
      stopMark,
      isAdoptable: this.#outlivesWorker(assignment),
      isRestart: resources.instance?.isRestart === true,
      exits: this.#exits,
      waitForEngine: () => this.#waitForEngine(),
      isEngineSilent: () => !this.available,
      probeEngine: () => this.#sweepWithin(SWEEP_SOON_MS),
      ...this.#buildEnvironment(assignment, resources, { files, positions }),
      volumes: volumes.map(({ path, target, readOnly, shared }) => ({
        source: path,
        target: target as string,
        readOnly,
        shared,
      })),
      restoredFiles: resources.restoredFiles,
      execUser: resources.execUser ?? null,
      ports: resources.instance?.ports ?? [],
      watchdog: lease === undefined ? null : new Watchdog(assignment, lease, clock),
    });

    void attempt.done.then(() => this.#sweepWithin(SWEEP_SOON_MS));
    void attempt.done.then(() => network?.leave());
    return attempt;
  }

  #buildEnvironment(
    { config }: Assignment,
    resources: AttemptResources,
    { files, positions }: Pick<ReturnType<typeof resolveRun>, 'files' | 'positions'>,
  ): Pick<AttemptContext, 'defaults' | 'variables'> {
    const inherited = Object.fromEntries(
      Object.entries(process.env).filter(([name]) => GPU_VARIABLES.includes(name)),
    ) as Record<string, string>;
    const noGpusVisible = this.#options.hasGpus() ? toGpuVariables([], inherited) : {};

    // The variables must name each volume by its path inside the container.
    const { volumes = [] } = resources;
    const mounted = volumes.map((volume) => ({ ...volume, path: volume.target as string }));

    return {
      defaults: { ...inherited, ...noGpusVisible },
      variables: {
        ...toEnvironment({ ...resources, volumes: mounted }, inherited, config),
        ...(files.length > 0 && { [FILES_VARIABLE]: '' }),
        ...(positions !== null && { [POSITIONS_VARIABLE]: positions }),
      },
    };
  }

  /** The attempt of a preflight ends when it has created and checked its container. */
  readonly preflight = this.start;

  /** Removes `data` from the directory of a deleted volume. Throws the engine's errors. */
  removeVolumeData(path: string): Promise<void> {
    return removeData(this.#docker, path);
  }

  get #clusterId(): string {
    return this.#options.worker.cluster?.id ?? this.#adoptedClusterId;
  }

  /** Only instances have a host name: a migration must not get the requests for its service. */
  #joinNetwork({ application, instance }: Assignment, run: ContainerRun): NetworkMembership | null {
    if (application === undefined || !joinsNetwork(run)) return null;
    const service = instance === undefined ? null : toLocalName(application, instance.service);
    return this.networks.join(this.#clusterId, application, service, run, instance);
  }

  /** Removes the containers that are left, except those of detached attempts. */
  async close(isDetached: (epoch: number) => boolean): Promise<void> {
    this.#closed = true;
    this.#timer?.cancel();
    if (this.#engineState !== 'silent')
      await waitAtMost(this.#options.clock, LAST_SWEEP_MS, this.#sweepLast(isDetached));
    this.#docker.close();
  }

  /**
   * If the engine is down, the reaper stays, and removes the containers when the engine returns.
   */
  async #sweepLast(isDetached: (epoch: number) => boolean): Promise<void> {
    await this.#sweeping;
    if (this.available) await this.#sweep(isDetached);
    if (this.available) this.#reaper?.close();
  }

  #outlivesWorker({ instance, run, leaseDuration, isTemporary }: Assignment): boolean {
    if (isTemporary) return false;
    const isExclusive = leaseDuration !== undefined;
    return instance !== undefined && isAdoptable(run, isExclusive) && this.#options.worker.isStored;
  }

  /** The reaper removes the containers whose name ends with this start of the worker. */
  #containerName(assignment: Assignment): string {
    const { key, start } = this.#options.worker;
    const owner = this.#outlivesWorker(assignment) ? `${key.slice(0, 8)}.instance` : start;
    // One attempt of a restore has several containers, which all stay until that attempt has ended.
    const suffix = assignment.isTemporary ? `-${this.#temporaryCount}` : '';
    return `quorate-${assignment.epoch}${suffix}.${owner}`;
  }

  #waitForEngine(): Promise<void> {
    return new Promise((resolve) => {
      this.#engineWaiters.push(resolve);
      this.networks.setEngineSilent(true);
      this.#sweepWithin(0);
    });
  }

  /** Sweeps after `ms`, or earlier if a sweep is planned. */
  #sweepWithin(ms: number): void {
    const { clock, isNeeded } = this.#options;
    const sweepAt = clock.nowMs() + ms;
    if (this.#closed || sweepAt >= this.#nextSweepAt) return;

    this.#nextSweepAt = sweepAt;
    this.#timer?.cancel();
    this.#timer = clock.after(ms, () => {
      this.#nextSweepAt = Number.POSITIVE_INFINITY;
      this.#sweeping = this.#sweeping.then(() => this.#sweep(isNeeded));
    });
  }

  /** Removes the containers of this worker for which `shouldKeep` is false. Never rejects. */
  async #sweep(shouldKeep: (epoch: number) => boolean): Promise<void> {
    const hadFirewall = this.networks.hasFirewall;
    const { isAvailable, containers } = await this.#listAndAdopt();

    const retained = containers.filter(({ Labels }) => shouldKeep(Number(Labels[EPOCH_LABEL])));
    const leavesNothingBehind = this.#closed && isAvailable && retained.length === 0;
    if (leavesNothingBehind) this.#instanceHint.set(false);
    await this.#removeAll(containers.filter((container) => !retained.includes(container)));
    for (const path of this.#volumePaths) await pruneVolumeFiles(path, shouldKeep);
    // Until the engine has responded, the attempts of an earlier process are not known.
    if (isAvailable) this.#detourFolders.prune(shouldKeep);

    const hasEngineChanged = this.#updateEngineState(isAvailable);
    if (hasEngineChanged || hadFirewall !== this.networks.hasFirewall) this.#options.onChange();
    if (isAvailable) await this.networks.sweep(retained);

    const awaitsRemoval = retained.some(({ State }) => State === 'exited');
    const awaitsEngine = this.#engineWaiters.length > 0;
    this.#sweepWithin(awaitsRemoval || awaitsEngine ? SWEEP_SOON_MS : SWEEP_MS);
  }

  /** Lists this worker's containers. The first time that the engine responds, it adopts them. */
  async #listAndAdopt(): Promise<{ isAvailable: boolean; containers: ContainerSummary[] }> {
    const { worker, logger } = this.#options;
    try {
      const timeoutMs = this.#engineState === 'notAsked' ? FIRST_LIST_TIMEOUT_MS : LIST_TIMEOUT_MS;
      const containers = await this.#docker.containers.list(
        `${WORKER_LABEL}=${worker.key}`,
        timeoutMs,
      );
      await this.networks.inspectEngine();
      if (!this.#isAdoptionDone) await this.#adopt(containers);
      return { isAvailable: true, containers };
    } catch (error) {
      // Most machines have no engine, so its absence at the start is not a warning.
      if (this.#engineState !== 'silent' && !this.#closed)
        logger.log(
          this.#engineState === 'notAsked' ? 'info' : 'warn',
          `the container engine at ${this.#docker.socket} does not respond: no containers are started here until it does`,
          { error: (error as Error).message },
        );
      return { isAvailable: false, containers: [] };
    }
  }

  /** Records whether the engine responds. Returns true if the node's registration must change. */
  #updateEngineState(isAvailable: boolean): boolean {
    this.networks.setEngineSilent(!isAvailable);
    if (isAvailable) {
      for (const resolve of this.#engineWaiters.splice(0)) resolve();
    }

    const wasAvailable = this.available;
    this.#engineState = isAvailable ? 'available' : 'silent';
    if (isAvailable && !wasAvailable) void this.#readInfo();

    const wasReported = this.#isSilenceReported;
    this.#trackSilence();
    return isAvailable !== wasAvailable || wasReported !== this.#isSilenceReported;
  }

  /**
   * Most machines have no engine, so silence is a problem only where an engine has worked before.
   */
  #trackSilence(): void {
    const nowMs = this.#options.clock.nowMs();
    if (this.available) {
      this.#silentSince = null;
      this.#isSilenceReported = false;
      return;
    }

    this.#silentSince ??= nowMs;
    const hasWorked = this.#isAdoptionDone || this.images.hasAny;
    this.#isSilenceReported = hasWorked && nowMs - this.#silentSince >= SILENCE_REPORT_MS;
  }

  async #removeAll(containers: readonly ContainerSummary[]): Promise<void> {
    const { logger } = this.#options;
    const removals = containers.map((container) => this.#remove(container));
    for (const removal of await Promise.allSettled(removals)) {
      if (removal.status === 'rejected')
        logger.log('warn', 'a container could not be removed: the worker will try again', {
          error: String(removal.reason),
        });
    }
  }

  async #remove({ Id, State }: ContainerSummary): Promise<void> {
    // In a forced removal, Podman 5.8.2 would wait for the container's whole stop timeout.
    if (State === 'running' && (await this.#docker.isPodman()))
      await this.#docker.containers.stop(Id, DEFAULT_STOP_SECONDS);
    await this.#docker.containers.remove(Id);
  }

  async #readInfo(): Promise<void> {
    const { logger, onChange } = this.#options;
    const info = await this.#docker.getInfo().catch(() => null);
    this.dataDir = info && (await findImageDirectory(info));
    if (info === null || limitsMemory(info) === this.limitsMemory) return;

    this.limitsMemory = limitsMemory(info);
    if (!this.limitsMemory)
      logger.log(
        'warn',
        `the container engine cannot enforce memory limits, so one container can use all the memory of this machine: ${MEMORY_LIMIT_ADVICE}`,
        { code: 'memoryLimitUnenforced' },
      );
    onChange();
  }

  async #adopt(listed: readonly ContainerSummary[]): Promise<void> {
    const found = await Promise.all(listed.map((container) => this.#recover(container)));
    this.#isAdoptionDone = true;

    const attempts = found.filter((attempt) => attempt !== null);
    // If a task has two attempts, the newer one must be started last.
    attempts.sort((a, b) => a.assignment.epoch - b.assignment.epoch);
    for (const attempt of attempts) this.#options.onAdopted(attempt);
  }

  /** Returns null for a container that must be removed. Rejects if the engine does not respond. */
  async #recover({ Id, State, Created, Labels }: ContainerSummary): Promise<AdoptedAttempt | null> {
    const { policy, clock, logger } = this.#options;
    // A late call of the earlier process could still start this container.
    if (State === 'created') return null;

    try {
      const labelled = parseLabels(Labels);
      // The watchdog of an exclusive attempt belongs to the earlier process, and will kill the
      // container.
      if (labelled.assignment.leaseDuration !== undefined) return null;
      // The restore that was loading a dump in this container begins again.
      if (labelled.assignment.isTemporary) return null;

      // Rename the container, so that the reaper of the earlier process does not remove it.
      const name = this.#containerName(labelled.assignment);
      const stopMark = await renameKeepingMark(this.#docker, Id, name);
      const { assignment, resources } = await recoverAttempt(
        this.#docker,
        this.images,
        Id,
        labelled,
        policy,
      );

      this.#adoptedClusterId = Labels[CLUSTER_LABEL] ?? '';
      this.#recovered.set(assignment.epoch, { id: Id, stopMark });
      return { assignment, ranMs: Math.max(0, clock.wallMs() - Created * 1000), resources };
    } catch (error) {
      if (error instanceof DockerUnavailableError) throw error;
      if (error instanceof PolicyError) {
        const message = `the container of ${Labels['quorate.task']} is not adopted: ${error.message}`;
        logger.log('warn', message, { code: error.code });
        await this.#docker.containers.stop(Id, DEFAULT_STOP_SECONDS).catch(() => {});
      }
      return null;
    }
  }
}
