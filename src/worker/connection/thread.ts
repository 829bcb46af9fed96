/*
 * A handler can block the main thread, so a worker's connections live in another thread (host.ts).
 * This file is the main thread's side. It starts that thread, and passes messages to and from it.
 * It also *ticks*, by writing the time into shared memory, so that the other thread can see when
 * the main thread is blocked.
 */

import {
  MessageChannel,
  type MessagePort,
  receiveMessageOnPort,
  type Worker as Thread,
} from 'node:worker_threads';
import { pinsCa } from '../../protocol/token.ts';
import { type Clock, systemClock, type Timer } from '../../shared/clock.ts';
import { getProcessWide } from '../../shared/process-wide.ts';
import { listTrustedCas, type TrustedCas } from '../../shared/trusted-cas.ts';
import { startThread } from '../shared/assets.ts';
import { blockLimit, IS_DEBUGGED } from '../shared/native-hang-limit.ts';
import { ConnectionClient } from './client.ts';
import { isInspectorOpen } from './interrupt-main-thread.ts';
import type { WorkerCredentials } from './keys.ts';
import type { ConnectionCommand, ConnectionEvent } from './messages.ts';
import type { ConnectionPort } from './port.ts';

/** How often the main loop shows that it is not blocked. */
const TICK_INTERVAL_MS = 500;

/**
 * Indexes into the shared array `counts`, which holds the time of the main loop's last tick, and
 * the number of messages that the connection thread has posted.
 */
export const LAST_TICK = 0;
export const MESSAGE_COUNT = 1;

/**
 * Monotonic milliseconds that are the same in all threads. They wrap around, so compute a
 * difference as `(a - b) | 0`.
 */
export const getSharedMs = (): number =>
  Number(BigInt.asIntN(32, process.hrtime.bigint() / 1_000_000n));

/** Shows the same time in all threads, which `performance.now()` does not promise. */
export const sharedClock: Clock = {
  ...systemClock,
  nowMs: () => {
    const [seconds, nanoseconds] = process.hrtime();
    return seconds * 1000 + nanoseconds / 1e6;
  },
};

export interface ThreadData {
  readonly counts: Int32Array;
  readonly blockLimit: Float64Array;
  readonly port: MessagePort;
}
/** Opens the connections of a worker, or replaces their token. */
export type CredentialsCommand =
  | {
      readonly type: 'open';
      readonly credentials: WorkerCredentials;
      /** Null if the worker does not need the CAs that the process trusts. */
      readonly cas: TrustedCas | null;
    }
  | { readonly type: 'token'; readonly token: string };
/** A message with the number of its worker in this process. */
export type Envelope<Message> = readonly [worker: number, message: Message];

/** The main thread's end of the channel to a thread that holds connections (host.ts). */
interface Channel {
  readonly port: MessagePort;
  readonly clients: Map<number, ConnectionClient>;
  /** PERF: all messages of one iteration of the event loop are posted as one. */
  commands: Envelope<ConnectionCommand | CredentialsCommand>[];
}
/** The connection thread, which all workers of a process share. */
interface SharedThread {
  readonly thread: Thread;
  readonly channel: Channel;
}
let shared: SharedThread | null = null;
let lastWorker = 0;
const counts = getProcessWide('counts', new Int32Array(new SharedArrayBuffer(8)));
/** The main loop ticks while any worker has connections. */
const ticking = getProcessWide('ticking', { workers: 0, timer: null as Timer | null });

/** When the main loop ticked last, or -1 if no worker has connections. */
export const getLastTick = (): number =>
  ticking.workers === 0 ? -1 : Atomics.load(counts, LAST_TICK);

/**
 * Opens the connections of one worker in the connection thread. That thread responds to the
 * managers and sends heartbeats even while a handler blocks the main loop. One thread serves all
 * workers of the process, and ends with the last of them.
 */
export function openConnections(
  managers: readonly string[],
  credentials: WorkerCredentials,
  onCrash: (error: Error) => void,
): ConnectionPort {
  shared ??= start();
  const sharedThread = shared;
  const onError = (error: Error): void =>
    onCrash(
      new Error(`the connection thread crashed: ${error.message}`, {
        cause: error,
      }),
    );
  sharedThread.thread.on('error', onError);
  return connect(sharedThread.channel, managers, credentials, () => {
    sharedThread.thread.off('error', onError);
    if (sharedThread.channel.clients.size === 0) stop(sharedThread);
  });
}

/**
 * Creates a channel that lets an existing thread host the connections, which saves starting another
 * thread. That thread passes `data` to `hostConnections`, and workers call `open`.
 */
