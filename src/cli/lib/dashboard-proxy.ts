import {
  createServer,
  type IncomingHttpHeaders,
  type IncomingMessage,
  type Server,
  type ServerResponse,
  request as plainRequest,
} from 'node:http';
import { request as secureRequest } from 'node:https';
import type { AddressInfo } from 'node:net';
import { parseCookie, stringifySetCookie } from 'cookie';
import { type Trust, createTrust } from '../../client/trust.js';
import { systemClock } from '../../clock.js';
import { type ErrorCode, problem } from '../../protocol/errors.js';
import { bearer } from '../../protocol/token.js';
import { systemRandom, randomString } from '../../random.js';
import type { Credentials } from './token-file.js';

const KEY_LENGTH = 32;
const MAX_BODY_BYTES = 1 << 20;
/** The longest wait for the headers of a response. Then another manager is asked. */
const HEADERS_MS = 5000;
/** Only these request headers are forwarded, and all response headers but these. */
const FORWARDED = ['accept', 'accept-encoding', 'content-type', 'if-none-match', 'last-event-id'];
const DROPPED = new Set(['connection', 'keep-alive', 'transfer-encoding', 'set-cookie', 'date']);

/**
 * A proxy on loopback between a browser and the managers. It adds the token of the login, and uses
 * TLS. If a manager fails, it uses another one. Other users and web pages can reach the port, so it
 * accepts only a browser that has opened an address with a key.
 */
export class DashboardProxy {
  readonly #managers: readonly string[];
  readonly #authorization: string | null;
  readonly #trust: Trust;
  readonly #server: Server;
  /** The value of the cookie that a browser must send. */
  #secret = randomString(systemRandom, KEY_LENGTH);
  /** The keys in addresses that set this cookie. Some work only once. */
  readonly #keys = new Map<string, 'reusable' | 'once'>();
  #managerIndex = 0;

