import type { Socket } from 'node:net';
import { type ConnectionOptions, connect } from 'node:tls';
import { createTrust } from '../../src/client/access/trust.ts';
import { bearer } from '../../src/protocol/token.ts';

/**
 * GET requests over one connection with HTTP/1.1 pipelining. A frozen process reads a socket's
 * whole backlog at once when it wakes. If the first request is sent right after the freeze, all
 * requests are read before later data on other sockets. Clients that send one request per
 * connection never hit this window.
 */
export class Pipeline {
  readonly #socket: Socket;
  readonly #headers: string;
  #waiting: ((response: { readonly status: number; readonly body: unknown } | null) => void)[] = [];
  #bytes: Buffer = Buffer.alloc(0);

  /** Connects with TLS. The manager must not be frozen before its first response. */
  static async open(address: string, token: string): Promise<Pipeline> {
    const { hostname, port, host } = new URL(address);
    const tls = (await createTrust(token)(address)) as ConnectionOptions;
    return new Pipeline(
      connect({ ...tls, host: hostname, port: Number(port) }).setNoDelay(),
      `host: ${host}\r\nauthorization: ${bearer(token)}`,
    );
  }

  private constructor(socket: Socket, headers: string) {
    this.#headers = headers;
    this.#socket = socket;
    this.#socket.on('data', (data: Buffer) => {
      this.#bytes = Buffer.concat([this.#bytes, data]);
      this.#take();
    });
    this.#socket.on('error', () => {});
    this.#socket.on('close', () => {
      for (const resolve of this.#waiting.splice(0)) resolve(null);
    });
  }

  /** Resolves with null if there is no response. */
  get(
    path: string,
    timeoutMs: number,
  ): Promise<{ readonly status: number; readonly body: unknown } | null> {
    return new Promise((resolve) => {
      if (this.#socket.destroyed) {
        resolve(null);
        return;
      }

      const timer = setTimeout(() => this.#socket.destroy(), timeoutMs);
      this.#waiting.push((response) => {
        clearTimeout(timer);
        resolve(response);
      });
      this.#socket.write(`GET ${path} HTTP/1.1\r\n${this.#headers}\r\n\r\n`);
    });
  }

  /** Resolves once all requests have been written to the socket. */
  flushed(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#socket.destroyed) resolve();
      else this.#socket.write('', () => resolve());
    });
  }

  close(): void {
    this.#socket.destroy();
  }

  #take(): void {
    for (;;) {
      const end = this.#bytes.indexOf('\r\n\r\n');
      if (end < 0) return;

      const head = this.#bytes.toString('latin1', 0, end);
      const length = Number(/^content-length: (\d+)$/im.exec(head)?.[1]);
      const status = Number(/^HTTP\/1\.1 (\d{3})/.exec(head)?.[1]);
      if (!Number.isInteger(length) || !Number.isInteger(status))
        throw new Error(`not an answer to a GET: ${head}`);
      if (this.#bytes.length < end + 4 + length) return;

      const body: unknown = JSON.parse(this.#bytes.toString('utf8', end + 4, end + 4 + length));
      this.#bytes = this.#bytes.subarray(end + 4 + length);
      this.#waiting.shift()?.({ status, body });
    }
  }
}
