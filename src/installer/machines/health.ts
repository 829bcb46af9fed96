/** Waits for a machine after its unit was started. */
import { formatDuration } from '../../model/text/durations.ts';
import { sleep, systemClock } from '../../shared/clock.ts';
import { print } from '../../terminal/output.ts';
import type { UnitFacts } from '../plan/facts.ts';
import type { Host } from './host.ts';

export const POLL_MS = 400;
/** systemd reports a process as started long before it could fail, so health must last a while. */
const STABLE_MS = 1500;
const MAX_CRASHES = 3;
/** The user is told what a wait is for when it has taken this long. */
const QUIET_MS = 5000;
/** This obstacle ends by itself after `STABLE_MS`, so it is never reported and never times out. */
const JUST_STARTED = 'its process has only just started';

export const report = ({ name }: { readonly name: string }, text: string): void =>
  print(`${name}: ${text}`);

/** Ends a wait before its deadline. */
export class GiveUp extends Error {}

/**
 * Polls `findObstacle` until it returns null, and then resolves with null. After `timeoutMs`,
 * resolves with the last obstacle instead. `findObstacle` can call `extend` to restart the timeout.
 */
export async function waitFor(
  host: Host,
  timeoutMs: number,
  findObstacle: (extend: () => void) => Promise<string | null>,
): Promise<string | null> {
  const startedAt = systemClock.nowMs();
  let deadlineAt = startedAt + timeoutMs;
  const extend = (): void => {
    deadlineAt = systemClock.nowMs() + timeoutMs;
  };

  let reported = '';
  try {
    for (;;) {
      host.assertMayChange();
      const obstacle = await findObstacle(extend);
      const nowMs = systemClock.nowMs();
      if (obstacle === null) return null;

      if (obstacle !== JUST_STARTED) {
        if (nowMs > deadlineAt) return `after ${formatDuration(timeoutMs)}, ${obstacle}`;
        if (nowMs - startedAt >= QUIET_MS && obstacle !== reported) {
          reported = obstacle;
          report(host.machine, `waiting, because ${obstacle}`);
        }
      }
      await sleep(systemClock, POLL_MS);
    }
  } catch (error) {
    if (error instanceof GiveUp) return error.message;
    throw error;
  }
}

/**
 * Resolves with null when the unit has been running without a problem for `STABLE_MS`. If that does
 * not happen, resolves with the reason.
 */
export function waitForUnit(
  host: Host,
  timeoutMs: number,
  findProblem: (unit: UnitFacts) => Promise<string | null>,
): Promise<string | null> {
  /** The starts of the process that have crashed. systemd calls each start an invocation. */
  const crashedStarts = new Set<string>();
  /** Since when this start of the process has had no problem. Null while it has a problem. */
  let healthy: { readonly invocation: string; readonly sinceAt: number } | null = null;

  return waitFor(host, timeoutMs, async (extend) => {
    const unit = await host.readUnit();
    const { state, invocation } = unit;
    if (state === 'stopped') throw new GiveUp('its process has exited');
    if (state === 'crashing') crashedStarts.add(invocation);
    if (crashedStarts.size >= MAX_CRASHES) throw new GiveUp('its process keeps exiting');

    // A worker waits for the replacements of its instances, and systemd limits that time itself.
    if (state === 'stopping' && crashedStarts.size === 0) extend();

    const problem = state === 'running' ? await findProblem(unit) : `its process is ${state}`;
    if (problem !== null) {
      healthy = null;
      return problem;
    }

    if (healthy?.invocation !== invocation) healthy = { invocation, sinceAt: systemClock.nowMs() };
    return systemClock.nowMs() - healthy.sinceAt < STABLE_MS ? JUST_STARTED : null;
  });
}
