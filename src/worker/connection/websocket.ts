/*
 * Opens the WebSockets from a worker to the managers. A *dialer* does that with the worker's
 * credential, which it may have to obtain first: a client certificate (keys.ts), or a secret for
 * the node if a proxy terminates TLS (node-token.ts). Otherwise the worker sends its token.
 */

import { WebSocket } from 'ws';
import { checkPlainHttp } from '../../client/access/plain-http.ts';
import type { TlsOptions } from '../../client/access/trust.ts';
import { explainNetworkError, toPermanentProblem } from '../../client/transport/response.ts';
import { getSocketPath, toRequestOptions } from '../../client/transport/unix-socket.ts';
import { isPermanent, type Problem, problem } from '../../protocol/errors.ts';
import { bearer, hasSystemCa } from '../../protocol/token.ts';
import {
  type Dial,
  type Socket,
  type SocketEvents,
  WORKER_CONNECT_PATH,
} from '../../protocol/worker-messages.ts';
import { systemClock } from '../../shared/clock.ts';
import { hostNames } from '../../shared/host-names.ts';
import { endWithLocalToken } from '../../shared/local-tokens.ts';
import { getSystemContext } from '../../shared/trusted-cas.ts';
import { tryParseObject } from '../../shared/try-read.ts';
import type { OpenDialer } from './host.ts';
import { WorkerKeys } from './keys.ts';
import { NodeToken } from './node-token.ts';

/** Assignment updates are split at a few megabytes, but a single task can be larger. */
const MAX_MESSAGE_BYTES = 64 << 20;

const MAX_ERROR_BODY_CHARS = 4096;

function parseProblem(text: string): Problem | null {
  const { code, detail } = tryParseObject<Problem>(text) ?? {};
  return code === undefined || detail === undefined ? null : problem(code, detail);
}

interface DialEvents extends SocketEvents {
  /** Called before `onClosed` if there is an error code, permanent or not. */
  onRejected?(code: Problem['code']): void;
}

/** Reports why the connection is closed. */
function reportRejection(events: DialEvents, { code, detail, retryAfterMs }: Problem): void {
  events.onRejected?.(code);
  // A conflict that will pass comes with a time after which to try again.
  const isNodeTaken = code === 'nodeConflict' && retryAfterMs === undefined;
  const permanent = isPermanent(code) || isNodeTaken;
  events.onClosed(`${code}: ${detail}`, permanent ? problem(code, detail) : undefined);
}

/** Reports why no connection was made. */
function reportFailure(events: DialEvents, error: Error, address: string): void {
  const permanentError = toPermanentProblem(error, address);
  if (permanentError === null) events.onClosed(explainNetworkError(error));
  else reportRejection(events, permanentError);
}

export const openDialer: OpenDialer = (credentials, warn) => {
  if (hasSystemCa(credentials.token)) {
    const dial = guardToken(createNodeTokenDialer(new NodeToken(credentials, warn)), credentials);
    return { dial, usesSystemCas: true, setToken: () => {}, close: () => {} };
  }

  const keys = new WorkerKeys(credentials, systemClock, warn);
  return {
    dial: guardToken(createDialer(keys), keys),
    usesSystemCas: !keys.usesCertificate,
    setToken: (token) => keys.setToken(token),
    close: () => keys.close(),
  };
};

/** Keeps a token for TLS from an `http://` address. The token of `holder` may change. */
function guardToken(dial: Dial, holder: { readonly token?: string | null | undefined }): Dial {
  return (address, events, cluster) => {
    const refusal = checkPlainHttp(address, holder.token);
    const connect = (): Socket => dial(address, events, cluster);
    return refusal === null
      ? connect()
      : openWith(Promise.reject(refusal), address, events, connect);
  };
}

/** Connects to managers with the worker's certificate, its token, or neither. */
export const createDialer =
  (keys: WorkerKeys): Dial =>
  (address, events, cluster) => {
    const authorization = keys.token === null ? null : bearer(keys.token);
    if (!address.startsWith('https:')) return open(address, cluster, { authorization }, events);
    return openWith(keys.tls(address), address, events, (tls) =>
      open(
        address,
        cluster,
        { authorization: keys.usesCertificate ? null : authorization, tls },
        { ...events, onRejected: (code) => keys.onRejected(tls, code) },
      ),
    );
  };

