/*
 * Watches the main loop from the connection thread. The main loop *ticks* twice a second, by writing
 * the time into shared memory. If the ticks stop, this thread asks the main thread every second
 * whose code is running, and one of two things happens:
 *
 * - JavaScript is interrupted by the question, and faults.ts judges the handler that it belongs to.
 * - A native call, such as `execSync`, leaves the question unanswered. Any running handler may have
 *   made that call, so the call hangs only once it has outlasted the limits of all of them.
 *
 * Without the inspector the question cannot be asked, so every block is judged like a native call.
 */
import { write } from 'node:fs';
import { systemClock } from '../../shared/clock.ts';
import { IS_DEBUGGED, LONGEST_MS, OWNS_PROCESS } from '../shared/native-hang-limit.ts';
import { inspectMainThread } from './interrupt-main-thread.ts';
import { getSharedMs, LAST_TICK, type ThreadData } from './thread.ts';

/** How often a blocked main loop is checked. */
const CHECK_INTERVAL_MS = 100;
/** Shorter pauses of the main loop are normal, and are not reported. */
const MIN_BLOCKED_MS = 1000;
/** A stderr that nobody reads must not delay the end of the process for longer than this. */
const LAST_LINE_MS = 1000;

/** Returns a function that tells for how long the main loop has been blocked. */
export function watchMainLoop({ counts, blockLimit }: ThreadData): () => number {
  let lastTickAt = -1;
  /** The main loop is not blamed for a block that began before it was watched. */
  const startedAt = systemClock.nowMs();

  /**
   * The part of the main loop's silence that its code is to blame for. If the whole process was
   * stopped, as by SIGSTOP, that counts as at most MIN_BLOCKED_MS.
   */
  let busyMs = 0;
  /** The value of `busyMs` at which the main thread is asked whose code blocks it. */
  let inspectAfterMs = MIN_BLOCKED_MS;
  /** The value of `busyMs` at which an unanswered question means that a native call hangs. */
  let hangsAfterMs = Number.POSITIVE_INFINITY;
  let lastCheckAt = startedAt;
  let hasInspector = true;

  // A tick is a time in 32 bits, so `| 0` keeps the difference right when the time wraps around.
  const getSilentMs = (tickAt: number): number =>
    Math.min((getSharedMs() - tickAt) | 0, systemClock.nowMs() - startedAt);

  function onSignOfLife(nextQuestionMs: number): void {
    inspectAfterMs = nextQuestionMs;
    hangsAfterMs = Number.POSITIVE_INFINITY;
  }

  function askMainThread(tickAt: number): void {
    // Do not ask again until the main thread has answered, or has ticked.
    inspectAfterMs = Number.POSITIVE_INFINITY;
    hasInspector = inspectMainThread(busyMs, tickAt, () => {
      if (tickAt === lastTickAt) onSignOfLife(busyMs + MIN_BLOCKED_MS);
    });

    const limitMs = blockLimit[LONGEST_MS] ?? 0;
    const isJudged = limitMs > 0 && blockLimit[IS_DEBUGGED] === 0;
    if (isJudged) hangsAfterMs = busyMs + Math.max(limitMs, MIN_BLOCKED_MS);
  }

  /** Checks whether the main loop has ticked, and sleeps until it could count as blocked. */
  function checkMainLoop(): void {
    const tickAt = Atomics.load(counts, LAST_TICK);
    const nowMs = systemClock.nowMs();
    if (tickAt !== lastTickAt) {
      lastTickAt = tickAt;
      // If the whole process was stopped, the main loop gets a moment to tick again.
      busyMs = Math.min(getSilentMs(tickAt), MIN_BLOCKED_MS - CHECK_INTERVAL_MS);
      onSignOfLife(MIN_BLOCKED_MS);
    } else {
      busyMs += Math.min(nowMs - lastCheckAt, MIN_BLOCKED_MS);
    }
    lastCheckAt = nowMs;

    if (busyMs >= inspectAfterMs) askMainThread(tickAt);
    if (busyMs >= hangsAfterMs) {
      hangsAfterMs = Number.POSITIVE_INFINITY;
      onNativeCallHung(busyMs, blockLimit[OWNS_PROCESS] === 1, hasInspector);
    }
    systemClock.after(Math.max(CHECK_INTERVAL_MS, MIN_BLOCKED_MS - busyMs), checkMainLoop);
  }
  checkMainLoop();

  return () => {
    const ms = getSilentMs(Atomics.load(counts, LAST_TICK));
    return ms < MIN_BLOCKED_MS ? 0 : ms;
  };
}

/** The logger, `process.stderr` and `process.exit` all need the main thread, so none is used. */
function onNativeCallHung(blockedMs: number, endsProcess: boolean, hasInspector: boolean): void {
  const cause = hasInspector
    ? 'a native call, such as execSync,'
    : 'code that cannot be named without the inspector (--allow-inspector)';
  const effect = endsProcess ? 'the worker ends now' : 'no task can run until that call returns';
  const message = `${cause} has blocked the worker's main loop for ${(blockedMs / 1000).toFixed(1)} s, longer than any running handler may: ${effect}. Use an asynchronous call, or raise the task's timeout, or maxBlock (--max-block) if the task has no timeout`;
  const line = JSON.stringify({ level: 'error', time: new Date(), message });

  write(2, `${line}\n`, endsProcess ? endProcess : () => {});
  if (endsProcess) systemClock.after(LAST_LINE_MS, endProcess);
}

function endProcess(): void {
  process.kill(process.pid, 'SIGKILL');

  // The first process of a container ignores even its own SIGKILL. WASI has the only function with
  // which a thread can exit the whole process.
  const { WASI } = process.getBuiltinModule('node:wasi');
  const wasi = new WASI({ version: 'preview1', returnOnExit: false });
  const { Memory } = Reflect.get(globalThis, 'WebAssembly');
  wasi.initialize({ exports: { memory: new Memory({ initial: 0 }) } });
  wasi.wasiImport['proc_exit'](1);
}
