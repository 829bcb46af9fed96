import { SERVICE_ROWS } from '../../model/options/service.ts';
import { findDefaultPort, type HealthCheck, type InstanceOptions } from '../../model/service.ts';
import { type Clock, pause, type Timer } from '../../shared/clock.ts';
import type { Endpoint } from '../../shared/endpoint.ts';
import {
  CheckNotRunError,
  type CommandRunner,
  type StartedContainer,
} from '../executors/executor.ts';
import { checkHttp, checkTcp } from './checks.ts';

/** One run of an instance, as its checks see it. */
export interface CheckTarget {
  readonly options: InstanceOptions;
  /** The HEALTHCHECK of the container's image, if it has any. */
  readonly imageCheck: StartedContainer['healthCheck'];
  /** How long the instance has run under an earlier process of the worker. */
  readonly ranMs: number;
  /** Whether a container engine publishes its ports. */
  readonly isPublished: boolean;
  readonly clock: Clock;
  /** Ends the checks. */
  readonly signal: AbortSignal;
  readonly runCommand: CommandRunner;
  /** Takes the name of a listed port, or the number of a private one. */
  getEndpoint(port: string | number): Endpoint;
  /** Called with each verdict, also if it has not changed. */
  report(health: 'starting' | 'healthy' | 'unhealthy', message: string | null): void;
}

/** A starting instance is checked at least this often, so that a rollout does not wait for it. */
const STARTING_INTERVAL_MS = 500;
/** The network checks of healthy instances run together, in this many rounds per interval. */
const ROUNDS_PER_INTERVAL = 5;
/**
 * How long a container engine may take to start a check's command and to report its exit. A busy
 * engine needs seconds, which say nothing about the instance, and so are not part of the timeout.
 */
const ENGINE_DELAY_MS = 30_000;
/**
 * The result of a check that has not reached the instance, because the container engine is down.
 */
const NO_VERDICT = Symbol('no verdict');

/**
 * Prefers the service's own health check, and then the check of its image. Without either, the
 * check connects to the service's first TCP port, if there is such a port.
 */
function chooseCheck({ options, imageCheck }: CheckTarget): HealthCheck & { startPeriod?: number } {
  const port = findDefaultPort(options.ports)?.name;
  const timing = SERVICE_ROWS.healthCheck.default;
  const fallback: HealthCheck =
    port === undefined ? { type: 'none' } : { ...timing, type: 'tcp', port };
  return options.healthCheck ?? imageCheck ?? fallback;
}

/** Checks an instance until `signal` is aborted. It never stops the instance. */
export async function watchHealth(target: CheckTarget): Promise<void> {
  const { options, ranMs, clock, signal, report } = target;
  const check = chooseCheck(target);
  if (check.type === 'none') {
    // Without a health check, wait briefly: a program that cannot start will have ended by then.
    await pause(clock, STARTING_INTERVAL_MS, signal);
    if (!signal.aborted) report('healthy', null);
    return;
  }

  // An instance is *starting* until it first passes a check, or until this time is over. While it
  // is starting, failed checks do not make it unhealthy.
  const limitMs = Math.max(options.healthyDeadline, check.startPeriod ?? 0);
  let deadline = clock.nowMs() - ranMs + limitMs;
  let isStarting = ranMs < limitMs;
  let failures = 0;
  const pauseUntilNext = (): Promise<void> => {
    const intervalMs = isStarting ? Math.min(check.interval, STARTING_INTERVAL_MS) : check.interval;
    return pause(clock, intervalMs, signal);
  };

  while (!signal.aborted) {
    const beganAt = clock.nowMs();
    const problem = await checkInTime(check, target);
    if (signal.aborted) return;
    if (problem === NO_VERDICT) {
      await pauseUntilNext();
      // A starting instance had no chance to show that it is healthy, so it gets that time back.
      deadline += clock.nowMs() - beganAt;
      continue;
    }

    failures = problem === null ? 0 : failures + 1;
    if (problem === null) {
      isStarting = false;
      report('healthy', null);
    } else if (isStarting && clock.nowMs() >= deadline) {
      isStarting = false;
      report('unhealthy', `not healthy within ${limitMs / 1000} s: ${problem}`);
    } else if (failures >= check.failureThreshold) {
      // An adopted instance may still be listed as healthy. Reporting `starting` unlists it.
      report(isStarting ? 'starting' : 'unhealthy', problem);
    }

    // A failing instance gets its whole interval to recover. Commands stay spread out, because each
    // command starts a process.
    if (problem !== null || check.type === 'command') await pauseUntilNext();
    else await pause(clock, getMsUntilRound(clock, check.interval), signal);
  }
}

