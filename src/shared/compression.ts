/*
 * The two compressions of payloads, each at a fast setting, which also passes quickly over data
 * that does not shrink. zstd makes JSON about a third smaller than Brotli, and in less time. But
 * cluster version 11 allows only Brotli, so a sender uses zstd only when it knows that the cluster
 * has the rule `zstdPayloads` (docs/decisions/cluster.md#payloads).
 */

import {
  brotliCompressSync,
  brotliDecompressSync,
  constants,
  zstdCompressSync,
  zstdDecompressSync,
} from 'node:zlib';
import { type Compression, MAX_PAYLOAD_LENGTH } from '../model/tasks/payload.ts';

export const COMPRESSION_NAMES: Record<Compression, string> = { br: 'Brotli', zstd: 'zstd' };

const BROTLI_PARAMS = { [constants.BROTLI_PARAM_QUALITY]: 0 };
const ZSTD_PARAMS = { [constants.ZSTD_c_compressionLevel]: 1 };
/**
 * A zstd frame declares the window that its reader must allocate, which may have 128 MiB. No
 * payload needs one that is larger than itself, and Brotli has the same limit.
 */
const ZSTD_LIMITS = { [constants.ZSTD_d_windowLogMax]: Math.log2(MAX_PAYLOAD_LENGTH) };

export function compress(compression: Compression, plain: Buffer): Buffer {
  if (compression === 'br') return brotliCompressSync(plain, { params: BROTLI_PARAMS });
  // PERF: if zstd knows the size, it sets up smaller tables for a small payload.
  return zstdCompressSync(plain, { params: ZSTD_PARAMS, pledgedSrcSize: plain.length });
}

/** Throws if the data is invalid, or would expand to more than `length` bytes. */
export function decompress(compression: Compression, data: Buffer, length: number): Buffer {
  // PERF: if the output fits into a single chunk with room to spare, zlib need not copy it.
  const sizes = { chunkSize: length + 64, maxOutputLength: length || 1 };
  if (compression === 'br') return brotliDecompressSync(data, sizes);
  return zstdDecompressSync(data, { ...sizes, params: ZSTD_LIMITS });
}
