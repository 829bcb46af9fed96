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
import { type Trust, trustOf } from '../../client/trust.js';
import { systemClock } from '../../clock.js';
import { type ErrorCode, problem } from '../../protocol/errors.js';
import { bearer } from '../../protocol/token.js';
import { systemRandom, wordOf } from '../../random.js';
import type { Pass } from './token-file.js';

const KEY_LETTERS = 32;
const BODY_BYTES_MAX = 1 << 20;
/** The longest wait for the headers of an answer. Then another manager is asked. */
const HEADERS_MS = 5000;
/** Only these request headers are forwarded, and all response headers but these. */
const FORWARDED = ['accept', 'accept-encoding', 'content-type', 'if-none-match', 'last-event-id'];
const DROPPED = new Set(['connection', 'keep-alive', 'transfer-encoding', 'set-cookie', 'date']);

/**
 * A proxy on loopback between a browser and the managers. It adds the token of the login, and uses
 * TLS. If a manager fails, it uses another one. Other users and web pages can reach the port, so it
 * accepts only a browser that has opened an address with a key.
 */
export class Doorway {
  readonly #managers: readonly string[];
  readonly #authorization: string | null;
  readonly #trust: Trust;
  readonly #server: Server;
  /** The value of the cookie that a browser must send. */
  #secret = wordOf(systemRandom, KEY_LETTERS);
  /** The keys in addresses that set this cookie. Some work only once. */
  readonly #keys = new Map<string, 'lasting' | 'once'>();
  #at = 0;

  constructor(managers: readonly string[], { token }: Pass) {
    this.#managers = managers;
    this.#authorization = token === undefined ? null : bearer(token);
    this.#trust = trustOf(token);
    this.#server = createServer((asked, answer) => {
      this.#serve(asked, answer).catch((error: Error) => refuse(answer, 'internal', error.message));
    });
  }

  /** Port 0 takes a free one. Rejects with the error of the socket. */
  listen(port: number): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(port, '127.0.0.1', resolve);
    });
  }

  /**
   * Returns an address that a browser can open. One that is an argument of a process must work only
   * `once`, because other users can see it.
   */
  address(good: 'lasting' | 'once'): string {
    const key = wordOf(systemRandom, KEY_LETTERS);
    this.#keys.set(key, good);
    return `http://${this.#host}${ENTER}${key}`;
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

  async #serve(asked: IncomingMessage, answer: ServerResponse): Promise<void> {
    const { url = '/', headers } = asked;
    if (headers.host !== this.#host)
      return refuse(answer, 'invalidRequest', `header host: this is http://${this.#host}`);
    if (!ORIGIN_FORM.test(url))
      return refuse(
        answer,
        'invalidRequest',
        'the request target must be a path, such as /v1/tasks',
      );
    if (url.startsWith(ENTER)) return this.#enter(url.slice(ENTER.length), answer);
    if (!this.#isAllowed(headers))
      return refuse(
        answer,
        'tokenMissing',
        'open the address that quorate dashboard has printed, which contains a key',
      );
    if (asked.method === 'DELETE' && url === '/session') return this.#logOut(answer);
    const body = await bodyOf(asked);
    if (body === null)
      return refuse(answer, 'bodyTooLarge', `the body is larger than ${BODY_BYTES_MAX} bytes`);
    let why = '';
    for (let tries = 0; tries < this.#managers.length; tries++) {
      const manager = this.#managers[this.#at % this.#managers.length] as string;
      const failed = await this.#forward(manager, asked, body, answer);
      if (failed === null) return;
      why = `${manager}: ${failed.reason}`;
      this.#at++;
      if (failed.sent && asked.method !== 'GET')
        return refuse(
          answer,
          'outcomeUnknown',
          `the request may have been carried out (${why}): check before you repeat it`,
        );
    }
    refuse(answer, 'noLeader', `no manager answers (${why})`);
  }

  #enter(key: string, answer: ServerResponse): void {
    const good = this.#keys.get(key);
    if (good === undefined) {
      refuse(
        answer,
        'tokenUnknown',
        'this address was used already, or belongs to an earlier start: open the one that quorate dashboard has printed',
      );
      return;
    }
    if (good === 'once') this.#keys.delete(key);
    const cookie = stringifySetCookie({
      name: this.#cookie,
      value: this.#secret,
      path: '/',
      httpOnly: true,
      sameSite: 'strict',
    });
    answer
      .writeHead(303, { location: '/', 'set-cookie': cookie, 'cache-control': 'no-store' })
      .end();
  }

  /** Invalidates the cookie, and ends the streams that were opened with it. */
  #logOut(answer: ServerResponse): void {
    this.#secret = wordOf(systemRandom, KEY_LETTERS);
    answer
      .writeHead(200, { 'content-type': 'application/json', connection: 'close' })
      .end('{}', () => this.#server.closeAllConnections());
  }

  /**
   * SameSite=Strict does not protect against pages on other ports of this machine, so the origin
   * headers are checked, too.
   */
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

  /**
   * Returns null if the manager has answered. Otherwise `sent` says whether it may have received
   * the request.
   */
  async #forward(
    manager: string,
    asked: IncomingMessage,
    body: Buffer,
    answer: ServerResponse,
  ): Promise<{ readonly sent: boolean; readonly reason: string } | null> {
    // The request supplies only the path, so it cannot choose the host that receives the token.
    const target = new URL(manager);
    const secure = target.protocol === 'https:';
    const headers = Object.fromEntries(
      FORWARDED.filter((name) => asked.headers[name] !== undefined).map((name) => [
        name,
        asked.headers[name],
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
        method: asked.method,
        path: asked.url,
        headers,
      });
      let connected = false;
      const late = systemClock.after(HEADERS_MS, () =>
        sent.destroy(new Error(`no answer within ${HEADERS_MS} ms`)),
      );
      sent.on('socket', (socket) => {
        connected = !socket.connecting;
        socket.once(secure ? 'secureConnect' : 'connect', () => {
          connected = true;
        });
      });
      sent.on('response', (response) => {
        late.cancel();
        answer.writeHead(
          response.statusCode ?? 502,
          Object.fromEntries(
            Object.entries(response.headers).filter(([name]) => !DROPPED.has(name)),
          ),
        );
        response.on('error', () => answer.destroy());
        response.pipe(answer);
        resolve(null);
      });
      sent.on('error', (error) => {
        late.cancel();
        resolve({ sent: connected, reason: error.message });
      });
      answer.on('close', () => sent.destroy());
      sent.end(body);
    });
  }
}

const ENTER = '/enter/';
/** RFC 9112, section 3.2.1, without the paths that a URL parser reads as a host. */
const ORIGIN_FORM = /^\/(?![/\\])/;

function refuse(answer: ServerResponse, code: ErrorCode, detail: string): void {
  if (answer.headersSent) return void answer.destroy();
  const body = problem(code, detail);
  answer
    .writeHead(body.status, {
      'content-type': 'application/problem+json',
      'cache-control': 'no-store',
    })
    .end(JSON.stringify(body));
}

/** Returns null if the body is too large. */
async function bodyOf(asked: IncomingMessage): Promise<Buffer | null> {
  const parts: Buffer[] = [];
  let bytes = 0;
  for await (const part of asked as AsyncIterable<Buffer>) {
    bytes += part.length;
    if (bytes > BODY_BYTES_MAX) return null;
    parts.push(part);
  }
  return Buffer.concat(parts);
}