/**
 * Returns the time until the last round that is at most `intervalMs` away. With an interval of 5 s,
 * a check that has ended at 12.3 s is repeated at 17 s, at 22 s and so on, together with the checks
 * of other instances. PERF: a check costs a third less if the worker does not wake up for it alone.
 */
const getMsUntilRound = (clock: Clock, intervalMs: number): number =>
  Math.ceil(intervalMs - (clock.nowMs() % (intervalMs / ROUNDS_PER_INTERVAL)));

/** Lets a running check enforce its time limits. */
interface CheckControl {
  readonly signal: AbortSignal;
  /** Aborts `signal`, and gives the reason why the check has failed. */
  fail(problem: string): void;
  /** Starts a timer that is cancelled when the check ends. */
  after(ms: number, action: () => void): void;
}

/** Runs one check with its timeout. Returns why the check has failed, or null if it has passed. */
async function checkInTime(
  check: Exclude<HealthCheck, { readonly type: 'none' }>,
  target: CheckTarget,
): Promise<string | null | typeof NO_VERDICT> {
  const aborter = new AbortController();
  const { signal } = aborter;
  const timers: Timer[] = [];
  const control: CheckControl = {
    signal,
    fail: (problem) => aborter.abort(new Error(problem)),
    after: (ms, action) => timers.push(target.clock.after(ms, action)),
  };

  const abort = (): void => aborter.abort();
  target.signal.addEventListener('abort', abort);
  const checking =
    check.type === 'command'
      ? runCommandCheck(check, target, control)
      : runNetworkCheck(check, target, control);
  const problem = await checking.catch((error: Error) =>
    error instanceof CheckNotRunError ? NO_VERDICT : error.message,
  );
  for (const timer of timers) timer.cancel();
  target.signal.removeEventListener('abort', abort);

  // The error of an aborted check says only that it was aborted, so report the abort's reason.
  const wasAborted = typeof problem === 'string' && signal.aborted;
  return wasAborted ? (signal.reason as Error).message : problem;
}

async function runCommandCheck(
  check: Extract<HealthCheck, { readonly type: 'command' }>,
  target: CheckTarget,
  { signal, fail, after }: CheckControl,
): Promise<string | null> {
  const limitMs = check.timeout + ENGINE_DELAY_MS;
  const engineProblem = `the container engine did not complete the check within ${limitMs / 1000} s`;
  after(limitMs, () => fail(engineProblem));

  // The check's own timeout begins only when the command has started. If the command has ended in
  // time, and the engine is merely slow to say so, the check does not time out.
  const { error, output } = await target.runCommand(check.argv, signal, (isRunning) => {
    after(check.timeout, async () => {
      if (await isRunning()) fail(describeTimeout(check.timeout));
    });
  });
  return error && [`${check.argv[0]}: ${error}`, output.trim()].filter(Boolean).join(': ');
}

async function runNetworkCheck(
  check: Exclude<HealthCheck, { readonly type: 'none' | 'command' }>,
  target: CheckTarget,
  { signal, fail, after }: CheckControl,
): Promise<string | null> {
  after(check.timeout, () => fail(describeTimeout(check.timeout)));
  const endpoint = target.getEndpoint(check.port);
  if (check.type === 'http') return checkHttp(endpoint, check, signal);

  // A named port is reached through the engine's proxy, and a numbered port directly.
  const isProxied = target.isPublished && typeof check.port === 'string';
  return checkTcp(endpoint, isProxied, target.clock, signal);
}

const describeTimeout = (timeoutMs: number): string => `no response within ${timeoutMs} ms`;
