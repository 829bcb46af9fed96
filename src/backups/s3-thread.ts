/** Runs the stores that threaded-store.ts opens, and answers each request with one response. */

import { type MessagePort, parentPort } from 'node:worker_threads';
import { must } from '../model/util/invariant.ts';
import { QuorateError } from '../protocol/errors.ts';
import { systemClock, type Timer } from '../shared/clock.ts';
import { adoptTrustedCas } from '../shared/trusted-cas.ts';
import type { ObjectStore } from './object-store.ts';
import { S3Store } from './s3.ts';
import type { StoreCall, StoreRequest, StoreResponse } from './threaded-store.ts';

interface OpenStore {
  readonly store: ObjectStore;
  readonly controller: AbortController;
  /** The listings and downloads that are being read, by the id of the request that began them. */
  readonly streams: Map<number, AsyncIterator<unknown>>;
}

/**
 * The thread ends after this long without an open store. It lingers because the backup of a volume
 * opens a store for each part, and should find the thread still running.
 */
const IDLE_MS = 60_000;

const stores = new Map<number, OpenStore>();

async function handle(id: number, storeId: number, call: StoreCall): Promise<unknown> {
  if (call.type === 'open') {
    adoptTrustedCas(call.cas);
    const controller = new AbortController();
    const options = { ...call.options, signal: controller.signal };
    const store = new S3Store(call.address, call.credentials, options);
    stores.set(storeId, { store, controller, streams: new Map() });
    return;
  }

  const { store, controller, streams } = must(stores.get(storeId), 'the store is open');
  switch (call.type) {
    case 'call':
      return Reflect.apply(store[call.method], store, call.args);
    case 'stream': {
      const stream = await store[call.method](call.key);
      if (stream === null) return null;
      streams.set(id, stream[Symbol.asyncIterator]());
      return id;
    }
    case 'read':
      return take(must(streams.get(call.streamId), 'the stream is open'), call.count);
    case 'endStream': {
      const stream = streams.get(call.streamId);
      streams.delete(call.streamId);
      await stream?.return?.();
      return;
    }
    case 'close':
      stores.delete(storeId);
      controller.abort(new Error('the store was closed'));
      return store.close();
  }
}

async function take(stream: AsyncIterator<unknown>, count: number): Promise<unknown[]> {
  const items: unknown[] = [];
  while (items.length < count) {
    const { done, value } = await stream.next();
    if (done === true) break;
    items.push(value);
  }
  return items;
}

const port = parentPort as MessagePort;
/**
 * The timer is in this thread, because a timer in the caller's thread would keep the process alive.
 */
let idleTimer: Timer | null = null;
port.on('message', ({ id, storeId, call }: StoreRequest) => {
  const respond = (response: StoreResponse): void => port.postMessage(response);
  handle(id, storeId, call).then(
    (value) => respond({ id, value }),
    (error: Error) => {
      const code = error instanceof QuorateError ? error.code : null;
      respond({ id, error: { code, message: error.message } });
    },
  );

  // `handle` opens and closes stores synchronously, so `stores` already reflects this request. On
  // the message `idle`, the caller ends this thread.
  idleTimer?.cancel();
  if (stores.size === 0) idleTimer = systemClock.after(IDLE_MS, () => port.postMessage('idle'));
});
