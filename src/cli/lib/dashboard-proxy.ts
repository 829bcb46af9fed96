import { once } from 'node:events';
import {
  type ClientRequest,
  createServer,
  type IncomingMessage,
  request as plainRequest,
  type Server,
  type ServerResponse,
} from 'node:http';
import { request as secureRequest } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import { createTrust, type Trust } from '../../client/access/trust.ts';
import { getSocketPath, toRequestOptions } from '../../client/transport/unix-socket.ts';
import {
  asksForPage,
  KEY_PARAMETER,
  keyHeader,
  PAGE_ASSETS,
  PAGES,
  PROXY_REFUSALS,
} from '../../protocol/dashboard-pages.ts';
import { type ErrorCode, problem } from '../../protocol/errors.ts';
import { CALL_HEADER, TERM_HEADER } from '../../protocol/late-write-headers.ts';
import type { Route } from '../../protocol/routes/route.ts';
import { routes } from '../../protocol/routes.ts';
import { bearer, loginHeader } from '../../protocol/token.ts';
import { systemClock } from '../../shared/clock.ts';
import { addLocalToken } from '../../shared/local-tokens.ts';
import { randomString, systemRandom } from '../../shared/random.ts';
import type { Credentials } from '../../terminal/token-file.ts';

const KEY_LENGTH = 32;
const MAX_BODY_BYTES = 1 << 20;
/** The longest wait for the headers of a response. Then another manager is asked. */
const HEADERS_MS = 5000;
const FORWARDED_REQUEST_HEADERS = [
  'accept',
  'accept-encoding',
  'content-type',
  'if-none-match',
  'last-event-id',
  CALL_HEADER,
  TERM_HEADER,
];
const DROPPED_RESPONSE_HEADERS = new Set([
  'connection',
  'keep-alive',
  'transfer-encoding',
  'set-cookie',
  'date',
]);

/** Why a manager has not responded. */
interface Failure {
  /** Whether the manager may have received the request all the same. */
  readonly mayHaveArrived: boolean;
  readonly reason: string;
}

/**
 * A proxy on loopback between a browser and the managers. The proxy adds the token of the login to
 * each request, and uses TLS. If a manager fails, the proxy tries the next manager.
 *
 * Other users and other web pages can reach the proxy's port. So a page must be opened with a key
 * in its URL, and exchange that key for a credential, which it sends with each request. The
 * credential is not a cookie, because a browser would also send a cookie to the servers on all
 * other ports.
 */
export class DashboardProxy {
  readonly #managers: readonly string[];
  /** The authorization header for the managers, or null if the login has no token. */
  readonly #tokenHeader: string | null;
  /** Returns the TLS options with which a manager's certificate is verified. */
  readonly #trust: Trust;
  readonly #credentials: Credentials;
  readonly #server: Server;
  /** The credential that a page must send. */
  #credential = randomString(systemRandom, KEY_LENGTH);
  /** The authorization headers that are exchanged for this credential. Some work only once. */
  readonly #keys = new Map<string, 'reusable' | 'once'>();
  /** Selects the manager that gets the requests. Each failure moves on to the next manager. */
  #managerIndex = 0;

