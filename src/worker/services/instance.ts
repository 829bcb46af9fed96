import { pause } from '../../client/retry.js';
import type { Clock, Timer } from '../../clock.js';
import type { HealthCheck, InstanceOptions, InstanceStatus } from '../../model/service.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import {
  type CommandRunner,
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  type ExecutorHooks,
  failure,
  formatStopReason,
  type RunningAttempt,
  type StopReason,
  stoppedState,
} from '../executors/executor.js';
import { AttemptOutput } from '../executors/output.js';
import type { AttemptResources, PortBinding } from '../resources/attempt-resources.js';
import { checkHttp, checkTcp } from './checks.js';
import type { PortPool } from './ports.js';

/** What all instances of a worker share. */
export interface InstanceHost {
  readonly ports: PortPool;
  /** Where others reach this machine. */
  getAddress(): Promise<string>;
  readonly clock: Clock;
}

export interface InstanceLaunch {
  /** A container keeps its assignment in a label, and so its `hostPorts` over a restart. */
  readonly assignment: Assignment & { readonly hostPorts?: InstanceStatus['ports'] };
  readonly options: InstanceOptions;
  readonly executor: Executor;
  readonly hooks: ExecutorHooks;
  readonly resources: AttemptResources;
  /** Called when the health has changed. */
  report(status: InstanceStatus): void;
}

/** A starting instance is checked at least this often, so that a rollout does not wait for it. */
const STARTING_INTERVAL_MS = 500;

/** The attempt of a service's instance: it has ports and health checks, and a delay before its end. */
export class InstanceAttempt implements RunningAttempt {
  readonly done: Promise<ExecutionOutcome>;
  readonly #launch: InstanceLaunch;
  readonly #host: InstanceHost;
  /** Ends the checks. */
  readonly #checking = new AbortController();
  readonly #ports: Record<string, number> = {};
  #address = '';
  #run: RunningAttempt | null = null;
  #health: InstanceStatus['health'] = 'starting';
  #wasListed: boolean;
  #stopReason: StopReason | null = null;
  #graceMs = Number.POSITIVE_INFINITY;
  #signalAt = Number.POSITIVE_INFINITY;
  #delay: Timer | null = null;

