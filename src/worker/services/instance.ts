/*
 * The attempt of a service's instance, such as one copy of a web server. `#runToEnd` has its steps:
 *
 *   1. Take ports and lock directories. An *adopted* instance, which an earlier process of the
 *      worker has started, keeps the ones that it has.
 *   2. Start a *run* of the program or container, and check its health. While the instance is
 *      healthy it is *listed*, which means that proxies send requests to it.
 *   3. If the run exits, the attempt ends, and the cluster replaces the instance. But if no manager
 *      responds, the worker starts another run itself, which is a *restart in place*.
 *
 * An instance that must stop is first unlisted, and gets its signal only after its shutdown delay.
 * That gives the proxies time to stop sending requests.
 */

import { setMaxListeners } from 'node:events';
import { toLocalName } from '../../model/application.ts';
import {
  type InstanceOptions,
  type InstanceStatus,
  type Port,
  PROVEN_START_MS,
} from '../../model/service.ts';
import { isWildcardAddress } from '../../model/services/addresses.ts';
import { getMaxStopWait, type StopOrderEntry } from '../../model/services/stop-order.ts';
import type { VolumeRef } from '../../model/volume.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { type Clock, pause, type Timer, waitAtMost } from '../../shared/clock.ts';
import type { Endpoint } from '../../shared/endpoint.ts';
import {
  type CommandRunner,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  failure,
  type RunningAttempt,
  type StartedContainer,
  type StopReason,
  stoppedBeforeStart,
} from '../executors/executor.ts';
import { AttemptOutput } from '../executors/output.ts';
import type {
  AttemptResources,
  InstanceResources,
  PortBinding,
} from '../resources/attempt-resources.ts';
import type { Writer } from '../resources/directories.ts';
import { type DirectoryLocks, toWriter } from '../resources/directory-locks.ts';
import { resolveRun } from '../resources/resolve-run.ts';
import type { ExecTarget } from './exec-session.ts';
import { type CheckTarget, watchHealth } from './health.ts';
import { type PortPool, waitUntilFree } from './ports.ts';

/** What all instances of a worker share. */
export interface InstanceHost {
  readonly ports: PortPool;
  readonly directories: DirectoryLocks;
  /** The instances that have not ended. Each instance adds and removes itself. */
  readonly instances: Set<InstanceAttempt>;
  /** Where others reach this machine. */
  getAddress(): Promise<string>;
  /**
   * The IP address at which a container publishes this port, on a node with this address, or null
   * for none.
   */
  getBindAddress(address: string, port: Port): Promise<string | null>;
  readonly clock: Clock;
}

export interface InstanceLaunch {
  readonly assignment: Assignment;
  readonly options: InstanceOptions;
  readonly executor: Executor;
  readonly hooks: ExecutorHooks;
  /** Has `instance` only if the instance is adopted from an earlier process of the worker. */
  readonly resources: AttemptResources;
  /** How long an adopted instance has run under the earlier process. */
  readonly ranMs: number;
  /**
   * Called when the health has changed. `onAccepted` is called if the cluster stores this status.
   */
  report(status: InstanceStatus, onAccepted?: () => void): void;
}

/** The backoff doubles with each restart in place, and is reset by a run that lasts STABLE_MS. */
const MIN_BACKOFF_MS = 1000;
const MAX_BACKOFF_MS = 60_000;
const STABLE_MS = 120_000;
/** The output of a check can differ each time, and each report is a write to the cluster's log. */
const MESSAGE_INTERVAL_MS = 5000;

/**
 * If a port is published at one specific address, the check must use that address, because the
 * node's advertised address may not lead to the port.
 */
function getCheckEndpoint({ address, ports }: InstanceResources, name: string): Endpoint {
  const { bindAddress, hostPort } = ports.find((port) => port.name === name) as PortBinding;
  const isAnywhere = bindAddress === null || isWildcardAddress(bindAddress);
  return { host: isAnywhere ? address : bindAddress, port: hostPort };
}

function getPrivateEndpoint(container: StartedContainer | undefined, port: number): Endpoint {
  if (container?.address) return { host: container.address, port };
  throw new Error(
    `the container has no address at which to check port ${port}: check it with a command`,
  );
}

