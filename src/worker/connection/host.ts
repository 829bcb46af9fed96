/** The other side of thread.ts: holds the connections of workers, and watches their main loop. */
import type { Dial } from '../../protocol/worker-messages.js';
import { systemClock } from '../../shared/clock.js';
import { systemRandom } from '../../shared/random.js';
import { inspectMainThread } from './inspect-main.js';
import type { WorkerCredentials } from './keys.js';
import { ManagerConnections } from './manager-connections.js';
import type { ConnectionCommand, ConnectionEvent } from './messages.js';
import {
  type CredentialsCommand,
  type Envelope,
  getSharedMs,
  LAST_TICK,
  MESSAGE_COUNT,
  sharedClock,
  type ThreadData,
} from './thread.js';

/** Creates what opens the sockets of one worker. */
export type OpenDialer = (credentials: WorkerCredentials) => {
  readonly dial: Dial;
  readonly usesSystemCas?: boolean;
  setToken(token: string): void;
  close(): void;
};

/** How often a blocked main loop is checked. */
const CHECK_INTERVAL_MS = 100;
/** Shorter pauses of the main loop are normal, and are not reported. */
const MIN_BLOCKED_MS = 1000;

/**
 * Returns a function that tells for how long the main loop has been blocked. The main loop *ticks*
 * twice a second, by writing the time into the shared array `counts`. If the ticks stop, this
 * thread interrupts the main thread, to find out which handler is responsible.
 */
function watchMainLoop(counts: Int32Array): () => number {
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
  let lastCheckAt = startedAt;

  // A tick is a time in 32 bits, so `| 0` keeps the difference right when the time wraps around.
  const getSilentMs = (tickAt: number): number =>
    Math.min((getSharedMs() - tickAt) | 0, systemClock.nowMs() - startedAt);

  /** Checks whether the main loop has ticked, and sleeps until it could count as blocked. */
  function checkMainLoop(): void {
    const tickAt = Atomics.load(counts, LAST_TICK);
    const nowMs = systemClock.nowMs();
    if (tickAt !== lastTickAt) {
      lastTickAt = tickAt;
      // If the whole process was stopped, the main loop gets a moment to tick again.
      busyMs = Math.min(getSilentMs(tickAt), MIN_BLOCKED_MS - CHECK_INTERVAL_MS);
      inspectAfterMs = MIN_BLOCKED_MS;
    } else {
      busyMs += Math.min(nowMs - lastCheckAt, MIN_BLOCKED_MS);
    }
    lastCheckAt = nowMs;

    if (busyMs >= inspectAfterMs) {
      // Do not ask again until the main thread has answered, or has ticked.
      inspectAfterMs = Number.POSITIVE_INFINITY;
      inspectMainThread(busyMs, tickAt, (recheckMs) => {
        if (tickAt === lastTickAt) inspectAfterMs = busyMs + Math.max(recheckMs, MIN_BLOCKED_MS);
      });
    }
    systemClock.after(Math.max(CHECK_INTERVAL_MS, MIN_BLOCKED_MS - busyMs), checkMainLoop);
  }
  checkMainLoop();

  return () => {
    const ms = getSilentMs(Atomics.load(counts, LAST_TICK));
    return ms < MIN_BLOCKED_MS ? 0 : ms;
  };
}

/** Serves the workers at the other end of the port, until this thread ends. */
export function hostConnections({ counts, port }: ThreadData, openDialer: OpenDialer): void {
  let blockedMs: (() => number) | null = null;
  /** PERF: all messages of one iteration of the event loop are posted as one. */
  let events: Envelope<ConnectionEvent>[] = [];

  function emit(worker: number, event: ConnectionEvent): void {
    const isPostPlanned = events.length > 0;
    events.push([worker, event]);
    if (isPostPlanned) return;

    systemClock.soon(() => {
      port.postMessage(events);
      events = [];
      // Wakes a main thread that waits in callSync().
      Atomics.add(counts, MESSAGE_COUNT, 1);
      Atomics.notify(counts, MESSAGE_COUNT);
    });
  }

  const workers = new Map<
    number,
    { readonly connections: ManagerConnections; readonly dialer: ReturnType<OpenDialer> }
  >();

  function open(worker: number, credentials: WorkerCredentials): void {
    blockedMs ??= watchMainLoop(counts);
    const dialer = openDialer(credentials);
    const options = {
      dial: dialer.dial,
      usesSystemCas: dialer.usesSystemCas === true,
      clock: sharedClock,
      random: systemRandom,
      blockedMs,
      emit: (event: ConnectionEvent) => emit(worker, event),
    };
    workers.set(worker, { connections: new ManagerConnections(options), dialer });
  }

  port.on('message', (commands: readonly Envelope<ConnectionCommand | CredentialsCommand>[]) => {
    for (const [worker, command] of commands) {
      const hosted = workers.get(worker);
      if (command.type === 'open') open(worker, command.credentials);
      else if (command.type === 'token') hosted?.dialer.setToken(command.token);
      else hosted?.connections.handle(command);

      if (command.type === 'close') {
        hosted?.dialer.close();
        workers.delete(worker);
      }
    }
  });
}