export function createConnectionChannel() {
  const { channel, data } = createChannel();
  // The port must not keep the process alive, because the hosting thread may never be started. Once
  // started, that thread keeps the process alive by itself.
  channel.port.unref();
  const open = (managers: readonly string[], credentials: WorkerCredentials): ConnectionPort =>
    connect(channel, managers, credentials, () => {});
  return { data, open };
}

function connect(
  channel: Channel,
  managers: readonly string[],
  credentials: WorkerCredentials,
  onClose: () => void,
): ConnectionPort {
  const worker = ++lastWorker;
  ticking.workers++;
  if (ticking.workers === 1) tick();
  const usesTls = managers.some((address) => address.startsWith('https:'));
  const cas = usesTls && !pinsCa(credentials.token) ? listTrustedCas() : null;
  post(channel, worker, { type: 'open', credentials, cas });

  const client = new ConnectionClient({
    managers,
    clock: sharedClock,
    post: (command) => post(channel, worker, command),
    flush: () => flush(channel),
    receive: (timeoutMs) => receive(channel, worker, timeoutMs),
    onClose: () => {
      channel.clients.delete(worker);
      ticking.workers--;
      if (ticking.workers === 0) ticking.timer?.cancel();
      onClose();
    },
  });
  channel.clients.set(worker, client);
  return Object.assign(client, {
    setToken: (token: string) => post(channel, worker, { type: 'token', token }),
  });
}

function post(
  channel: Channel,
  worker: number,
  command: ConnectionCommand | CredentialsCommand,
): void {
  channel.commands.push([worker, command]);
  if (channel.commands.length === 1) systemClock.soon(() => flush(channel));
}

function flush(channel: Channel): void {
  if (channel.commands.length > 0) channel.port.postMessage(channel.commands);
  channel.commands = [];
}

function dispatch(channel: Channel, events: readonly Envelope<ConnectionEvent>[]): void {
  for (const [worker, event] of events) channel.clients.get(worker)?.onMessage(event);
}

/** Blocks until messages arrive. Returns those for this worker, and dispatches the rest. */
function receive(channel: Channel, worker: number, timeoutMs: number): readonly ConnectionEvent[] {
  // Read the count before the port. If a message arrives in between, the wait then ends at once.
  const messageCount = Atomics.load(counts, MESSAGE_COUNT);
  const next = (): readonly Envelope<ConnectionEvent>[] | undefined =>
    receiveMessageOnPort(channel.port)?.message as readonly Envelope<ConnectionEvent>[] | undefined;
  let events = next();
  if (events === undefined) {
    Atomics.wait(counts, MESSAGE_COUNT, messageCount, timeoutMs);
    events = next() ?? [];
  }

  dispatch(
    channel,
    events.filter(([to]) => to !== worker),
  );
  return events.filter(([to]) => to === worker).map(([, event]) => event);
}

function createChannel(): { readonly channel: Channel; readonly data: ThreadData } {
  const { port1: port, port2: threadPort } = new MessageChannel();
  const channel: Channel = { port, clients: new Map(), commands: [] };
  port.on('message', (events: readonly Envelope<ConnectionEvent>[]) => dispatch(channel, events));
  // If the thread has crashed, nothing else would end the open calls: their timeouts ran there.
  port.on('close', () => {
    for (const client of channel.clients.values()) client.onThreadEnded();
  });
  return { channel, data: { counts, blockLimit, port: threadPort } };
}

function start(): SharedThread {
  const { channel, data } = createChannel();
  // Flags of the main program, such as --input-type, would break this file.
  const thread = startThread('connection/connection-thread.ts', {
    workerData: data,
    transferList: [data.port],
    execArgv: [],
    name: 'quorate-connections',
  });

  const sharedThread = { thread, channel };
  // Each worker adds a listener for errors, and there may be many workers.
  thread.setMaxListeners(0);
  thread.on('error', () => stop(sharedThread));
  return sharedThread;
}

function tick(): void {
  // If the main loop gets blocked, that can begin at any time between this tick and the next. So
  // record the middle of the interval, which is the best guess.
  Atomics.store(counts, LAST_TICK, getSharedMs() + TICK_INTERVAL_MS / 2);
  blockLimit[IS_DEBUGGED] = Number(isInspectorOpen());
  ticking.timer = systemClock.after(TICK_INTERVAL_MS, tick);
}

function stop(sharedThread: SharedThread): void {
  if (shared === sharedThread) shared = null;
  sharedThread.channel.port.close();
  void sharedThread.thread.terminate();
}
