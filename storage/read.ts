import { type Device, type DeviceRecord, toRange } from './device.ts';
import type { Head } from './head.ts';
import { END_KEY, generationEnd, parseGeneration, parseStateKey, stateKey } from './keys.ts';
import { damaged, decodeRecord } from './record.ts';
import { type KeyRange, StorageError } from './storage.ts';

/**
 * Receives verified records of the state, in the order of their keys. A value is valid only during
 * the call.
 */
export type StateVisitor = (key: string, value: Uint8Array) => void;

/**
 * Verifies the checksum of every record of the live state, except for the records in `skipped`.
 * Throws `storageDamaged`.
 */
export async function verifyState(
  device: Device,
  { generation }: Head,
  visit?: StateVisitor,
  skipped: KeyRange | null = null,
): Promise<void> {
  const [first, end] = [stateKey(generation, ''), generationEnd(generation)];
  const ranges =
    skipped === null
      ? [toRange(first, end)]
      : [
          toRange(first, stateKey(generation, skipped.gte)),
          toRange(stateKey(generation, skipped.lt), end),
        ];
  for (const range of ranges) {
    const pages = readAhead(readPages(device.pages(range, null), 'the state'));
    await finish(verifyRecords(device, pages, visit));
  }
}

/** Verifies the checksums of the records in the pages, and yields after each page. */
export async function* verifyRecords(
  device: Device,
  pages: AsyncIterable<readonly DeviceRecord[]>,
  visit?: StateVisitor,
): AsyncGenerator<void> {
  for await (const page of pages) {
    for (const [key, value] of page) {
      const body = decodeRecord(key, value);
      visit?.(parseStateKey(key), body);
      device.release?.(value);
    }
    yield;
  }
}

/** Runs all slices of a check without a pause. */
export async function finish(slices: AsyncIterable<void>): Promise<void> {
  for await (const _ of slices);
}

/**
 * Requests each page ahead of time. PERF: LevelDB decompresses the next page in its own thread
 * while the caller uses the current page.
 */
export async function* readAhead<T>(pages: AsyncGenerator<T>): AsyncGenerator<T> {
  try {
    for (let page = await pages.next(); page.done !== true;) {
      const next = pages.next();
      // If the caller stops early, nobody will await this promise, so its rejection is handled
      // here.
      next.catch(() => undefined);
      yield page.value;
      page = await next;
    }
  } finally {
    await pages.return(undefined);
  }
}

/** The highest generation (keys.ts) that has a state record on the device, or 0 if none has. */
export async function newestGeneration(device: Device): Promise<number> {
  const lastKey = {
    gte: stateKey(0, ''),
    lt: END_KEY,
    reverse: true,
    limit: 1,
    pageBytes: 1,
    keysOnly: true,
  };
  for await (const page of readPages(device.pages(lastKey, null), 'the state')) {
    for (const [key] of page) return parseGeneration(key);
  }
  return 0;
}

/** Passes the pages on. If the device fails, this adds to the error what was being read. */
export async function* readPages<T>(
  pages: AsyncIterable<T>,
  description: string,
): AsyncGenerator<T> {
  try {
    yield* pages;
  } catch (error) {
    throw error instanceof StorageError
      ? error
      : damaged(`Reading ${description} failed: ${formatErrorChain(error)}`, error);
  }
}

export function formatErrorChain(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  return error.cause instanceof Error
    ? `${error.message}: ${formatErrorChain(error.cause)}`
    : error.message;
}
