import { WebSocket } from 'ws';
import { lastingProblem, messageOf } from '../../client/response.js';
import { isLasting, type Problem, problem } from '../../protocol/errors.js';
import type { TlsOptions } from '../../client/trust.js';
import {
  type Dial,
  LINE_PATH,
  type Wire,
  type WireEvents,
} from '../../protocol/worker-messages.js';
import type { WorkerKeys } from './keys.js';
import { bearer } from '../../protocol/token.js';

/**
 * Assignment lines are split at some megabytes, but a single task with the largest input can be
 * longer.
 */
const TEXT_BYTES_MAX = 64 << 20;

const REFUSAL_MAX = 4096;

function refusalIn(text: string): Problem | null {
  try {
    const { code, detail } = JSON.parse(text) as Partial<Problem>;
    return code === undefined || detail === undefined ? null : problem(code, detail);
  } catch {
    return null;
  }
}

interface SocketEvents extends WireEvents {
  /** Called before `onClosed` if there is an error code, permanent or not. */
  onRejected?(code: Problem['code']): void;
}

/** Reports why the connection is closed. */
function closed(events: SocketEvents, { code, detail, retryAfterMs }: Problem): void {
  events.onRejected?.(code);
  const isPermanent = isLasting(code) || (code === 'nodeTaken' && retryAfterMs === undefined);
  events.onClosed(`${code}: ${detail}`, isPermanent ? problem(code, detail) : undefined);
}

/** Reports why no connection was made. */
function failed(events: SocketEvents, error: Error, address: string): void {
  const lasting = lastingProblem(error, address);
  if (lasting === null) events.onClosed(messageOf(error));
  else closed(events, lasting);
}

/**
 * Returns a function that connects to managers with the worker's certificate, its token, or
 * neither.
 */
export const dialWith =
  (keys: WorkerKeys, token: string | null): Dial =>
  (address, events, cluster) => {
    const url = `${address.replace(/^http/, 'ws')}${LINE_PATH}${cluster === null ? '' : `?cluster=${encodeURIComponent(cluster)}`}`;
    if (!address.startsWith('https:')) return open(address, url, { token }, events);
    let wire: Wire | null = null;
    let over = false;
    const close = (error: Error): void => {
      if (!over && wire === null) failed(events, error, address);
      over = true;
      wire?.close();
    };
    keys.tls(address).then((tls) => {
      if (!over)
        wire = open(
          address,
          url,
          { token: keys.certified ? null : token, tls },
          { ...events, onRejected: (code) => keys.refused(tls, code) },
        );
    }, close);
    return {
      send: (text, written) => wire?.send(text, written),
      close: () => close(new Error('no certificate in time')),
    };
  };

/**
 * Opens a WebSocket (RFC 6455). Without compression, because messages are small, and compression
 * costs some 100 KiB per connection.
 */
function open(
  address: string,
  url: string,
  { token, tls = {} }: { readonly token: string | null; readonly tls?: TlsOptions },
  events: SocketEvents,
): Wire {
  const socket = new WebSocket(url, {
    // @types/ws declares another checkServerIdentity than node:tls, to which ws passes it.
    ...(tls as object),
    perMessageDeflate: false,
    maxPayload: TEXT_BYTES_MAX,
    ...(token === null ? {} : { headers: { authorization: bearer(token) } }),
  });
  let error = new Error('closed');
  let refusal: Problem | null = null;
  socket.on('open', () => events.onOpen());
  socket.on('message', (data: Buffer) => events.onText(data.toString('utf8')));
  socket.on('error', (why) => {
    error = why;
  });
  // The body says why the manager refuses this worker.
  socket.on('unexpected-response', (_request, response) => {
    let text = '';
    response.setEncoding('utf8').on('data', (part: string) => {
      text = (text + part).slice(0, REFUSAL_MAX);
    });
    response.on('close', () => {
      refusal = refusalIn(text);
      error = new Error(`status ${response.statusCode}`);
      socket.terminate();
    });
  });
  socket.on('close', () =>
    refusal === null ? failed(events, error, address) : closed(events, refusal),
  );
  return {
    send: (text, written) => socket.send(text, () => written?.()),
    close: () => socket.terminate(),
  };
}