  constructor(launch: InstanceLaunch, host: InstanceHost) {
    this.#launch = launch;
    this.#host = host;
    this.#wasListed = launch.assignment.hostPorts !== undefined;
    this.done = this.#runToEnd()
      .catch((error: Error) => failure(`the instance could not be started: ${error.message}`))
      .finally(() => {
        this.#checking.abort();
        this.#delay?.cancel();
        for (const port of Object.values(this.#ports)) host.ports.release(port);
      });
  }

  /** Signals it at once. */
  stop(reason: StopReason, graceMs: number): void {
    this.#stopReason ??= reason;
    this.#checking.abort();
    this.#run?.stop(this.#stopReason, graceMs);
  }

  /**
   * Unlists the instance from discovery, and stops it after `shutdownDelay` (at most `maxDelayMs`).
   */
  unlistAndStop(reason: StopReason, graceMs: number, maxDelayMs: number): void {
    if (!this.#wasListed || reason === 'superseded') {
      this.stop(reason, graceMs);
      return;
    }
    const { clock } = this.#host;
    // A cancelled instance needs no report, because the cluster has already unlisted it.
    if (this.#stopReason === null && reason !== 'cancelled') this.#setHealth('stopping', null);
    this.#stopReason ??= reason;
    this.#checking.abort();
    this.#graceMs = Math.min(this.#graceMs, graceMs);
    const delayMs = Math.min(this.#launch.options.shutdownDelay, maxDelayMs);
    if (clock.nowMs() + delayMs >= this.#signalAt) return;
    this.#signalAt = clock.nowMs() + delayMs;
    this.#delay?.cancel();
    this.#delay = clock.after(delayMs, () => this.stop(reason, this.#graceMs));
  }

  leftover(): Promise<void> | null {
    return this.#run?.leftover?.() ?? null;
  }

  async #runToEnd(): Promise<ExecutionOutcome> {
    const { assignment, options, executor, hooks } = this.#launch;
    const { run, hostPorts } = assignment;
    const pool = this.#host.ports;
    this.#address = await this.#host.getAddress();
    const isPublished = run.type === 'container' && run.network !== 'host';
    const ports: PortBinding[] = [];
    for (const { name, containerPort } of options.ports) {
      const kept = hostPorts?.[name];
      const hostPort = kept === undefined ? await pool.take() : pool.keep(kept);
      this.#ports[name] = hostPort;
      const port = isPublished ? (containerPort ?? hostPort) : hostPort;
      ports.push({ name, host: this.#address, hostPort, port });
    }
    // A container from an earlier process (`hostPorts` is set) is already running, so even a
    // stopped attempt must go on to its executor, which alone can stop it.
    if (this.#stopReason !== null && hostPorts === undefined)
      return createOutcome(stoppedState(this.#stopReason), {
        error: `${formatStopReason(this.#stopReason, 0)} before it was started`,
      });
    const resources = { ...this.#launch.resources, ports };
    const started = { ...assignment, hostPorts: this.#ports };
    const runProgram: CommandRunner = (argv, signal) =>
      this.#runProgram({ ...run, argv } as Assignment['run'], resources, signal);
    const onStarted = (runCommand = runProgram): void =>
      void this.#watchHealth(runCommand, isPublished);
    this.#run = executor.start(started, { ...hooks, onStarted }, resources);
    if (this.#stopReason !== null) this.#run.stop(this.#stopReason, assignment.stopTimeout);
    return this.#run.done;
  }

  /** Runs a check as the instance's user, with its environment and limits. */
  async #runProgram(
    run: Assignment['run'],
    { lease: _, ...resources }: AttemptResources,
    signal: AbortSignal,
  ): ReturnType<CommandRunner> {
    const assignment = { ...this.#launch.assignment, run };
    const hooks = { progress() {}, output: new AttemptOutput(assignment, null) };
    const check = this.#launch.executor.start(assignment, hooks, { ...resources, isCheck: true });
    signal.addEventListener('abort', () => check.stop('timeout', 0));
    const { state, result } = await check.done;
    return { error: state === 'succeeded' ? null : (result.error ?? state), output: result.output };
  }

  async #watchHealth(runCommand: CommandRunner, isPublished: boolean): Promise<void> {
    const { healthCheck: check, healthyDeadline } = this.#launch.options;
    const { clock } = this.#host;
    const { signal } = this.#checking;
    if (check === null) {
      // Without a health check, wait briefly: a program that cannot start will have ended by then.
      await pause(clock, STARTING_INTERVAL_MS, signal);
      if (!signal.aborted) this.#setHealth('healthy', null);
      return;
    }
    const deadline = clock.nowMs() + healthyDeadline;
    let failures = 0;
    while (!signal.aborted) {
      const problem = await this.#checkInTime(check, runCommand, isPublished);
      if (signal.aborted) return;
      failures = problem === null ? 0 : failures + 1;
      if (problem === null) this.#setHealth('healthy', null);
      else if (this.#health !== 'starting') {
        if (failures >= check.failureThreshold) this.#setHealth('unhealthy', problem);
      } else if (clock.nowMs() >= deadline)
        this.#setHealth('unhealthy', `not healthy within ${healthyDeadline / 1000} s: ${problem}`);
      const limitMs = this.#health === 'starting' ? STARTING_INTERVAL_MS : check.interval;
      await pause(clock, Math.min(check.interval, limitMs), signal);
    }
  }

  async #checkInTime(
    check: HealthCheck,
    runCommand: CommandRunner,
    isPublished: boolean,
  ): Promise<string | null> {
    const { clock } = this.#host;
    const ending = new AbortController();
    const { signal } = ending;
    const send = async (): Promise<string | null> => {
      if (check.type === 'command') {
        const { error, output } = await runCommand(check.argv, signal);
        return error && [`${check.argv[0]}: ${error}`, output.trim()].filter(Boolean).join(': ');
      }
      const target = { host: this.#address, port: this.#ports[check.port] as number };
      return check.type === 'http'
        ? checkHttp(target, check.path, signal)
        : checkTcp(target, isPublished, clock, signal);
    };
    const abort = (): void => ending.abort();
    const timer = clock.after(check.timeout, abort);
    this.#checking.signal.addEventListener('abort', abort);
    const problem = await send().catch((error: Error) => error.message);
    timer.cancel();
    this.#checking.signal.removeEventListener('abort', abort);
    return problem !== null && signal.aborted ? `no response within ${check.timeout} ms` : problem;
  }

  #setHealth(health: InstanceStatus['health'], message: string | null): void {
    if (health === this.#health || this.#address === '') return;
    this.#health = health;
    this.#wasListed ||= health === 'healthy';
    this.#launch.report({ health, message, host: this.#address, ports: this.#ports });
  }
}
