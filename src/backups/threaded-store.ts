/*
 * A store whose work is done in s3-thread.ts (docs/decisions/operations.md#backups).
 *
 * Loading the AWS SDK blocks a thread for several hundred milliseconds on a busy machine. On the
 * leader's own thread, that could cause an election. So the SDK runs in a thread that all stores of
 * a process share. The thread starts when the first store is opened, and ends when no store has
 * been open for a minute. The thread keeps the process alive only while a response is outstanding.
 */

import { formatStore, type StoreAddress, type StoreCredentials } from '../model/backups/store.ts';
import { type ErrorCode, QuorateError } from '../protocol/errors.ts';
import { listTrustedCas, type TrustedCas } from '../shared/trusted-cas.ts';
import type { ObjectStore, StoredObject, StoreOptions } from './object-store.ts';
import { startS3Thread } from './start-s3-thread.ts';

/** The methods that need just one request and one response. */
type PlainMethod = Exclude<keyof ObjectStore, 'name' | 'list' | 'get' | 'close'>;

export type StoreCall =
  | {
      readonly type: 'open';
      readonly address: StoreAddress;
      readonly credentials: StoreCredentials;
      readonly options: Omit<StoreOptions, 'signal'>;
      readonly cas: TrustedCas;
    }
  | { readonly type: 'call'; readonly method: PlainMethod; readonly args: readonly unknown[] }
  /** Gives the id of a new stream, or null if the object does not exist. */
  | { readonly type: 'stream'; readonly method: 'list' | 'get'; readonly key: string }
  /** Gives the next `count` items, or fewer items at the end of the stream. */
  | { readonly type: 'read'; readonly streamId: number; readonly count: number }
  | { readonly type: 'endStream'; readonly streamId: number }
  /** Also ends the calls that are in progress. */
  | { readonly type: 'close' };

export interface StoreRequest {
  readonly id: number;
  readonly storeId: number;
  readonly call: StoreCall;
}

export interface StoreResponse {
  readonly id: number;
  readonly value?: unknown;
  readonly error?: { readonly code: ErrorCode | null; readonly message: string };
}

/** One page of a listing, and about 1 MiB of a download. */
const OBJECTS_PER_READ = 1000;
const CHUNKS_PER_READ = 16;

let sharedThread: StoreThread | null = null;

