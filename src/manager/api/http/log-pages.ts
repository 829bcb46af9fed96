import type { FastifyReply } from 'fastify';
import {
  LOG_BYTES_HEADER,
  MAX_FRAME_BYTES,
  MAX_PAGE_BYTES,
  PAGE_BYTES,
} from '../../../protocol/log-frames.ts';

/** Together these pages have at most 16 MiB. Further readers get usual pages. */
export const MAX_LARGE_PAGES = 32;

/** Decides which readers of logs get a large page (protocol/log-frames.ts). */
export class LargeLogPages {
  #free: number;

  constructor(maxBodyBytes: number) {
    // A worker loses its connection if it sends a message of more than `maxBodyBytes`.
    this.#free = maxBodyBytes >= MAX_FRAME_BYTES ? MAX_LARGE_PAGES : 0;
  }

  /**
   * Returns how many bytes the response may have, or undefined for a usual page. A page counts until
   * its response has left this process, because a reader may never fetch it.
   */
  admit({ request, raw }: FastifyReply): number | undefined {
    const wantedBytes = Number(request.headers[LOG_BYTES_HEADER]);
    const wantsLargePage = Number.isInteger(wantedBytes) && wantedBytes > PAGE_BYTES;
    if (!wantsLargePage || this.#free === 0 || raw.destroyed) return undefined;

    this.#free--;
    raw.once('close', () => this.#free++);
    return Math.min(wantedBytes, MAX_PAGE_BYTES);
  }
}
