/** What ends a long-running process, and how it reports its state. */

import { existsSync } from 'node:fs';
import { isatty } from 'node:tty';
import { shell } from '../../../model/text/shell.ts';
import { createDuplicateCheck } from '../../../shared/repeated-signals.ts';
import { EXIT, formatErrorMessage, toExitCode } from '../../../terminal/exit.ts';
import { printStderr } from '../../../terminal/output.ts';

/** Why the process should stop: a signal, or the end of the parent that holds its stdin. */
export type ShutdownReason = 'SIGINT' | 'SIGTERM' | 'SIGHUP' | 'parent ended';

/** Whether npx or a script of npm has started this command. */
export const isUnderNpm = (env = process.env): boolean =>
  /^['"]?quorate\b/.test(env['npm_lifecycle_script'] ?? '');

/**
 * What the user types to run this program again. A user of npx may have no command `quorate`, and
 * outside a project that has our package, `npx quorate` would download somebody else's package.
 */
export function formatOwnCommand(env = process.env, script = process.argv[1] ?? ''): string {
  if (!isUnderNpm(env)) return 'quorate';
  const isInProject = existsSync(`${env['npm_config_local_prefix']}/node_modules/.bin/quorate`);
  return isInProject ? 'npx quorate' : shell`node ${script}`;
}

/**
 * Resolves at the first reason to stop. A second signal ends the process at once. With
 * `withParent`, stdin is a pipe that the parent keeps open, so that this process does not outlive a
 * parent that was killed.
 *
 * SIGHUP means that the terminal is gone, and stops only a process that was started on one. A
 * process under nohup must ignore it. Node.js resets ignored signals to their default, so the
 * process recognizes nohup by the missing terminal on stdin, stdout and stderr.
 */
export function untilStopped(withParent = false): Promise<ShutdownReason> {
  return new Promise((resolve) => {
    let stopping = false;
    const isDuplicate = createDuplicateCheck();
    const onTerminal = [0, 1, 2].some((fd) => isatty(fd));
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
      process.on(signal, () => {
        if (signal === 'SIGHUP' && !onTerminal) return;
        if (isDuplicate()) return;
        // Closing the terminal during a stop is no request to hurry, so SIGHUP does not count here.
        if (stopping && signal !== 'SIGHUP') process.exit(EXIT.cancelled);
        stopping = true;
        resolve(signal);
      });
    }

    if (!withParent) return;
    const ended = (): void => resolve('parent ended');
    process.stdin.on('end', ended).on('error', ended).on('close', ended).resume();
    process.stdin.unref?.();
  });
}

/** How long a failed or interrupted process gets to clean up and flush its output. */
const CLEANUP_MS = 2000;

const exitSoon = (code: number): NodeJS.Timeout =>
  setTimeout(() => process.exit(code), CLEANUP_MS).unref();

/**
 * Runs a manager or worker. If `serve` rejects, the process exits with the error's code, whatever
 * timers and sockets are left. Until `serve` calls `onStarted`, a reason to stop ends the process
 * with code 0, whatever it is waiting for. That is safe, because a start survives a crash at any
 * point.
 */
export async function runService(
  withParent: boolean,
  serve: (stopped: Promise<ShutdownReason>, onStarted: () => void) => Promise<void>,
): Promise<void> {
  const stopped = untilStopped(withParent);
  let isStarting = true;
  let exitTimer: NodeJS.Timeout | undefined;
  void stopped.then(() => {
    if (isStarting) exitTimer = exitSoon(EXIT.ok);
  });

  try {
    await serve(stopped, () => {
      isStarting = false;
      clearTimeout(exitTimer);
    });
    // Output that nobody reads, such as a handler's console.log, must not keep the process alive.
    if (process.stdout.writableLength > 0) exitSoon(EXIT.ok);
  } catch (error) {
    const wasStoppedWhileStarting = isStarting && exitTimer !== undefined;
    if (wasStoppedWhileStarting) return;
    exitSoon(toExitCode(error));
    throw error;
  }
}

/** How long a stop may take beyond the stop timeouts of the tasks. */
export const STOP_EXTRA_MS = 15_000;

/**
 * Ends the process if it has not stopped after `getLimitMs()` milliseconds. That function is called
 * again at the deadline, and can extend the wait by returning a higher limit.
 */
export function stopWithin(getLimitMs: () => number, what: string): void {
  const waitForLimit = (elapsedMs: number): void => {
    const limitMs = getLimitMs();
    setTimeout(() => {
      if (getLimitMs() > limitMs) waitForLimit(limitMs);
      else exitWithStopTimeout(what, limitMs);
    }, limitMs - elapsedMs).unref();
  };
  waitForLimit(0);
}

function exitWithStopTimeout(what: string, ms: number): void {
  const active = [...new Set(process.getActiveResourcesInfo())].join(', ');
  const message = `${what} did not stop within ${ms} ms (still active: ${active}): the process is ended now`;
  printStderr(formatErrorMessage('stopTimeout', message));
  process.exit(EXIT.failed);
}