  constructor(managers: readonly string[], credentials: Credentials) {
    const { token, redirect } = credentials;
    this.#credentials = credentials;
    this.#managers = managers;
    this.#tokenHeader = token === undefined ? null : bearer(token);
    this.#trust = createTrust(token, undefined, redirect);
    this.#server = createServer((request, reply) => {
      this.#serve(request, reply).catch((error: Error) =>
        sendError(reply, 'internal', error.message),
      );
    });
  }

  /** Port 0 takes a free one. Rejects with the error of the socket. */
  async listen(port: number): Promise<void> {
    await once(this.#server.listen(port, '127.0.0.1'), 'listening');
  }

  /** Returns a login URL. Use `once` for a process argument, which other users can see. */
  address(validity: 'reusable' | 'once'): string {
    const key = randomString(systemRandom, KEY_LENGTH);
    this.#keys.set(keyHeader(key), validity);
    return `http://${this.#host}/?${KEY_PARAMETER}=${key}`;
  }

  close(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  get #host(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  #isLoggedIn({ headers }: IncomingMessage): boolean {
    return headers.authorization === loginHeader(this.#credential);
  }

  async #serve(request: IncomingMessage, reply: ServerResponse): Promise<void> {
    const { url = '/', method, headers } = request;
    // A foreign page could point its own host name at 127.0.0.1 (DNS rebinding).
    if (headers.host !== this.#host)
      return sendError(reply, 'invalidRequest', `header host: this is http://${this.#host}`);
    if (!ORIGIN_FORM.test(url))
      return sendError(
        reply,
        'invalidRequest',
        'the request target must be a path, such as /v1/tasks',
      );

    const isRoute = (route: Route): boolean => method === route.method && url === route.path;
    if (isRoute(routes.createLogin)) return this.#logIn(headers.authorization ?? '', reply);
    const isLoggedIn = this.#isLoggedIn(request);
    // A mistyped address gets the first page, which then says that there is no such view.
    const isMistyped = asksForPage(method ?? '', url, headers.accept) && !isPageFile(url);
    if (isMistyped) request.url = '/';
    const isAllowed = isLoggedIn || isMistyped || (method === 'GET' && isPageFile(url));
    if (!isAllowed) return sendNotLoggedIn(reply);
    if (isRoute(routes.deleteLogin)) return this.#logOut(reply);

    const authorization = isLoggedIn ? this.#tokenHeader : null;
    const body = isLoggedIn ? await readBody(request) : Buffer.alloc(0);
    if (body === null)
      return sendError(reply, 'bodyTooLarge', `the body is larger than ${MAX_BODY_BYTES} bytes`);

    return this.#forwardToAnyManager(request, authorization, body, reply);
  }

  /** Tries each manager once, but never repeats a change that a manager may have received. */
  async #forwardToAnyManager(
    request: IncomingMessage,
    authorization: string | null,
    body: Buffer,
    reply: ServerResponse,
  ): Promise<void> {
    let reason = '';
    for (let tries = 0; tries < this.#managers.length; tries++) {
      const manager = this.#managers[this.#managerIndex % this.#managers.length] as string;
      const failed = await this.#forward(manager, request, authorization, body, reply);
      if (failed === null) return;

      reason = `${manager}: ${failed.reason}`;
      this.#managerIndex++;
      if (failed.mayHaveArrived && request.method !== 'GET')
        return sendError(
          reply,
          'outcomeUnknown',
          `the request may have been carried out (${reason}): check before you repeat it`,
        );
    }
    sendError(reply, 'noLeader', `no manager responds (${reason})`);
  }

  #logIn(authorization: string, reply: ServerResponse): void {
    const validity = this.#keys.get(authorization);
    if (validity === undefined) {
      sendNotLoggedIn(reply);
      return;
    }

    if (validity === 'once') this.#keys.delete(authorization);
    reply
      .writeHead(200, { 'content-type': 'application/json', 'cache-control': 'no-store' })
      .end(JSON.stringify({ credential: this.#credential }));
  }

  /** Invalidates the credential, and ends the streams that were opened with it. */
  #logOut(reply: ServerResponse): void {
    this.#credential = randomString(systemRandom, KEY_LENGTH);
    reply
      .writeHead(200, { 'content-type': 'application/json', connection: 'close' })
      .end('{}', () => this.#server.closeAllConnections());
  }

  /** Returns null if the manager has responded. */
  async #forward(
    manager: string,
    request: IncomingMessage,
    authorization: string | null,
    body: Buffer,
    reply: ServerResponse,
  ): Promise<Failure | null> {
    // The request supplies only the path, so it cannot choose the host that receives the token.
    const socketPath = getSocketPath(manager);
    const target = new URL(socketPath === null ? manager : 'http://localhost');
    const secure = target.protocol === 'https:';

    const names = FORWARDED_REQUEST_HEADERS.filter((name) => request.headers[name] !== undefined);
    const headers = Object.fromEntries(names.map((name) => [name, request.headers[name]]));
    if (authorization !== null) headers['authorization'] = authorization;
    if (body.length > 0) headers['content-length'] = String(body.length);

    let connection: object;
    try {
      connection = socketPath === null ? await this.#trust(target.origin) : {};
      const redirected = await this.#credentials.redirect?.(target.origin);
      if (redirected !== undefined) {
        connection = { ...connection, hostname: redirected.host, port: redirected.port };
        headers['host'] = target.host;
      }
    } catch (error) {
      return { mayHaveArrived: false, reason: (error as Error).message };
    }

    const createRequest = secure ? secureRequest : plainRequest;
    const upstream = createRequest(target, {
      ...connection,
      ...toRequestOptions(socketPath),
      method: request.method,
      path: request.url,
      headers,
    });
    return this.#exchange(upstream, target, body, reply, this.#isLoggedIn(request));
  }

  /**
   * Sends the request once its server has passed the check, and pipes the response into `reply`.
   */
  #exchange(
    upstream: ClientRequest,
    target: URL,
    body: Buffer,
    reply: ServerResponse,
    isLoggedIn: boolean,
  ): Promise<Failure | null> {
    const connectEvent = target.protocol === 'https:' ? 'secureConnect' : 'connect';
    return new Promise((resolve) => {
      let wasSent = false;
      const timer = systemClock.after(HEADERS_MS, () =>
        upstream.destroy(new Error(`no response within ${HEADERS_MS} ms`)),
      );
      const send = (socket: Socket): void => {
        if (isLoggedIn) addLocalToken(upstream, socket);
        const refusal = this.#credentials.checkServer?.(target.origin) ?? null;
        wasSent = refusal === null;
        if (refusal === null) upstream.end(body);
        else upstream.destroy(new Error(refusal));
      };
      upstream.on('socket', (socket) => {
        if (socket.connecting) socket.once(connectEvent, () => send(socket));
        else send(socket);
      });

      upstream.on('response', (response) => {
        timer.cancel();
        resolve(null);
        if (response.statusCode === 401)
          return sendError(reply, 'tokenInvalid', PROXY_REFUSALS.badToken);

        const headers = Object.entries(response.headers).filter(
          ([name]) => !DROPPED_RESPONSE_HEADERS.has(name),
        );
        reply.writeHead(response.statusCode ?? 502, Object.fromEntries(headers));
        response.on('error', () => reply.destroy());
        response.pipe(reply);
      });
      upstream.on('error', (error) => {
        timer.cancel();
        resolve({ mayHaveArrived: wasSent, reason: error.message });
      });
      reply.on('close', () => upstream.destroy());
    });
  }
}

