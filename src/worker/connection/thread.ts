import {
  type MessagePort,
  MessageChannel,
  receiveMessageOnPort,
  Worker as Thread,
} from 'node:worker_threads';
import { type Clock, systemClock, type Timer } from '../../clock.js';
import type { Pass } from './keys.js';
import { LineClient } from './client.js';
import type { LinePort } from './port.js';
import type { Order, Word } from './manager-connections.js';

/** How often the main loop shows that it is not blocked. */
export const TURN_MS = 250;

/**
 * Indexes of the counters that both threads share: the turns of the main loop, and the messages of
 * the line thread.
 */
export const TURNS = 0;
export const SAID = 1;

export interface ThreadData {
  readonly counts: Int32Array;
  readonly port: MessagePort;
}
/** Opens the lines of a worker. */
export interface Opening {
  readonly type: 'open';
  readonly pass: Pass;
}
/** A message with the number of its worker in this process. */
export type To<What> = readonly [worker: number, what: What];

/**
 * The main thread's view of the line thread, which holds the lines of all workers in this process.
 */
interface Shared {
  readonly counts: Int32Array;
  readonly thread: Thread;
  readonly port: MessagePort;
  readonly clients: Map<number, LineClient>;
  /** PERF: all messages of one pass of the event loop are posted as one. */
  orders: To<Order | Opening>[];
  readonly turning: Timer;
}
let shared: Shared | null = null;
let lastWorker = 0;

/** How often the main loop has turned, or -1 without a line thread. */
export const turnsNow = (): number => (shared === null ? -1 : Atomics.load(shared.counts, TURNS));

/**
 * Opens the lines of one worker in the line thread. That thread answers the managers and sends
 * heartbeats even while a handler blocks the main loop. One thread serves all workers of the
 * process, and ends with the last of them.
 */
export function openLines(
  managers: readonly string[],
  pass: Pass,
  onCrash: (error: Error) => void,
): LinePort {
  shared ??= start();
  const ours = shared;
  const worker = ++lastWorker;
  const crashed = (error: Error): void =>
    onCrash(
      new Error(`the thread of the connections to the managers has ended: ${error.message}`, {
        cause: error,
      }),
    );
  ours.thread.on('error', crashed);
  post(ours, worker, { type: 'open', pass });
  const client = new LineClient({
    managers,
    clock: systemClock,
    post: (order) => post(ours, worker, order),
    receive: (timeoutMs) => receive(ours, worker, timeoutMs),
    onClose: () => {
      ours.thread.off('error', crashed);
      ours.clients.delete(worker);
      if (ours.clients.size === 0) end(ours);
    },
  });
  ours.clients.set(worker, client);
  return client;
}

function post(ours: Shared, worker: number, order: Order | Opening): void {
  if (ours.orders.push([worker, order]) === 1) systemClock.soon(() => flush(ours));
}

function flush(ours: Shared): void {
  if (ours.orders.length > 0) ours.port.postMessage(ours.orders);
  ours.orders = [];
}

function heard(ours: Shared, words: readonly To<Word>[]): void {
  for (const [worker, word] of words) ours.clients.get(worker)?.heard(word);
}

/**
 * Blocks until the next messages arrive, and returns those for this worker. Messages for other
 * workers are delivered.
 */
function receive(ours: Shared, worker: number, timeoutMs: number): readonly Word[] {
  flush(ours);
  const said = Atomics.load(ours.counts, SAID);
  const next = (): readonly To<Word>[] | undefined =>
    receiveMessageOnPort(ours.port)?.message as readonly To<Word>[] | undefined;
  let words = next();
  if (words === undefined) {
    Atomics.wait(ours.counts, SAID, said, timeoutMs);
    words = next() ?? [];
  }
  heard(
    ours,
    words.filter(([to]) => to !== worker),
  );
  return words.filter(([to]) => to === worker).map(([, word]) => word);
}

function start(): Shared {
  const counts = new Int32Array(new SharedArrayBuffer(8));
  const { port1: port, port2: theirs } = new MessageChannel();
  // Flags of the main program, such as --input-type, would break this file.
  const thread = new Thread(new URL('./connection-thread.js', import.meta.url), {
    workerData: { counts, port: theirs } satisfies ThreadData,
    transferList: [theirs],
    execArgv: [],
    name: 'quorate-lines',
  });
  const turning = everyTurn(systemClock, () => Atomics.add(counts, TURNS, 1));
  const ours: Shared = { counts, thread, port, clients: new Map(), orders: [], turning };
  thread.setMaxListeners(0);
  thread.on('error', () => end(ours));
  port.on('message', (words: readonly To<Word>[]) => heard(ours, words));
  return ours;
}

function everyTurn(clock: Clock, call: () => void): Timer {
  let timer = clock.after(TURN_MS, turn);
  function turn(): void {
    call();
    timer = clock.after(TURN_MS, turn);
  }
  return { cancel: () => timer.cancel() };
}

function end(ending: Shared): void {
  if (shared === ending) shared = null;
  ending.turning.cancel();
  ending.port.close();
  void ending.thread.terminate();
}
