/*
 * Moves the data of a backup between a worker and the store, with URLs that the leader has signed.
 */
import { createHash } from 'node:crypto';
import { type IncomingMessage, type RequestOptions, request as requestHttp } from 'node:http';
import { request as requestHttps } from 'node:https';
import type { Transform } from 'node:stream';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import type { Part } from '../../backups/object-store.ts';
import { describeRefusal } from '../../backups/s3-errors.ts';
import { PART_BYTES, splitIntoParts } from '../../backups/upload.ts';
import { takeStep, type VolumeTaskContext, waitToRetry } from './context.ts';

const IDLE_TIMEOUT_MS = 60_000;
const MAX_PARTS = 10_000;
/** PERF: every chunk is a message to the thread that encrypts, so large chunks are cheaper. */
export const CHUNK_BYTES = 256 << 10;

/** Passes a stream through a transform such as gzip. The result throws the errors of both. */
export async function* through(
  source: AsyncIterable<Uint8Array>,
  transform: Transform,
): AsyncIterable<Uint8Array> {
  // A failed pipeline destroys `transform` with its error, so the next line throws that error.
  pipeline(source, transform).catch(() => {});
  yield* transform;
}

/** Errors name only the store's host, because anybody who saw the signed URL could use it. */
async function send(
  url: string,
  options: RequestOptions,
  body?: Uint8Array,
): Promise<IncomingMessage> {
  const { protocol, host } = new URL(url);
  const createRequest = protocol === 'https:' ? requestHttps : requestHttp;
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const request = createRequest(url, { ...options, timeout: IDLE_TIMEOUT_MS }, resolve);
    request.on('timeout', () => request.destroy(new Error('the connection was idle for a minute')));
    request.on('error', ({ message }) =>
      reject(new Error(`this node cannot reach the store at ${host}: ${message}`)),
    );
    request.end(body);
  });

  const { statusCode = 0 } = response;
  if (statusCode < 300) return response;
  const reason = describeRefusal(await text(response));
  throw new Error(
    `the store at ${host} has answered with the status ${statusCode} ${reason}`.trim(),
  );
}

/** Returns the ETag, by which the store will recognize the part when it joins the parts. */
async function putPart(url: string, { bytes, md5 }: Part, signal: AbortSignal): Promise<string> {
  const headers = { 'content-md5': md5, 'content-length': bytes.byteLength };
  const response = await send(url, { method: 'PUT', headers, signal }, bytes);
  await text(response);
  return response.headers.etag ?? '';
}

/** Uploads one part while it fills the next, so two parts are in memory. */
export async function upload(context: VolumeTaskContext, encrypted: AsyncIterable<Uint8Array>) {
  const sha256 = createHash('sha256');
  const etags: string[] = [];
  const buffer = Buffer.allocUnsafe(PART_BYTES);
  // The leader begins the store's multipart upload when it signs the first part.
  let uploadId: string | null = null;
  let bytes = 0;

  const sendPart = async (part: Part): Promise<void> => {
    if (etags.length === MAX_PARTS)
      throw new Error('the compressed backup is larger than 78 GiB, which is the limit');
    for (let failures = 0; ; failures++) {
      const signed = await takeStep(context, {
        type: 'signPart',
        uploadId,
        number: etags.length + 1,
        md5: part.md5,
      });
      uploadId = signed.uploadId;

      try {
        etags.push(await putPart(signed.url, part, context.signal));
        return;
      } catch (error) {
        await waitToRetry(context, failures, error);
      }
    }
  };

  let sending = Promise.resolve();
  try {
    for await (const part of splitIntoParts(encrypted)) {
      await sending;
      // `splitIntoParts` will overwrite the part's bytes while they are being sent, so copy them.
      buffer.set(part.bytes);
      sha256.update(part.bytes);
      bytes += part.bytes.byteLength;
      sending = sendPart({ bytes: buffer.subarray(0, part.bytes.byteLength), md5: part.md5 });
      // The next `await sending` throws a failure. Until then, it must not count as unhandled.
      sending.catch(() => {});
    }
    await sending;
  } catch (error) {
    await sending.catch(() => {});
    // If this fails too, the parts will be discarded after the next good backup.
    if (uploadId !== null) await takeStep(context, { type: 'abortBackup' }).catch(() => {});
    throw error;
  }

  return { uploadId: uploadId ?? '', etags, bytes, sha256: sha256.digest('hex') };
}

/**
 * Yields the encrypted backup of a volume, and resumes the download if it is interrupted. That is
 * common: while a database builds an index, nothing reads from the connection, and the store closes
 * it.
 */
export async function* download(
  context: VolumeTaskContext,
  name: string,
  bytes: number,
): AsyncIterable<Uint8Array> {
  let offset = 0;
  for (let failures = 0; offset < bytes; failures++) {
    const { url } = await takeStep(context, { type: 'signDownload', name });
    try {
      const headers = { range: `bytes=${offset}-` };
      const response = await send(url, { headers, signal: context.signal });
      for await (const chunk of response) {
        offset += chunk.byteLength;
        // Only failures without any progress between them use up the retries.
        failures = 0;
        yield chunk;
      }
      if (offset < bytes) throw new Error(`the store has sent only ${offset} of ${bytes} bytes`);
    } catch (error) {
      await waitToRetry(context, failures, error);
    }
  }
}