/** RFC 9112, section 3.2.1, without the paths that a URL parser reads as a host. */
const ORIGIN_FORM = /^\/(?![/\\])/;

/** A browser loads these without a login. They are the same for everybody, and get no token. */
function isPageFile(url: string): boolean {
  const [, first = ''] = url.split(/[/?]/);
  // A server in front of the managers could resolve "..".
  const isPlain = new URL(url, 'http://host').pathname === url.split('?')[0];
  return isPlain && (Object.hasOwn(PAGE_ASSETS, first) || PAGES.some(({ path }) => path === first));
}

const sendNotLoggedIn = (reply: ServerResponse): void =>
  sendError(reply, 'tokenInvalid', PROXY_REFUSALS.noKey);

function sendError(reply: ServerResponse, code: ErrorCode, detail: string): void {
  if (reply.headersSent) return void reply.destroy();
  const body = problem(code, detail);
  reply
    .writeHead(body.status, {
      'content-type': 'application/problem+json',
      'cache-control': 'no-store',
    })
    .end(JSON.stringify(body));
}

/** Returns null if the body is too large. */
async function readBody(request: IncomingMessage): Promise<Buffer | null> {
  const parts: Buffer[] = [];
  let bytes = 0;
  for await (const part of request as AsyncIterable<Buffer>) {
    bytes += part.length;
    if (bytes > MAX_BODY_BYTES) return null;
    parts.push(part);
  }
  return Buffer.concat(parts);
}
