import { joinsNetwork } from '../../../model/addresses.js';
import { toLocalName } from '../../../model/application.js';
import type { ContainerRun } from '../../../model/model.js';
import { MEMORY_LIMIT_ADVICE } from '../../../model/node-usage.js';
import { ENGINE_OPTION_NAMES } from '../../../model/options/engine.js';
import { mapRunTexts, SERVICE_REFERENCE } from '../../../model/parameters.js';
import { isSecretId } from '../../../model/secret.js';
import { isAdoptable } from '../../../model/service.js';
import type { MonotonicTime } from '../../../model/time.js';
import type { Assignment, RegisterBody } from '../../../protocol/schemas/workers.js';
import type { ClusterRef } from '../../../protocol/timeline.js';
import { type Clock, sleep, type Timer, waitAtMost } from '../../../shared/clock.js';
import type { Logger } from '../../../shared/logger.js';
import {
  type AttemptResources,
  FILES_VARIABLE,
  NO_ATTEMPT_RESOURCES,
  toEnvironment,
} from '../../resources/attempt-resources.js';
import { GPU_VARIABLES, toGpuVariables } from '../../resources/gpus.js';
import { POSITIONS_VARIABLE, recoverSecrets, resolveRun } from '../../resources/resolve-run.js';
import {
  type AdoptedAttempt,
  type Executor,
  type ExecutorHooks,
  failure,
  finishedAttempt,
  type RunningAttempt,
} from '../executor.js';
import { Watchdog } from '../watchdog.js';
import { ContainerAttempt } from './attempt.js';
import {
  type ContainerSummary,
  DockerClient,
  DockerUnavailableError,
  limitsMemory,
} from './client.js';
import type { AttemptContext } from './context.js';
import { DEFAULT_STOP_SECONDS } from './create-request.js';
import { findDigest } from './image.js';
import { InstanceHint } from './instance-hint.js';
import { removeData } from './mounts/remove-data.js';
import { pruneVolumeFiles } from './mounts/volume-files.js';
import { ApplicationNetworks, type NetworkMembership } from './networks/networks.js';
import { applyPolicy, type ContainerPolicy, PolicyError } from './policy.js';
import { ExitWatch } from './process-exit.js';
import { PulledImages } from './pulled-images.js';
import { ContainerReaper } from './reaper.js';
import { fetchValueFile } from './results-archive.js';
import { renameKeepingMark, type StopMark } from './stop-marks.js';

