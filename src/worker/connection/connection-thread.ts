/** The code of the line thread (thread.ts). It holds the lines of all workers in this process. */
import { workerData } from 'node:worker_threads';
import { systemClock } from '../../clock.js';
import { systemRandom } from '../../random.js';
import { askMain } from './inspect-main.js';
import { WorkerKeys } from './keys.js';
import { Lines, type Order, type Word } from './manager-connections.js';
import { type Opening, SAID, type ThreadData, type To, TURNS } from './thread.js';
import { dialWith } from './websocket.js';

const { counts, port } = workerData as ThreadData;
const LOOK_MS = 100;
/** Shorter pauses of the main loop are normal, and are not reported. */
const STILL_MS_MIN = 1000;
let seenTurns = -1;
let turnedMs = systemClock.nowMs();

/**
 * How long code has blocked the main loop. A pause of the whole process (SIGSTOP) counts as at most
 * STILL_MS_MIN.
 */
let heldMs = 0;
/** The value of `heldMs` at which the main thread is asked whose code blocks it. */
let askAtMs = STILL_MS_MIN;
let lookedMs = turnedMs;

/** Checks whether the main loop has turned since the last check. */
function look(): void {
  const now = Atomics.load(counts, TURNS);
  const nowMs = systemClock.nowMs();
  if (now !== seenTurns) {
    seenTurns = now;
    turnedMs = nowMs;
    heldMs = 0;
    askAtMs = STILL_MS_MIN;
  } else heldMs += Math.min(nowMs - lookedMs, STILL_MS_MIN);
  lookedMs = nowMs;
  if (heldMs >= askAtMs) {
    askAtMs = Number.POSITIVE_INFINITY;
    askMain(heldMs, now, (againMs) => {
      if (now === seenTurns) askAtMs = heldMs + Math.max(againMs, STILL_MS_MIN);
    });
  }
  systemClock.after(LOOK_MS, look);
}
look();

function stillMs(): number {
  const ms = systemClock.nowMs() - turnedMs;
  return ms < STILL_MS_MIN ? 0 : ms;
}

/** PERF: all messages of one pass of the event loop are posted as one. */
let words: To<Word>[] = [];

function tell(worker: number, word: Word): void {
  if (words.push([worker, word]) > 1) return;
  systemClock.soon(() => {
    port.postMessage(words);
    words = [];
    // Wakes a main thread that waits in callNow().
    Atomics.add(counts, SAID, 1);
    Atomics.notify(counts, SAID);
  });
}

const workers = new Map<number, { readonly lines: Lines; readonly keys: WorkerKeys }>();

port.on('message', (orders: readonly To<Order | Opening>[]) => {
  for (const [worker, order] of orders) {
    if (order.type === 'open') {
      const keys = new WorkerKeys(order.pass, systemClock);
      const options = {
        dial: dialWith(keys, order.pass.token),
        clock: systemClock,
        random: systemRandom,
        stillMs,
        tell: (word: Word) => tell(worker, word),
      };
      workers.set(worker, { lines: new Lines(options), keys });
    } else workers.get(worker)?.lines.take(order);
    if (order.type !== 'close') continue;
    workers.get(worker)?.keys.close();
    workers.delete(worker);
  }
});
