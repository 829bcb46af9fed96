import { isWindows } from '../../system/platform.ts';
import { systemClock } from '../shared/clock.ts';
import { getProcessWide } from '../shared/process-wide.ts';
import { createDuplicateCheck } from '../shared/repeated-signals.ts';
import { DRAIN_MS, type WorkerCloseOptions } from './options.ts';
import { findOwnInstance } from './own-instance.ts';

/** These mean a shutdown even if the application handles them. */
const SHUTDOWN_SIGNALS: readonly NodeJS.Signals[] = ['SIGTERM', 'SIGINT'];
/**
 * Closes all workers on these signals, unless the application handles them itself. A closed
 * terminal sends SIGHUP, and nodemon restarts with SIGUSR2.
 */
const SIGNALS: readonly NodeJS.Signals[] = [...SHUTDOWN_SIGNALS, 'SIGHUP', 'SIGUSR2'];

/** How long all workers together may delay the application's listener. tsx allows only 30 ms. */
const ANNOUNCE_MS = 5;

/** Whether this signal may mean a restart, after which the next process adopts the containers. */
export const isRestartSignal = (signal: string): boolean =>
  (signal === 'SIGTERM' || signal === 'SIGUSR2') && findOwnInstance() === null;

interface Closable {
  /** Tells the cluster that a kill may follow, for which no task is to blame. */
  announceShutdown(waitMs: number): void;
  close(options: WorkerCloseOptions): Promise<void>;
}
const workers = new Set<Closable>();
let draining = false;
const isDuplicate = createDuplicateCheck();
/** Those of SIGHUP and SIGUSR2 that have arrived while the application was listening for them. */
const leftToApplication = new Set<NodeJS.Signals>();

/**
 * Closes a worker when the process is told to end, and returns a function that undoes this. An
 * application that listens for the signal itself must also call close() itself.
 */
export const closeOnSignals = getProcessWide('closeOnSignals', addWorker);

function addWorker(worker: Closable): () => void {
  // Our listener must run first in order to count the application's `once` listeners, because those
  // are removed when they run.
  if (workers.size === 0) {
    for (const signal of SIGNALS) process.prependListener(signal, onSignal);
    process.on('removeListener', onListenerRemoved);
  }
  workers.add(worker);
  return () => {
    workers.delete(worker);
    if (workers.size === 0) removeListeners();
  };
}

function removeListeners(): void {
  leftToApplication.clear();
  process.off('removeListener', onListenerRemoved);
  for (const signal of SIGNALS) process.off(signal, onSignal);
}

/**
 * An application's listener for SIGHUP may only reload a file, so that signal announces no shutdown.
 * But signal-exit and nodemon's recipe remove their listener, and then send the signal again to end
 * the process. Without a listener for that second signal, each restart would count as a crash.
 */
function onListenerRemoved(event: string | symbol): void {
  const signal = SIGNALS.find((each) => each === event);
  if (signal === undefined || !leftToApplication.has(signal)) return;
  if (process.listenerCount(signal) === 0) process.on(signal, onSignal);
}

function announceShutdown(): void {
  removeListeners();
  const deadline = systemClock.nowMs() + ANNOUNCE_MS;
  for (const worker of workers) worker.announceShutdown(deadline - systemClock.nowMs());
}

/**
 * Closes the workers, then lets the signal end the process. A second signal ends the process at
 * once, unless it follows the first signal so closely that a launcher may have repeated it.
 */
function onSignal(signal: NodeJS.Signals): void {
  const raise = (): void => {
    removeListeners();
    // Windows reports a closed console as SIGHUP, but cannot send that signal.
    process.kill(process.pid, isWindows ? 'SIGTERM' : signal);
  };

  const hasOtherListeners = process.listenerCount(signal) > 1;
  if (hasOtherListeners) {
    // Remove this listener, because some libraries end the process only if theirs is the last one.
    process.off(signal, onSignal);
    if (SHUTDOWN_SIGNALS.includes(signal)) announceShutdown();
    else leftToApplication.add(signal);
  } else if (leftToApplication.has(signal)) {
    // The application has cleaned up, so its handlers may be unable to finish their tasks.
    announceShutdown();
    raise();
  } else if (isDuplicate()) {
    return;
  } else if (draining) {
    raise();
  } else {
    draining = true;
    const { timeout = DRAIN_MS, stopTimeout = Number.POSITIVE_INFINITY } = findOwnInstance() ?? {};
    const options = { timeout, stopTimeout, keepContainers: isRestartSignal(signal) };
    void Promise.allSettled([...workers].map((worker) => worker.close(options))).then(raise);
  }
}