  constructor(managers: readonly string[], { token }: Credentials) {
    this.#managers = managers;
    this.#authorization = token === undefined ? null : bearer(token);
    this.#trust = createTrust(token);
    this.#server = createServer((request, reply) => {
      this.#serve(request, reply).catch((error: Error) =>
        sendError(reply, 'internal', error.message),
      );
    });
  }

  /** Port 0 takes a free one. Rejects with the error of the socket. */
  listen(port: number): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(port, '127.0.0.1', resolve);
    });
  }

  /** Returns a login URL. Use `once` for a process argument, which other users can see. */
  address(validity: 'reusable' | 'once'): string {
    const key = randomString(systemRandom, KEY_LENGTH);
    this.#keys.set(key, validity);
    return `http://${this.#host}${LOGIN_PATH}${key}`;
  }

  close(): void {
    this.#server.close();
    this.#server.closeAllConnections();
  }

  get #host(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  get #cookie(): string {
    return `quorate-dashboard-${(this.#server.address() as AddressInfo).port}`;
  }

  async #serve(request: IncomingMessage, reply: ServerResponse): Promise<void> {
    const { url = '/', headers } = request;
    if (headers.host !== this.#host)
      return sendError(reply, 'invalidRequest', `header host: this is http://${this.#host}`);
    if (!ORIGIN_FORM.test(url))
      return sendError(
        reply,
        'invalidRequest',
        'the request target must be a path, such as /v1/tasks',
      );
    if (url.startsWith(LOGIN_PATH)) return this.#logIn(url.slice(LOGIN_PATH.length), reply);
    if (!this.#isAllowed(headers))
      return sendError(
        reply,
        'tokenMissing',
        'open the address that quorate dashboard has printed, which contains a key',
      );
    if (request.method === 'DELETE' && url === '/session') return this.#logOut(reply);
    const body = await readBody(request);
    if (body === null)
      return sendError(reply, 'bodyTooLarge', `the body is larger than ${MAX_BODY_BYTES} bytes`);
    let reason = '';
    for (let tries = 0; tries < this.#managers.length; tries++) {
      const manager = this.#managers[this.#managerIndex % this.#managers.length] as string;
      const failed = await this.#forward(manager, request, body, reply);
      if (failed === null) return;
      reason = `${manager}: ${failed.reason}`;
      this.#managerIndex++;
      if (failed.sent && request.method !== 'GET')
        return sendError(
          reply,
          'outcomeUnknown',
          `the request may have been carried out (${reason}): check before you repeat it`,
        );
    }
    sendError(reply, 'noLeader', `no manager responds (${reason})`);
  }

  #logIn(key: string, reply: ServerResponse): void {
    const validity = this.#keys.get(key);
    if (validity === undefined) {
      sendError(
        reply,
        'tokenInvalid',
        'this address was used already, or belongs to an earlier start: open the one that quorate dashboard has printed',
      );
      return;
    }
    if (validity === 'once') this.#keys.delete(key);
    const cookie = stringifySetCookie({
      name: this.#cookie,
      value: this.#secret,
      path: '/',
      httpOnly: true,
      sameSite: 'strict',
    });
    reply
      .writeHead(303, { location: '/', 'set-cookie': cookie, 'cache-control': 'no-store' })
      .end();
  }

  /** Invalidates the cookie, and ends the streams that were opened with it. */
  #logOut(reply: ServerResponse): void {
    this.#secret = randomString(systemRandom, KEY_LENGTH);
    reply
      .writeHead(200, { 'content-type': 'application/json', connection: 'close' })
      .end('{}', () => this.#server.closeAllConnections());
  }

  /** Also checks the origin: SameSite=Strict does not keep out pages on other local ports. */
  #isAllowed({
    cookie = '',
    origin,
    'sec-fetch-site': site = 'same-origin',
  }: IncomingHttpHeaders): boolean {
    const own =
      (origin === undefined || origin === `http://${this.#host}`) &&
      (site === 'same-origin' || site === 'none');
    return own && parseCookie(cookie)[this.#cookie] === this.#secret;
  }

  /** Returns null if the manager responded. `sent` means that it may have received the request. */
  async #forward(
    manager: string,
    request: IncomingMessage,
    body: Buffer,
    reply: ServerResponse,
  ): Promise<{ readonly sent: boolean; readonly reason: string } | null> {
    // The request supplies only the path, so it cannot choose the host that receives the token.
    const target = new URL(manager);
    const secure = target.protocol === 'https:';
    const headers = Object.fromEntries(
      FORWARDED.filter((name) => request.headers[name] !== undefined).map((name) => [
        name,
        request.headers[name],
      ]),
    );
    if (this.#authorization !== null) headers['authorization'] = this.#authorization;
    if (body.length > 0) headers['content-length'] = String(body.length);
    let tls: object;
    try {
      tls = secure ? await this.#trust(target.origin) : {};
    } catch (error) {
      return { sent: false, reason: (error as Error).message };
    }
    return new Promise((resolve) => {
      const sent = (secure ? secureRequest : plainRequest)(target, {
        ...tls,
        method: request.method,
        path: request.url,
        headers,
      });
      let connected = false;
      const timer = systemClock.after(HEADERS_MS, () =>
        sent.destroy(new Error(`no response within ${HEADERS_MS} ms`)),
      );
      sent.on('socket', (socket) => {
        connected = !socket.connecting;
        socket.once(secure ? 'secureConnect' : 'connect', () => {
          connected = true;
        });
      });
      sent.on('response', (response) => {
        timer.cancel();
        reply.writeHead(
          response.statusCode ?? 502,
          Object.fromEntries(
            Object.entries(response.headers).filter(([name]) => !DROPPED.has(name)),
          ),
        );
        response.on('error', () => reply.destroy());
        response.pipe(reply);
        resolve(null);
      });
      sent.on('error', (error) => {
        timer.cancel();
        resolve({ sent: connected, reason: error.message });
      });
      reply.on('close', () => sent.destroy());
      sent.end(body);
    });
  }
}

const LOGIN_PATH = '/enter/';
/** RFC 9112, section 3.2.1, without the paths that a URL parser reads as a host. */
const ORIGIN_FORM = /^\/(?![/\\])/;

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
