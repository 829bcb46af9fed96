import { type Device, toRange } from './device.js';
import type { Head } from './head.js';
import { END_KEY, generationEnd, parseGeneration, stateKey } from './keys.js';
import { damaged, decodeRecord } from './record.js';
import { StorageError } from './storage.js';

/** Verifies the checksum of every record of the live state. Throws `storageDamaged`. */
export async function verifyState(device: Device, head: Head): Promise<void> {
  const live = toRange(stateKey(head.generation, ''), generationEnd(head.generation));
  for await (const page of readPages(device.pages(live, null), 'the state'))
    for (const [key, value] of page) decodeRecord(key, value);
}

export async function newestGeneration(device: Device): Promise<number> {
  for await (const page of readPages(
    device.pages(
      { gte: stateKey(0, ''), lt: END_KEY, reverse: true, limit: 1, pageBytes: 1, keysOnly: true },
      null,
    ),
    'the state',
  )) {
    for (const [key] of page) return parseGeneration(key);
  }
  return 0;
}

/** Adds to an error of the device what was being read. */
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
