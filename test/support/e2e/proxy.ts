import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Test } from '../exact-tap.ts';
import { type Credentials, fetchWith } from './http.ts';

type Deliver = () => Promise<Response>;

/**
 * A proxy to one manager that can hold back requests or responses. Its clients learn no other
 * address, and need no token or TLS: the proxy adds both.
 */
export interface FaultProxy {
  readonly address: string;
  /** The requests received so far, such as `POST /v1/tasks`. */
  readonly received: readonly string[];
  /** Holds back matching requests. */
  hold(call: RegExp): void;
  /** Forwards matching requests, but holds back their responses. */
  holdAnswers(call: RegExp): void;
  /**
   * Forwards the next matching request. When `meanwhile` has resolved, closes the connection
   * without a response.
   */
  dropResponse(call: RegExp, meanwhile?: () => Promise<unknown>): void;
  /**
   * Keeps the next matching request, and closes its connection. Resolves with a function that
   * sends the request to the manager after all.
   */
  captureRequest(call: RegExp): Promise<Deliver>;
  release(): void;
}

export async function startProxy(
  t: Test,
  manager: string,
  credentials: Credentials = {},
): Promise<FaultProxy> {
  const received: string[] = [];
  let held: { readonly call: RegExp | null; readonly answer: RegExp | null } = {
    call: null,
    answer: null,
  };
  let drop: { readonly call: RegExp; readonly meanwhile: () => Promise<unknown> } | null = null;
  let capture: { readonly call: RegExp; readonly resolve: (deliver: Deliver) => void } | null =
    null;
  let open: () => void = () => {};
  let opened = Promise.resolve();
  const hold = (next: typeof held): void => {
    held = next;
    opened = new Promise((resolve) => {
      open = resolve;
    });
  };

  const server = createServer(async (incoming, outgoing) => {
    const call = `${incoming.method} ${incoming.url}`;
    // A request follows the rules that were in force when it arrived.
    const heldAtArrival = held;
    const released = opened;
    const body = await getText(incoming);
    received.push(call);
    if (heldAtArrival.call?.test(call) === true) await released;

    const { host: _, 'content-length': __, ...headers } = incoming.headers;
    const deliver = () =>
      fetchWith(credentials, manager + incoming.url, { method: incoming.method, headers, body });
    if (capture?.call.test(call) === true) {
      capture.resolve(deliver);
      capture = null;
      outgoing.destroy();
      return;
    }

    try {
      const response = await deliver();
      const text = (await response.text()).replaceAll(manager, proxy.address);
      if (drop?.call.test(call) === true) {
        const { meanwhile } = drop;
        drop = null;
        await meanwhile();
        outgoing.destroy();
        return;
      }
      if (heldAtArrival.answer?.test(call) === true) await released;
      outgoing
        .writeHead(response.status, {
          'content-type': response.headers.get('content-type') ?? 'application/json',
        })
        .end(text);
    } catch {
      outgoing.destroy();
    }
  });

  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.teardown(() => {
    open();
    server.closeAllConnections();
    server.close();
  });

  const proxy: FaultProxy = {
    address: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    received,
    hold: (call) => hold({ call, answer: null }),
    holdAnswers: (response) => hold({ call: null, answer: response }),
    dropResponse: (call, meanwhile = async () => {}) => {
      drop = { call, meanwhile };
    },
    captureRequest: (call) =>
      new Promise((resolve) => {
        capture = { call, resolve };
      }),
    release: () => open(),
  };
  return proxy;
}

async function getText(message: IncomingMessage): Promise<string> {
  const parts: Buffer[] = [];
  for await (const part of message) parts.push(part as Buffer);
  return Buffer.concat(parts).toString();
}