function createNodeTokenDialer(token: NodeToken): Dial {
  return (address, events, cluster) => {
    // A proxy that is restarting may present a default certificate. So for a worker that has
    // registered before, an untrusted certificate is not a permanent error.
    const onClosed: DialEvents['onClosed'] = (reason, permanentError) => {
      const mayPass = cluster !== null && permanentError?.code === 'certificateUntrusted';
      events.onClosed(reason, mayPass ? undefined : permanentError);
    };

    return openWith(token.authorize(address), address, events, (authorization) => {
      const onRejected = (code: Problem['code']) => token.onRejected(authorization, code);
      const tls = { secureContext: getSystemContext() };
      return open(address, cluster, { authorization, tls }, { ...events, onRejected, onClosed });
    });
  };
}

/** A socket that connects when the worker has its credential. */
function openWith<Credential>(
  credential: Promise<Credential>,
  address: string,
  events: DialEvents,
  connect: (credential: Credential) => Socket,
): Socket {
  let socket: Socket | null = null;
  let hasFailed = false;
  const fail = (error: Error): void => {
    if (!hasFailed) reportFailure(events, error, address);
    hasFailed = true;
  };

  credential.then((obtained) => {
    if (!hasFailed) socket = connect(obtained);
  }, fail);
  return {
    send: (text, written) => socket?.send(text, written),
    sendFrame: (frame) => socket?.sendFrame?.(frame),
    close: () => (socket === null ? fail(new Error('no credential in time')) : socket.close()),
  };
}

/** Opens a WebSocket (RFC 6455). Compression is off: it costs about 100 KiB per connection. */
function open(
  address: string,
  cluster: string | null,
  { authorization, tls = {} }: { readonly authorization: string | null; readonly tls?: TlsOptions },
  events: DialEvents,
): Socket {
  // `path` is set if the address names a Unix socket. The URL then needs only a placeholder host.
  const path = getSocketPath(address);
  const base = path === null ? address : 'http://localhost';
  const query = cluster === null ? '' : `?cluster=${encodeURIComponent(cluster)}`;
  const url = `${base.replace(/^http/, 'ws')}${WORKER_CONNECT_PATH}${query}`;
  const onAccepted = () => events.onAccepted?.();
  const socket = new WebSocket(url, {
    ...toRequestOptions(path),
    ...hostNames.getConnectOptions(),
    // @types/ws declares another checkServerIdentity than node:tls, to which ws passes it.
    ...(tls as object),
    perMessageDeflate: false,
    maxPayload: MAX_MESSAGE_BYTES,
    // Report the TCP connection as soon as it stands, before the handshakes of TLS and WebSocket.
    finishRequest: (request) =>
      endWithLocalToken(
        request.once('socket', (tcp) =>
          path === null ? tcp.once('connect', onAccepted) : onAccepted(),
        ),
      ),
    ...(authorization === null ? {} : { headers: { authorization } }),
  });

  forwardEvents(socket, address, events);
  return {
    send: (text, written) => socket.send(text, () => written?.()),
    sendFrame: (frame) => socket.send(frame),
    close: () => socket.terminate(),
  };
}

function forwardEvents(socket: WebSocket, address: string, events: DialEvents): void {
  let error = new Error('closed');
  let rejection: Problem | null = null;
  // Report raw bytes too, so that a large message on a slow link does not look like silence.
  socket.on('upgrade', ({ socket: raw }) =>
    socket.once('open', () => raw.on('data', () => events.onBytes?.())),
  );
  socket.on('open', () => events.onOpen());
  socket.on('message', (data: Buffer) => events.onText(data.toString('utf8')));
  socket.on('error', (cause) => {
    error = cause;
  });

  // The body says why the manager rejects this worker.
  socket.on('unexpected-response', (_request, response) => {
    let text = '';
    response.setEncoding('utf8').on('data', (part: string) => {
      text = (text + part).slice(0, MAX_ERROR_BODY_CHARS);
    });
    response.on('close', () => {
      rejection = parseProblem(text);
      if (rejection?.code === 'routeNotFound')
        rejection = problem(
          rejection.code,
          'no WebSocket was opened: a proxy must pass on the headers Upgrade and Connection',
        );
      error = new Error(`status ${response.statusCode}`);
      socket.terminate();
    });
  });

  socket.on('close', () =>
    rejection === null ? reportFailure(events, error, address) : reportRejection(events, rejection),
  );
}
