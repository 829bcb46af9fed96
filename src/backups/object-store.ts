/**
 * Bytes to upload, with their MD5 in base64. The store refuses bytes that were changed on the way.
 */
export interface Part {
  readonly bytes: Uint8Array;
  readonly md5: string;
}

export interface StoredObject {
  readonly key: string;
  readonly bytes: number;
}

/**
 * The port for a bucket. Every key is relative to the prefix in the store's address. A call that
 * fails rejects with a QuorateError: storeUnreachable, storeAccessDenied or storeMisconfigured.
 */
export interface ObjectStore {
  /** The store's address, for messages. */
  readonly name: string;
  /** Yields all objects whose keys begin with `prefix`. The order differs between stores. */
  list(prefix: string): AsyncIterable<StoredObject>;
  /**
   * Returns null if there is no such object. The caller must read to the end or stop the iterator.
   */
  get(key: string): Promise<AsyncIterable<Uint8Array> | null>;
  put(key: string, part: Part): Promise<void>;
  /** Succeeds also if there is no such object. */
  delete(key: string): Promise<void>;
  /**
   * Like `delete`, but also returns whether the bucket keeps the object's data as an old version,
   * without a lifecycle rule that is known to remove such versions.
   */
  probeDeletion(key: string): Promise<{ readonly keepsData: boolean }>;
  /**
   * Begins a multipart upload, and returns its id. The object appears when the upload is completed.
   */
  createUpload(key: string): Promise<string>;
  /** Parts are numbered from 1. Returns the part's ETag. */
  uploadPart(key: string, uploadId: string, number: number, part: Part): Promise<string>;
  /** `etags` are those of all parts in order, and `bytes` is the size of the whole object. */
  completeUpload(
    key: string,
    uploadId: string,
    etags: readonly string[],
    bytes: number,
  ): Promise<void>;
  /** Discards the parts of all unfinished uploads to exactly this key. */
  abortUploads(key: string): Promise<void>;
  /**
   * Returns a URL to which anybody can PUT this one part for some minutes, with its Content-MD5.
   */
  signPart(key: string, uploadId: string, number: number, md5: string): Promise<string>;
  /** Returns a URL from which anybody can GET this object for some minutes. */
  signDownload(key: string): Promise<string>;
  /** Closes the connections. */
  close(): void;
}

export interface StoreOptions {
  /** Ends all calls, which then reject with the signal's reason. */
  readonly signal?: AbortSignal;
  /** If true, every call that would change the bucket rejects with storeAccessDenied. */
  readonly readOnly?: boolean;
  /** How often a request is sent before it fails. The default is 3. */
  readonly maxAttempts?: number;
  /** If true, a request that the store is too busy for is repeated after OUTAGE_PAUSES_MS. */
  readonly outlastsOutages?: boolean;
}

/** The pauses before a request is repeated. Together they outlast the restart of a store. */
export const OUTAGE_PAUSES_MS = [0, 500, 2000, 5000, 15_000];

/**
 * Reads a small object as text. Returns null if the object is missing or larger than `maxBytes`.
 */
export async function readText(
  store: ObjectStore,
  key: string,
  maxBytes: number,
): Promise<string | null> {
  const body = await store.get(key);
  if (body === null) return null;

  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.byteLength;
    if (bytes > maxBytes) return null;
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}