export interface ContainerExecutorOptions {
  /** The engine's unix socket. */
  readonly socket: string;
  readonly policy: ContainerPolicy;
  readonly imageRetentionMs: number;
  readonly limits: AttemptContext['limits'];
  /** Whether this node has GPUs. If so, a container sees only those allocated to its task. */
  readonly hasGpus: () => boolean;
  /**
   * `key` stays the same over restarts of the worker, and `start` is new each time (hexadecimal).
   * `cluster` is null before the first registration. Unless the key `isStored`, no later process
   * can adopt a container.
   */
  readonly worker: {
    readonly key: string;
    readonly isStored: boolean;
    readonly hostsDir: string | null;
    readonly start: string;
    readonly nodeId: string;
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

const WORKER = 'quorate.worker';
const EPOCH = 'quorate.epoch';
const ASSIGNMENT = 'quorate.assignment';
const RESOURCES = 'quorate.resources';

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

/**
 * Runs attempts in containers. It lists the containers of this worker at intervals, and removes
 * those that are not needed any more. While the engine does not respond, the worker does not offer
 * to run containers.
 */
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
  /** Containers of an earlier process of this worker, by epoch. */
  readonly #recovered = new Map<number, { id: string; stopMark: StopMark | null }>();
  /**
   * The volumes of this node's instances. Each sweep prunes the files that are kept beside them.
   */
  readonly #volumePaths = new Set<string>();
  #instanceHint = new InstanceHint();
  #hasAdopted = false;
  /** The cluster of the adopted containers, which may restart before any manager has responded. */
  #adoptedClusterId = '';
  /** null until the first container is started. */
  #reaper: ContainerReaper | null = null;
  /** null until the engine has been asked for the first time. */
  #engineAvailable: boolean | null = null;
  /** Null while the engine responds. */
  #silentSince: MonotonicTime | null = null;
  #isSilenceReported = false;
  #timer: Timer | null = null;
  #nextSweepAt = Number.POSITIVE_INFINITY;
  #sweeping: Promise<void> = Promise.resolve();
  /** Attempts that wait until the engine responds. */
  #engineWaiters: (() => void)[] = [];
  #temporaryCount = 0;
  #closed = false;

  constructor(options: ContainerExecutorOptions) {
    this.#options = options;
    this.#exits = new ExitWatch(options.clock);
    this.#docker = new DockerClient(options.socket, options.clock);
    this.networks = new ApplicationNetworks(this.#docker, options.worker, options.logger);
    this.images = new PulledImages(this.#docker, options);
  }

  /** Whether the engine responds. */
  get available(): boolean {
    return this.#engineAvailable === true;
  }

  /** What the node's registration says about the engine's problems, which become alerts. */
  get problems(): Pick<
    RegisterBody,
    'limitsContainerMemory' | 'silentEngine' | 'imageWithoutSpace'
  > {
    const image = this.images.withoutSpace;
    return {
      ...(!this.limitsMemory && { limitsContainerMemory: false }),
      ...(this.#isSilenceReported && { silentEngine: this.#docker.socket }),
      ...(image !== null && {
        imageWithoutSpace: { image, ...(this.dataDir !== null && { directory: this.dataDir }) },
      }),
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
    if (this.#hasAdopted || !this.#instanceHint.isSet) return;

    logger.log(
      'warn',
      `the containers of services may still be running, so the worker waits up to ${ADOPTION_WAIT_MS / 1000} s for the container engine before it takes tasks`,
    );
    while (!this.#hasAdopted && !isStopping()) {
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
    const { run, epoch, config } = assignment;
    if (run.type !== 'container')
      return finishedAttempt(failure(`container executor: cannot run a task of type ${run.type}`));

    const { socket, policy, limits, worker, clock, logger } = this.#options;
    if (this.#outlivesWorker(assignment)) this.#instanceHint.set(true);
    else this.#reaper ??= new ContainerReaper(socket, worker.start, logger);

    const { id: existingId = null, stopMark = null } = this.#recovered.get(epoch) ?? {};
    this.#recovered.delete(epoch);

    const inherited = Object.fromEntries(
      Object.entries(process.env).filter(([name]) => GPU_VARIABLES.includes(name)),
    ) as Record<string, string>;

    const { lease, volumes = [] } = resources;
    if (assignment.instance !== undefined)
      for (const { path } of volumes) this.#volumePaths.add(path);
    const inside = volumes.map((volume) => ({ ...volume, path: volume.target as string }));

    const { run: resolved, fill, files, positions } = resolveRun(run, assignment, resources, '');
    const network = this.#joinNetwork(assignment, run);
    const attempt = new ContainerAttempt(assignment, resolved, existingId, hooks, {
      network,
      fill,
      files,
      docker: this.#docker,
      images: this.images,
      policy,
      limits,
      clock,
      logger,
      nodeId: () => worker.nodeId,
      labels: this.#createLabels(assignment, run, resources),
      containerName: this.#containerName(assignment),
      stopMark,
      isAdoptable: this.#outlivesWorker(assignment),
      isRestart: resources.instance?.isRestart === true,
      exits: this.#exits,
      waitForEngine: () => this.#waitForEngine(),
      isEngineSilent: () => !this.available,
      probeEngine: () => this.#sweepWithin(SWEEP_SOON_MS),
      defaults: { ...inherited, ...(this.#options.hasGpus() ? toGpuVariables([], inherited) : {}) },
      variables: {
        ...toEnvironment({ ...resources, volumes: inside }, inherited, config),
        ...(files.length > 0 && { [FILES_VARIABLE]: '' }),
        ...(positions !== null && { [POSITIONS_VARIABLE]: positions }),
      },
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
    if (this.#engineAvailable !== false)
      await waitAtMost(this.#options.clock, LAST_SWEEP_MS, this.#sweepLast(isDetached));
    this.#docker.close();
  }

  /** If the engine is down, the reaper stays, and removes the containers when the engine returns. */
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
    const suffix = assignment.isTemporary ? `-${++this.#temporaryCount}` : '';
    return `quorate-${assignment.epoch}${suffix}.${owner}`;
  }

  /** Labels omit variables, secrets and file contents, because monitoring tools export labels. */
  #createLabels(
    { secretValues: _values, registryLogin: _login, ...assignment }: Assignment,
    { env: _, ...run }: ContainerRun,
    { devices, instance }: AttemptResources,
  ): Record<string, string> {
    const { key, nodeId } = this.#options.worker;
    const { config } = assignment;
    const { type, image, mounts, user, network, ulimits } = run;
    const options = Object.fromEntries(ENGINE_OPTION_NAMES.map((name) => [name, run[name]]));
    return {
      [WORKER]: key,
      'quorate.cluster': this.#clusterId,
      'quorate.node': nodeId,
      'quorate.task': assignment.taskId,
      [EPOCH]: String(assignment.epoch),
      [ASSIGNMENT]: JSON.stringify({
        ...assignment,
        config: config && {
          ...config,
          files: config.files?.map(({ content: _, ...file }) => file),
        },
        // An adopted instance may be restarted from this label, so it needs its whole `run`. A job
        // needs only the fields that the policy checks.
        run:
          instance === undefined
            ? { type, image, mounts, user, network, ulimits, ...options }
            : run,
      }),
      [RESOURCES]: JSON.stringify({ devices, instance }),
    };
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
    const { worker, logger, onChange } = this.#options;
    let listed: ContainerSummary[] = [];
    let isAvailable = true;
    const hadFirewall = this.networks.hasFirewall;

    try {
      const timeoutMs = this.#engineAvailable === null ? FIRST_LIST_TIMEOUT_MS : LIST_TIMEOUT_MS;
      listed = await this.#docker.list(`${WORKER}=${worker.key}`, timeoutMs);
      await this.networks.inspectEngine();
      if (!this.#hasAdopted) await this.#adopt(listed);
    } catch (error) {
      listed = [];
      isAvailable = false;
      // Most machines have no engine, so its absence at the start is not a warning.
      if (this.#engineAvailable !== false && !this.#closed)
        logger.log(
          this.#engineAvailable === null ? 'info' : 'warn',
          `the container engine at ${this.#docker.socket} does not respond: no containers are started here until it does`,
          { error: (error as Error).message },
        );
    }

    const retained = listed.filter(({ Labels }) => shouldKeep(Number(Labels[EPOCH])));
    if (this.#closed && isAvailable && retained.length === 0) this.#instanceHint.set(false);
    const unwanted = listed.filter((item) => !retained.includes(item));
    const removed = await Promise.allSettled(unwanted.map((each) => this.#remove(each)));
    for (const item of removed)
      if (item.status === 'rejected')
        logger.log('warn', 'a container could not be removed: the worker will try again', {
          error: String(item.reason),
        });
    for (const path of this.#volumePaths) await pruneVolumeFiles(path, shouldKeep);

    this.networks.setEngineSilent(!isAvailable);
    if (isAvailable) for (const resolve of this.#engineWaiters.splice(0)) resolve();
    const wasAvailable = this.#engineAvailable === true;
    this.#engineAvailable = isAvailable;
    if (isAvailable && !wasAvailable) void this.#readInfo();

    const wasReported = this.#isSilenceReported;
    this.#trackSilence();
    if (
      isAvailable !== wasAvailable ||
      wasReported !== this.#isSilenceReported ||
      hadFirewall !== this.networks.hasFirewall
    )
      onChange();

    if (isAvailable) await this.networks.sweep(retained);
    const soon = retained.some(({ State }) => State === 'exited') || this.#engineWaiters.length > 0;
    this.#sweepWithin(soon ? SWEEP_SOON_MS : SWEEP_MS);
  }

  /** Most machines have no engine, so silence is a problem only where an engine has worked before. */
  #trackSilence(): void {
    const nowMs = this.#options.clock.nowMs();
    this.#silentSince = this.available ? null : (this.#silentSince ?? nowMs);
    const hasWorked = this.#hasAdopted || this.images.hasAny;
    this.#isSilenceReported =
      hasWorked && nowMs - (this.#silentSince ?? nowMs) >= SILENCE_REPORT_MS;
  }

  async #remove({ Id, State }: ContainerSummary): Promise<void> {
    // Podman would wait for the container's whole stop timeout (findings/podman-forced-removal.sh).
    if (State === 'running' && (await this.#docker.isPodman()))
      await this.#docker.stop(Id, DEFAULT_STOP_SECONDS);
    await this.#docker.remove(Id);
  }

  async #readInfo(): Promise<void> {
    const { logger, onChange } = this.#options;
    const info = await this.#docker.getInfo().catch(() => null);
    this.dataDir = info?.DockerRootDir ?? null;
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
    this.#hasAdopted = true;
    // If a task has two attempts, the newer one must be started last.
    for (const attempt of found
      .filter((each) => each !== null)
      .sort((a, b) => a.assignment.epoch - b.assignment.epoch))
      this.#options.onAdopted(attempt);
  }

  /** Returns null for a container that must be removed. Rejects if the engine does not respond. */
  async #recover({ Id, State, Created, Labels }: ContainerSummary): Promise<AdoptedAttempt | null> {
    // A late call of the earlier process could still start this container.
    if (State === 'created') return null;

    try {
      const assignment = JSON.parse(Labels[ASSIGNMENT] ?? '') as Assignment;
      const resources = JSON.parse(Labels[RESOURCES] ?? '') as AttemptResources;
      // The watchdog of an exclusive attempt belongs to the earlier process, and will kill the
      // container.
      if (assignment.leaseDuration !== undefined) return null;
      // The restore that was loading a dump in this container begins again.
      if (assignment.isTemporary) return null;

      // Rename the container, so that the reaper of the earlier process does not remove it.
      const stopMark = await renameKeepingMark(this.#docker, Id, this.#containerName(assignment));
      const { Config, Image } = await this.#docker.inspect(Id);
      const { instance, run, config } = assignment as Assignment & { run: ContainerRun };

      // The worker may allow less than its predecessor did.
      const { user } = await applyPolicy(run, this.#options.policy, Boolean(config?.files?.length));
      if (user != null && user !== Config.User)
        throw new PolicyError('userNotAllowed', `it must now run as user ${user}`);

      // A restart in place must run the same image, wherever its tag points by then.
      const imageDigest =
        instance?.imageDigest ?? findDigest(run.image, await this.#docker.inspectImage(Image));
      const env = Object.fromEntries(Config.Env.map((each) => each.split(/=(.*)/s, 2)));

      // Recover the secrets that the container was started with. Those values must be masked in its
      // output, even if the secrets' files have changed since.
      const { secrets: entries = [] } = assignment;
      const secretEnv =
        config?.secretEnv ??
        Object.fromEntries(entries.filter((each) => !isSecretId(each)).map((name) => [name, name]));
      const secrets = Object.fromEntries(
        Object.entries(secretEnv).map(([name, secret]) => [secret, env[name]]),
      );

      const files = new Map<string, string>();
      for (const { target, secret } of config?.files ?? []) {
        const file = await fetchValueFile(this.#docker, Id, target);
        const content = typeof file === 'string' ? '' : Buffer.from(file).toString();
        files.set(target, content);
        if (secret !== undefined) secrets[secret] ??= content.trimEnd();
      }
      const filled = entries.some(isSecretId) ? recoverSecrets(env, files) : {};

      // The references in the container's variables have already been filled in. Escape whatever
      // looks like a reference, so that a restart does not fill in the variables a second time.
      const escaped = mapRunTexts({ env }, (text) => text.replace(SERVICE_REFERENCE, '$$$&'));
      this.#adoptedClusterId = Labels['quorate.cluster'] ?? '';
      this.#recovered.set(assignment.epoch, { id: Id, stopMark });
      return {
        assignment: {
          ...assignment,
          run: { ...run, env: config === undefined ? env : escaped.env },
          ...(instance && { instance: { ...instance, imageDigest } }),
        },
        ranMs: Math.max(0, this.#options.clock.wallMs() - Created * 1000),
        resources: { ...resources, secrets: { ...filled, ...secrets }, files },
      };
    } catch (error) {
      if (error instanceof DockerUnavailableError) throw error;
      if (error instanceof PolicyError) {
        const message = `the container of ${Labels['quorate.task']} is not adopted: ${error.message}`;
        this.#options.logger.log('warn', message, { code: error.code });
        await this.#docker.stop(Id, DEFAULT_STOP_SECONDS).catch(() => {});
      }
      return null;
    }
  }
}