export class InstanceAttempt implements RunningAttempt, StopOrderEntry {
  readonly done: Promise<ExecutionOutcome>;
  readonly service: string;
  /** The services that this instance depends on. The list can change while the instance runs. */
  dependsOn: readonly string[];
  /**
   * The longest time from unlisting the instance to killing it, apart from waiting for dependents.
   */
  readonly stopMs: number;
  readonly #launch: InstanceLaunch;
  readonly #host: InstanceHost;
  /** The directories to which this instance writes, for locking them. */
  readonly #writer: Writer;
  /** The ports that the instance has taken on this machine, by name. */
  readonly #ports: Record<string, number> = {};
  #address = '';
  /** What the current run was started with. */
  #resources: AttemptResources | null = null;
  /** The executor's handle for the latest run, or null before the first run. */
  #run: RunningAttempt | null = null;
  /** Aborts at the end of the current run. null unless its program or container runs. */
  #runLifetime: AbortController | null = null;
  /** Set if processes have outlived the latest run. Resolves when they have ended too. */
  #leftover: Promise<void> | null = null;
  /** Ends what goes on beside the run: the wait for its mounts, its checks, or its backoff. */
  #activity = new AbortController();
  /** null before the first report of this process. */
  #health: InstanceStatus['health'] | null = null;
  /** The message of the last report, and when that report was made. */
  #reported: { readonly message: string | null; readonly atMs: number } = {
    message: null,
    atMs: 0,
  };
  /** Once the digest is known, every restart in place uses exactly that image. */
  #imageDigest: string | null;
  #imageVolumes: readonly string[] | undefined;
  #restarts = 0;
  /** Whether any run has started, here or under an earlier process of the worker. */
  #hasStarted: boolean;
  /** Whether proxies may ever have known the instance. This is assumed for an adopted instance. */
  #wasListed: boolean;
  #stopReason: StopReason | null = null;
  /** The time from the signal to the kill: the shortest that `unlistAndStop` was given. */
  #graceMs = Number.POSITIVE_INFINITY;
  /** When the shutdown delay ends. A second request to stop can only bring this time forward. */
  #signalAt = Number.POSITIVE_INFINITY;
  #delayTimer: Timer | null = null;

  constructor(launch: InstanceLaunch, host: InstanceHost) {
    this.#launch = launch;
    this.#host = host;
    this.service = launch.options.service;
    this.dependsOn = launch.options.dependsOn ?? [];
    this.stopMs = launch.options.shutdownDelay + launch.assignment.stopTimeout;
    host.instances.add(this);
    this.#writer = toWriter(launch.assignment);
    this.#imageDigest = launch.options.imageDigest;
    this.#hasStarted = this.#isAdopted;
    this.#wasListed = this.#isAdopted;

    this.done = this.#runToEnd()
      .catch((error: Error) => failure(`the instance could not be started: ${error.message}`))
      .finally(() => {
        host.instances.delete(this);
        this.#activity.abort();
        this.#delayTimer?.cancel();
        for (const port of Object.values(this.#ports)) host.ports.release(port);
        const unlock = (): void => host.directories.release(this.#writer);
        if (this.#leftover === null) unlock();
        else void this.#leftover.then(unlock);
      });
  }

  get isAdoptable(): boolean {
    return this.#hasStarted && this.#run?.isAdoptable === true;
  }

  get execTarget(): ExecTarget | null {
    const start = this.#run?.startCommand?.bind(this.#run);
    return start && this.#runLifetime ? { start, ended: this.#runLifetime.signal } : null;
  }

  get isHealthy(): boolean {
    return this.#health === 'healthy' && this.#runLifetime !== null && this.#stopReason === null;
  }

  get volumes(): NonNullable<Assignment['volumes']> {
    return this.#launch.assignment.volumes ?? [];
  }

  get secrets(): AttemptResources['secrets'] {
    return this.#launch.resources.secrets;
  }

  /**
   * Fills references such as `${ports.db}` into a command, as for the command of a health check.
   * `findPath` locates the volumes, unless the instance was launched with their paths.
   */
  fillReferences(argv: readonly string[], findPath: (volume: VolumeRef) => string): string[] {
    const { assignment } = this.#launch;
    const resources = this.#resources ?? this.#launch.resources;
    const volumes =
      resources.volumes ??
      this.volumes.map((use) => ({
        ...use,
        path: findPath(use),
        localName: toLocalName(assignment.application, use.name),
      }));
    // Only `fill` is needed, so the run and the directory for its files are empty.
    return argv.map(resolveRun({}, assignment, { ...resources, volumes }, '').fill);
  }

  measure(): ReturnType<NonNullable<RunningAttempt['measure']>> {
    return this.#run?.measure?.();
  }

  /** The longest time for which this instance may wait for its dependents before it stops. */
  get maxStopWaitMs(): number {
    return getMaxStopWait(this.service, [...this.#host.instances]);
  }

  /** Stops watching the instance, but leaves it running for the worker's next process to adopt. */
  detach(): void {
    this.#host.instances.delete(this);
    this.#activity.abort();
    this.#delayTimer?.cancel();
    this.#stopReason ??= 'shutdown';
    this.#run?.detach?.();
  }

  /** Signals the instance at once, without waiting for its `shutdownDelay` or its dependents. */
  stop(reason: StopReason, graceMs: number): void {
    this.#stopReason ??= reason;
    this.#activity.abort();
    this.#run?.stop(this.#stopReason, graceMs);
  }

  /**
   * Unlists the instance from discovery, and stops it after `shutdownDelay` (at most `maxDelayMs`),
   * and after those of its dependents on this node that are stopping too.
   */
  unlistAndStop(reason: StopReason, graceMs: number, maxDelayMs: number): void {
    // No delay is needed if no proxy has ever known the instance. And no delay is allowed if the
    // cluster has already given up an exclusive instance.
    if (!this.#wasListed || (reason === 'superseded' && this.#isExclusive)) {
      this.stop(reason, graceMs);
      return;
    }

    const { clock } = this.#host;
    // A cancelled instance needs no report, because the cluster has already unlisted it.
    if (this.#stopReason === null && reason !== 'cancelled') this.#setHealth('stopping', null);
    this.#stopReason ??= reason;
    this.#activity.abort();
    this.#graceMs = Math.min(this.#graceMs, graceMs);

    const delayMs = Math.min(this.#launch.options.shutdownDelay, maxDelayMs);
    if (clock.nowMs() + delayMs >= this.#signalAt) return;
    this.#signalAt = clock.nowMs() + delayMs;
    this.#delayTimer?.cancel();
    this.#delayTimer = clock.after(delayMs, () => void this.#stopAfterDependents(reason));
  }

  async #stopAfterDependents(reason: StopReason): Promise<void> {
    const { clock, instances } = this.#host;
    const deadline = clock.nowMs() + this.maxStopWaitMs;
    while (instances.has(this)) {
      const dependent = [...instances].find(
        (other) => other.#stopReason !== null && other.dependsOn.includes(this.service),
      );
      const leftMs = deadline - clock.nowMs();
      if (dependent === undefined || leftMs <= 0) return this.stop(reason, this.#graceMs);
      await waitAtMost(clock, leftMs, Promise.race([dependent.done, this.done]));
    }
  }

  leftover(): Promise<void> | null {
    return this.#leftover;
  }

  get #isAdopted(): boolean {
    return this.#launch.resources.instance !== undefined;
  }

  /** An exclusive instance may run only while it holds a lease from the cluster. */
  get #isExclusive(): boolean {
    return this.#launch.assignment.leaseDuration !== undefined;
  }

  /** Whether a container engine forwards ports of this machine to the instance. */
  get #isPublished(): boolean {
    const { run } = this.#launch.assignment;
    return run.type === 'container' && run.network !== 'host';
  }

  async #runToEnd(): Promise<ExecutionOutcome> {
    const { clock } = this.#host;
    // For an adopted container, nothing is awaited here. The container must reach its executor
    // before a stop can arrive, because only the executor can stop it.
    let resources = this.#keepAdoptedResources() ?? (await this.#takeResources());
    if (this.#stopReason !== null) return stoppedBeforeStart(this.#stopReason, 0);

    let backoffMs = MIN_BACKOFF_MS;
    for (;;) {
      const startedAt = clock.nowMs();
      this.#run = this.#startRun(resources);
      const outcome = await this.#run.done;

      this.#runLifetime?.abort();
      this.#runLifetime = null;
      this.#activity.abort();
      this.#leftover = this.#run.leftover?.() ?? null;

      if (clock.nowMs() - startedAt >= STABLE_MS) backoffMs = MIN_BACKOFF_MS;
      const reason = outcome.result.error ?? 'it ended with exit code 0';
      const mustRestart = await this.#backOffForRestart(reason, backoffMs);
      if (!mustRestart) return outcome;

      this.#restarts++;
      backoffMs = Math.min(2 * backoffMs, MAX_BACKOFF_MS);
      const instance = resources.instance as InstanceResources;
      resources = { ...resources, instance: { ...instance, isRestart: true } };
      const notice = `\n[quorate: no manager responds, so it is restarted in place: ${reason}]\n`;
      this.#launch.hooks.output.write('stderr', Buffer.from(notice));
    }
  }

  /** Returns null unless the instance is adopted. */
  #keepAdoptedResources(): AttemptResources | null {
    const { resources } = this.#launch;
    if (resources.instance === undefined) return null;
    this.#address = resources.instance.address;
    for (const { name, hostPort } of resources.instance.ports)
      this.#ports[name] = this.#host.ports.keep(hostPort);
    this.#host.directories.keep(this.#writer);
    return resources;
  }

  async #takeResources(): Promise<AttemptResources> {
    const { assignment, options, resources } = this.#launch;
    const host = this.#host;
    const address = await host.getAddress();
    this.#address = address;

    const ports: PortBinding[] = [];
    for (const port of options.ports) {
      const { name, containerPort, protocol } = port;
      const bindAddress = this.#isPublished ? await host.getBindAddress(address, port) : null;
      await waitUntilFree(port, bindAddress ?? address, host.clock, this.#activity.signal);
      const hostPort = port.static
        ? host.ports.keep(port.static)
        : await host.ports.take(protocol, options.staticPorts);
      this.#ports[name] = hostPort;
      ports.push({
        name,
        bindAddress,
        hostPort,
        port: containerPort ?? hostPort,
        ...(protocol && { protocol }),
      });
    }

    await host.directories.acquire(this.#writer, this.#activity.signal, (reason) =>
      this.#setHealth('waiting', reason),
    );
    const { stopTimeout } = assignment;
    return { ...resources, instance: { service: options.service, stopTimeout, address, ports } };
  }

  #startRun(resources: AttemptResources): RunningAttempt {
    const { assignment, options, executor, hooks } = this.#launch;
    this.#resources = resources;
    const isAdoptedRun = this.#isAdopted && this.#restarts === 0;
    this.#activity = new AbortController();
    const { signal } = this.#activity;

    let startedContainer: StartedContainer | undefined;
    let hasExited = false;
    const onStarted = (container?: StartedContainer): void => {
      startedContainer = container;
      this.#hasStarted = true;
      this.#runLifetime = new AbortController();
      // Each command that runs in the instance listens to this signal.
      setMaxListeners(0, this.#runLifetime.signal);
      this.#imageDigest ??= container?.imageDigest ?? null;
      this.#imageVolumes = container?.imageVolumes;
      if (signal.aborted) return;

      signal.addEventListener('abort', () => container?.setHealthy?.(false));
      // An adopted instance stays as it is listed until its checks have a verdict.
      if (!isAdoptedRun) this.#setHealth('starting', null);

      void watchHealth({
        ...this.#describeForChecks(resources, container),
        ranMs: isAdoptedRun ? this.#launch.ranMs : 0,
        signal,
        report: (health, message) => {
          if (hasExited && health !== 'unhealthy') return;
          container?.setHealthy?.(health === 'healthy');
          this.#setHealth(health, message);
        },
      });
    };

    // If the container exits while the engine is down, the run has no outcome yet. The instance is
    // unlisted at once, but only its checks can make it unhealthy. That way a short restart of the
    // engine does not move the replica.
    const onExited = (): void => {
      hasExited = true;
      startedContainer?.setHealthy?.(false);
      if (!signal.aborted && this.#health !== 'unhealthy')
        this.#setHealth('restarting', 'its container has exited');
    };
    const onWaiting = (reason: string): void => {
      if (!this.#hasStarted) this.#setHealth('waiting', reason);
    };

    const pinned = { ...assignment, instance: { ...options, imageDigest: this.#imageDigest } };
    return executor.start(pinned, { ...hooks, onStarted, onExited, onWaiting }, resources);
  }

  #describeForChecks(
    resources: AttemptResources,
    container: StartedContainer | undefined,
  ): Omit<CheckTarget, 'ranMs' | 'signal' | 'report'> {
    const { options } = this.#launch;
    // An instance that has been healthy before gets more time, to recover from its crash.
    const isRecovery = this.#wasListed && resources.instance?.isRestart === true;
    const healthyDeadline = Math.max(options.healthyDeadline, isRecovery ? PROVEN_START_MS : 0);

    return {
      options: { ...options, healthyDeadline },
      imageCheck: container?.healthCheck ?? null,
      isPublished: this.#isPublished,
      clock: this.#host.clock,
      runCommand: container?.exec ?? ((...rest) => this.#runProgram(resources, ...rest)),
      getEndpoint: (port) =>
        typeof port === 'number'
          ? getPrivateEndpoint(container, port)
          : getCheckEndpoint(resources.instance as InstanceResources, port),
    };
  }

  /**
   * Decides whether to restart an instance that has exited. It first reports the health
   * `restarting`. If the cluster stores that report within the backoff, the managers are reachable,
   * and will replace the instance. Otherwise the instance is restarted in place.
   *
   * The outcome cannot be used for this test. Once sent, it could arrive late, and end an instance
   * that is serving again.
   */
  async #backOffForRestart(reason: string, backoffMs: number): Promise<boolean> {
    if (!this.#hasStarted || this.#isExclusive) return false;
    if (this.#stopReason !== null || this.#leftover !== null) return false;

    const backoff = new AbortController();
    this.#activity = backoff;
    this.#health = 'restarting';
    this.#report(reason, () => backoff.abort());
    await pause(this.#host.clock, backoffMs, backoff.signal);
    return !backoff.signal.aborted;
  }

  /** Runs a check as the instance's user, with its environment and limits. */
  async #runProgram(
    { lease: _, ...resources }: AttemptResources,
    ...[argv, signal, onStarted]: Parameters<CommandRunner>
  ): ReturnType<CommandRunner> {
    const { assignment: own, executor } = this.#launch;
    const assignment = { ...own, run: { ...own.run, argv } as Assignment['run'] };
    const hooks = { progress() {}, output: new AttemptOutput(assignment, null) };

    const check = executor.start(assignment, hooks, { ...resources, isCheck: true });
    signal.addEventListener('abort', () => check.stop('timeout', 0));
    // The exit of a program is seen without delay, so a check that is not done is still running.
    onStarted(async () => true);
    const { state, result } = await check.done;
    return { error: state === 'succeeded' ? null : (result.error ?? state), output: result.output };
  }

  #setHealth(health: InstanceStatus['health'], message: string | null): void {
    const hasNews = health === 'starting' && this.#isNewMessage(message);
    if (health === this.#health && !hasNews) return;
    this.#health = health;
    this.#wasListed ||= health === 'healthy';
    this.#report(message);
  }

  /** A start can fail its checks for minutes, and users need to know why before it is given up. */
  #isNewMessage(message: string | null): boolean {
    const { message: last, atMs } = this.#reported;
    if (message === last) return false;
    return last === null || this.#host.clock.nowMs() - atMs >= MESSAGE_INTERVAL_MS;
  }

  #report(message: string | null, onAccepted?: () => void): void {
    this.#reported = { message, atMs: this.#host.clock.nowMs() };
    const status = {
      health: this.#health as InstanceStatus['health'],
      message,
      host: this.#address,
      ports: this.#ports,
      restarts: this.#restarts,
      ...(this.#imageVolumes && { imageVolumes: this.#imageVolumes }),
      ...(this.#imageDigest !== null && { imageDigest: this.#imageDigest }),
    };
    this.#launch.report(status, onAccepted);
  }
}
