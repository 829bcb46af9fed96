/**
 * The worker learns of a container's exit from one request, which the engine answers at the exit.
 * That request cannot have a timeout, because a container may run for months. If the answer never
 * came, the task would stay `running` for ever, so the worker also looks for itself now and then.
 */
import { readFileSync } from 'node:fs';
import { type Clock, pause } from '../../../../shared/clock.ts';

/**
 * The first check comes early, because the worker can notice that a process has ended only if it
 * has seen the process running before.
 */
const FIRST_CHECK_MS = 2000;
export const EXIT_CHECK_MS = 30_000;
/** How long an engine may claim that a container is running after its process has ended. */
const EXIT_REPORT_MINUTES = 5;
const MAX_WRONG_CLAIMS = (EXIT_REPORT_MINUTES * 60_000) / EXIT_CHECK_MS;

/** The container's process has ended, but its engine says that the container is running. */
export class ExitUnreportedError extends Error {}

/** What the engine says about a container. `pid` is 0 if the engine names no process. */
export interface EngineClaim {
  readonly hasExited: boolean;
  readonly pid: number;
}

/**
 * Resolves when the engine says that the container has exited, or when `signal` aborts. Rejects
 * with an ExitUnreportedError if the engine keeps denying an exit that the worker has seen.
 * `askEngine` returns null if the engine does not respond. Such a silence never ends the watch,
 * because the engine may know the outcome when it is back.
 */
export async function findUnreportedExit(
  containerId: string,
  askEngine: () => Promise<EngineClaim | null>,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  // This stays null if the worker cannot see the process, as from inside another container.
  let seenPid: number | null = null;
  let wrongClaims = 0;

  for (let waitMs = FIRST_CHECK_MS; wrongClaims < MAX_WRONG_CLAIMS; waitMs = EXIT_CHECK_MS) {
    await pause(clock, waitMs, signal);
    if (signal.aborted) return;

    // Reading /proc is much cheaper than asking the engine, which matters on a crowded node.
    const state = seenPid === null ? 'unknown' : readProcessState(seenPid, containerId);
    if (state === 'running') continue;

    const claim = await askEngine();
    if (claim === null) continue;
    if (claim.hasExited) return;

    if (readProcessState(claim.pid, containerId) === 'running') seenPid = claim.pid;
    else if (state === 'ended') wrongClaims += 1;
  }

  throw new ExitUnreportedError(
    `the container's process ended about ${EXIT_REPORT_MINUTES} minutes ago, but the engine still has no exit code. Restart the container engine of this node`,
  );
}

function readProcessState(pid: number, containerId: string): 'running' | 'ended' | 'unknown' {
  try {
    // A process whose main thread has ended looks like a zombie too, but has further threads.
    const status = readFileSync(`/proc/${pid}/status`, 'utf8');
    if (/^State:\s+Z/m.test(status) && /^Threads:\s+1$/m.test(status)) return 'ended';

    const isInContainer = readFileSync(`/proc/${pid}/cgroup`, 'utf8').includes(containerId);
    return isInContainer ? 'running' : 'unknown';
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? 'ended' : 'unknown';
  }
}