class StoreThread {
  readonly #thread = startS3Thread({
    // The thread must not load what the application preloads.
    execArgv: [],
    env: { ...process.env, NODE_OPTIONS: '' },
  });
  readonly #waiting = new Map<number, (response: StoreResponse) => void>();
  readonly #storeIds = new Set<number>();
  /** Stores and requests take their ids from this one counter. */
  #lastId = 0;
  /** Set when the thread has ended. Every later request fails with this error. */
  #failure: StoreResponse['error'];

  constructor() {
    this.#thread.on('message', (message: StoreResponse | 'idle') => {
      if (message !== 'idle') this.#settle(message);
      // A store may have been opened while the message was on its way.
      else if (this.#storeIds.size === 0) this.#end('no store was open');
    });
    this.#thread.on('error', ({ message }: Error) => this.#end(message));
    this.#thread.on('exit', (code) => this.#end(`exit code ${code}`));
  }

  /**
   * Returns the id for a new store. The thread keeps running until `release` is called with that
   * id.
   */
  acquire(): number {
    this.#lastId++;
    this.#storeIds.add(this.#lastId);
    return this.#lastId;
  }

  release(storeId: number): void {
    if (!this.#storeIds.delete(storeId)) return;
    this.request(storeId, { type: 'close' }).catch(() => {});
  }

  async request(storeId: number, call: StoreCall): Promise<unknown> {
    const id = ++this.#lastId;
    const { value, error } = await new Promise<StoreResponse>((resolve) => {
      if (this.#failure !== undefined) return resolve({ id, error: this.#failure });
      this.#thread.postMessage({ id, storeId, call } satisfies StoreRequest);
      this.#waiting.set(id, resolve);
      this.#thread.ref();
    });

    if (error === undefined) return value;
    throw error.code === null
      ? new Error(error.message)
      : new QuorateError(error.code, error.message);
  }

  #settle(response: StoreResponse): void {
    this.#waiting.get(response.id)?.(response);
    this.#waiting.delete(response.id);
    if (this.#waiting.size === 0) this.#thread.unref();
  }

  /** Fails the calls of this thread's stores. The next store that is opened gets a new thread. */
  #end(reason: string): void {
    if (sharedThread === this) sharedThread = null;
    const message = `the thread that talks to the store has ended (${reason}). Try again`;
    this.#failure ??= { code: 'storeUnreachable', message };
    for (const id of this.#waiting.keys()) this.#settle({ id, error: this.#failure });
    void this.#thread.terminate();
  }
}

export class ThreadedStore implements ObjectStore {
  readonly name: string;
  readonly #thread: StoreThread;
  readonly #id: number;
  readonly #signal: AbortSignal | undefined;

  /**
   * Resolves when the thread has loaded the SDK, so that the caller's timeouts do not count that
   * time.
   */
  static async open(
    address: StoreAddress,
    credentials: StoreCredentials,
    { signal, ...options }: StoreOptions,
  ): Promise<ThreadedStore> {
    const store = new ThreadedStore(formatStore(address), signal);
    try {
      await store.#request({ type: 'open', address, credentials, options, cas: listTrustedCas() });
      return store;
    } catch (error) {
      store.close();
      throw error;
    }
  }

  private constructor(name: string, signal: AbortSignal | undefined) {
    sharedThread ??= new StoreThread();
    this.name = name;
    this.#thread = sharedThread;
    this.#id = sharedThread.acquire();
    this.#signal = signal;
    signal?.addEventListener('abort', this.close);
  }

  async *list(prefix: string): AsyncIterable<StoredObject> {
    const streamId = await this.#request<number>({ type: 'stream', method: 'list', key: prefix });
    yield* this.#read<StoredObject>(streamId, OBJECTS_PER_READ);
  }

  async get(key: string): Promise<AsyncIterable<Uint8Array> | null> {
    const streamId = await this.#request<number | null>({ type: 'stream', method: 'get', key });
    return streamId === null ? null : this.#read<Uint8Array>(streamId, CHUNKS_PER_READ);
  }

  readonly put = this.#forward('put');
  readonly delete = this.#forward('delete');
  readonly probeDeletion = this.#forward('probeDeletion');
  readonly createUpload = this.#forward('createUpload');
  readonly uploadPart = this.#forward('uploadPart');
  readonly completeUpload = this.#forward('completeUpload');
  readonly abortUploads = this.#forward('abortUploads');
  readonly signPart = this.#forward('signPart');
  readonly signDownload = this.#forward('signDownload');

  readonly close = (): void => {
    this.#signal?.removeEventListener('abort', this.close);
    this.#thread.release(this.#id);
  };

  #forward<Method extends PlainMethod>(method: Method) {
    return (...args: Parameters<ObjectStore[Method]>) =>
      this.#request<Awaited<ReturnType<ObjectStore[Method]>>>({ type: 'call', method, args });
  }

  async *#read<Item>(streamId: number, count: number): AsyncIterable<Item> {
    try {
      for (;;) {
        const items = await this.#request<Item[]>({ type: 'read', streamId, count });
        yield* items;
        if (items.length < count) return;
      }
    } finally {
      this.#request({ type: 'endStream', streamId }).catch(() => {});
    }
  }

  async #request<Result>(call: StoreCall): Promise<Result> {
    try {
      this.#signal?.throwIfAborted();
      return (await this.#thread.request(this.#id, call)) as Result;
    } catch (error) {
      throw this.#signal?.aborted === true ? this.#signal.reason : error;
    }
  }
}
