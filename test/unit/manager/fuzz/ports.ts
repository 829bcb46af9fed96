/** The two ways into a manager, without the checks that real clients and workers make first. */
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { Agent, type AgentOptions, request } from 'node:https';
import { text } from 'node:stream/consumers';
import { WebSocket } from 'ws';
import { stringifyJson } from '../../../../src/model/util/json-numbers.ts';
import type { Problem } from '../../../../src/protocol/errors.ts';
import { contracts } from '../../../../src/protocol/http.ts';
import { type RouteName, routes } from '../../../../src/protocol/routes.ts';
import { WORKER_CONNECT_PATH } from '../../../../src/protocol/worker-messages.ts';

export interface Input {
  readonly params?: unknown;
  readonly query?: unknown;
  readonly body?: unknown;
}

export interface Reply {
  /** `ok`, `closed` if the manager closed the connection, or the code of the problem. */
  readonly code: string;
  /** The response, or the detail of the problem. null for a stream. */
  readonly content: unknown;
}

export interface Port {
  readonly label: string;
  call(name: RouteName, input: Input): Promise<Reply>;
  close(): void;
}

const CLOSED: Reply = { code: 'closed', content: null };
const fromProblem = ({ code, detail }: Problem): Reply => ({ code, content: detail });

/** Encodes any value for a URL, cut short so that the request stays within the limit on headers. */
const toUrlText = (value: unknown): string =>
  encodeURIComponent(
    Buffer.from(typeof value === 'string' ? value : (stringifyJson(value) ?? ''))
      .subarray(0, 1500)
      .toString(),
  );

export class HttpPort implements Port {
  readonly label: string;
  readonly #address: string;
  readonly #agent: Agent;
  readonly #headers: object;

  constructor(address: string, tls: object, headers = {}) {
    this.label = `HTTP to ${address}`;
    this.#address = address;
    this.#agent = new Agent({ ...(tls as AgentOptions), keepAlive: true });
    this.#headers = headers;
  }

  async call(name: RouteName, { params, query, body }: Input): Promise<Reply> {
    const { method, path } = routes[name];
    const search = Object.entries(typeof query === 'object' ? (query ?? {}) : {}).map(
      ([key, value]) => `${toUrlText(key)}=${toUrlText(value)}`,
    );
    const id = toUrlText((params as { id?: unknown } | undefined)?.id);
    const sent = Buffer.from(method === 'GET' ? '' : (stringifyJson(body) ?? ''));
    const options = {
      method,
      path: `${path.replace(':id', id)}?${search.join('&')}`,
      agent: this.#agent,
      headers: {
        ...this.#headers,
        'content-type': 'application/json',
        'content-length': sent.length,
      },
    };

    const response = await new Promise<IncomingMessage>((resolve, reject) =>
      request(this.#address, options, resolve).on('error', reject).end(sent),
    );

    if (response.statusCode === 200 && contracts[name].response === null) {
      response.destroy();
      return { code: 'ok', content: null };
    }
    const content = JSON.parse(await text(response));
    return response.statusCode === 200 ? { code: 'ok', content } : fromProblem(content);
  }

  close(): void {
    this.#agent.destroy();
  }
}

/** Connects again if the manager has closed the connection. */
export class WebSocketPort implements Port {
  readonly label: string;
  readonly #url: string;
  readonly #tls: object;
  #socket: WebSocket | null = null;
  #lastId = 0;

  constructor(address: string, tls: object) {
    this.label = `WebSocket to ${address}`;
    this.#url = `${address.replace('http', 'ws')}${WORKER_CONNECT_PATH}`;
    this.#tls = tls;
  }

  /** `before` is a frame to send first. The reply shows that the manager has handled it. */
  async call(call: unknown, input: Input, before?: unknown): Promise<Reply> {
    if (this.#socket?.readyState !== WebSocket.OPEN) {
      this.#socket = new WebSocket(this.#url, this.#tls);
      await once(this.#socket, 'open');
    }

    const socket = this.#socket;
    const id = ++this.#lastId;
    const reply = await new Promise<Reply>((resolve) => {
      socket.removeAllListeners().on('error', () => {});
      socket.on('close', () => resolve(CLOSED));
      socket.on('message', (data: Buffer) => {
        const message = JSON.parse(data.toString());
        if (message.id !== id) return;
        resolve(
          'problem' in message
            ? fromProblem(message.problem)
            : { code: 'ok', content: message.response },
        );
      });
      if (before !== undefined) socket.send(stringifyJson(before));
      socket.send(stringifyJson({ id, call, input }));
    });

    if (call === 'watchAssignments') socket.send(`{"stop":${id}}`);
    return reply;
  }

  close(): void {
    this.#socket?.terminate();
  }
}
