import type { ServerResponse } from 'node:http';
import type { FastifyReply } from 'fastify';
import type { WriteStamp } from '../../../protocol/late-write-headers.ts';
import { FORWARDED_HEADER } from '../../../protocol/routes.ts';
import type { Caller } from '../../shared/roles.ts';
import type { CallContext } from '../api.ts';
import { getCaller } from './admission.ts';
import type { QueuedRequest } from './queueing.ts';

/** The reason of every abort. PERF: without a reason, abort() builds an exception with a stack. */
export const ENDED = new Error('the call has ended');

/**
 * What a handler knows about its HTTP request. PERF: the AbortController is created lazily, because
 * submits and reports never use it.
 */
export class RequestContext implements CallContext {
  readonly forwarded: boolean;
  readonly caller: Caller | null;
  readonly reply: FastifyReply;
  stamp: WriteStamp | undefined;
  maxLogBytes: number | undefined;
  readonly #open: Set<RequestContext>;
  #controller: AbortController | null = null;

  /** `open`: long-lived requests, aborted on shutdown or when their credentials expire. */
  constructor(reply: FastifyReply, open: Set<RequestContext>) {
    this.forwarded = reply.request.headers[FORWARDED_HEADER] === '1';
    this.caller = getCaller(reply.request);
    this.reply = reply;
    this.#open = open;
  }

  get beginForwarding(): CallContext['beginForwarding'] {
    return (this.reply.request as QueuedRequest).beginForwarding;
  }

  /** Only long polls and streams use the signal, so reading it marks the request as long-lived. */
  get signal(): AbortSignal {
    if (this.#controller === null) {
      this.#controller = new AbortController();
      this.#open.add(this);
      if (this.reply.raw.destroyed) this.abort();
      else this.reply.raw.once('close', () => this.abort());
    }
    return this.#controller.signal;
  }

  abort(): void {
    this.#open.delete(this);
    this.#controller?.abort(ENDED);
  }
}

/** Resolves with true when `response` can take more data, and with false when it is closed. */
export function drained(response: ServerResponse): Promise<boolean> {
  if (response.destroyed) return Promise.resolve(false);
  if (!response.writableNeedDrain) return Promise.resolve(true);
  return new Promise((resolve) => {
    const done = (): void => {
      response.off('drain', done);
      response.off('close', done);
      resolve(!response.destroyed);
    };
    response.on('drain', done);
    response.on('close', done);
  });
}
