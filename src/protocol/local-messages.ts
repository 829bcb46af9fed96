/**
 * Calls of the API within one process, or on a submit socket (submit-socket.ts). Bodies and
 * responses are JSON text, as over HTTP.
 */
import type { Problem } from './errors.ts';
import type { WriteStamp } from './late-write-headers.ts';
import type { RouteName } from './routes.ts';

export interface LocalCall {
  readonly type: 'call';
  readonly id: number;
  readonly route: RouteName;
  readonly params: Record<string, string>;
  readonly query: Record<string, string>;
  readonly body: string | null;
  readonly authorization: string | undefined;
  readonly stamp?: WriteStamp | undefined;
  /** How long the caller will wait for the response. It counts only on a submit socket. */
  readonly timeoutMs?: number;
}

/** `next` requests the next lines of a stream, so a slow reader is sent nothing in advance. */
export type LocalRequest = LocalCall | { readonly type: 'next' | 'cancel'; readonly id: number };

/**
 * Each `call` and `next` gets one response. For a stream, `text` is an array of lines, which is
 * empty in the response to `call`. A problem in response to `next` ends the stream.
 * `isBusy` tells a caller on a submit socket that its call had to wait long for its turn.
 */
export type LocalResponse = { readonly id: number; readonly isBusy?: true } & (
  | { readonly text: string }
  | { readonly problem: Problem }
);
