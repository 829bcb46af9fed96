/**
 * The worker ends of many connections, in one process. They connect, register when the leader
 * invites them, and send heartbeats.
 */
import { request as httpRequest } from 'node:http';
import type { Duplex } from 'node:stream';
import { Client, Pool } from 'undici';
import { WebSocket } from 'ws';
import { FrameReader, frame } from './frames.js';
import type { Transport } from './connection-server.js';
import { serve, waitFor } from './processes.js';

export type LoadCommand =
  | {
      readonly type: 'connect';
      readonly transport: Transport;
      readonly port: number;
      readonly workers: number;
    }
  /** HTTP only: the leader has died, so all workers register and open a stream at this port. */
  | { readonly type: 'move'; readonly port: number }
  /** Every worker sends `times` heartbeats, spread evenly over `seconds`. */
  | { readonly type: 'heartbeat'; readonly times: number; readonly seconds: number };

interface WorkerEnd {
  beat(): void;
  move(port: number): Promise<void>;
}

const workers: WorkerEnd[] = [];
const body = (id: string): object => ({
  id,
  labels: { zone: 'a', disk: 'ssd' },
  capacity: { cpuMillis: 8000, memoryMiB: 16_384, slots: 10 },
  incarnation: 'aaaaaaaa-aaaa-4aaa-8aaa-aaaaaaaaaaaa',
  held: [],
});
const HEARTBEAT = JSON.stringify({ type: 'heartbeat', session: 4711, blockedMs: 3 });

/** A worker over plain HTTP: one connection for calls and another for the stream. */
class HttpWorker implements WorkerEnd {
  readonly #id: string;
  #pool: Pool | null = null;
  #stream: Client | null = null;

  constructor(id: string) {
    this.#id = id;
  }

  beat(): void {
    void this.#post(`/v1/nodes/${this.#id}/reports`, HEARTBEAT);
  }

  async move(port: number): Promise<void> {
    void this.#pool?.destroy();
    void this.#stream?.destroy();
    this.#pool = new Pool(`http://127.0.0.1:${port}`, { connections: 1, connectTimeout: 60_000 });
    this.#stream = new Client(`http://127.0.0.1:${port}`, {
      bodyTimeout: 0,
      connectTimeout: 60_000,
    });
    await this.#post('/v1/nodes', JSON.stringify(body(this.#id)));
    const response = await this.#stream.request({
      method: 'GET',
      path: `/v1/nodes/${this.#id}/assignments`,
    });
    await new Promise<void>((resolve) => {
      response.body.on('data', () => resolve());
      response.body.on('error', () => {});
    });
  }

  async #post(path: string, text: string): Promise<void> {
    const response = await (this.#pool as Pool).request({
      method: 'POST',
      path,
      headers: { 'content-type': 'application/json' },
      body: text,
    });
    await response.body.text();
  }
}

/** The worker's protocol on a persistent connection, independent of the transport. */
function standing(
  id: string,
  send: (text: string) => void,
): { readonly end: WorkerEnd; readonly heard: (text: string) => void } {
  return {
    end: { beat: () => send(HEARTBEAT), move: () => Promise.resolve() },
    heard: (text) => {
      if ((JSON.parse(text) as { type: string }).type === 'lead')
        send(JSON.stringify({ type: 'register', ...body(id) }));
    },
  };
}

function connectSocket(id: string, port: number): Promise<WorkerEnd> {
  return new Promise((resolve, reject) => {
    const socket = new WebSocket(`ws://127.0.0.1:${port}/v1/workers/connect`, {
      perMessageDeflate: false,
    });
    const { end, heard: received } = standing(id, (text) => socket.send(text));
    socket.on('message', (data) => received((data as Buffer).toString('utf8')));
    socket.on('open', () => resolve(end));
    socket.on('error', reject);
  });
}

function connectFrames(id: string, port: number): Promise<WorkerEnd> {
  return new Promise((resolve, reject) => {
    const request = httpRequest({
      host: '127.0.0.1',
      port,
      path: '/v1/workers/connect',
      headers: { connection: 'upgrade', upgrade: 'quorate' },
    });
    request.once('upgrade', (_answer, socket: Duplex) => {
      const { end, heard: received } = standing(id, (text) => socket.write(frame(text)));
      const reader = new FrameReader(received);
      socket.on('data', (chunk: Buffer) => reader.push(chunk));
      socket.on('error', () => {});
      resolve(end);
    });
    request.once('error', reject);
    request.end();
  });
}

serve<LoadCommand, number>(async (order) => {
  const startedMs = performance.now();
  if (order.type === 'connect') {
    const ids = Array.from({ length: order.workers }, (_, at) => `node-${at}`);
    if (order.transport === 'http') {
      for (const id of ids) workers.push(new HttpWorker(id));
      await Promise.all(workers.map((worker) => worker.move(order.port)));
    } else {
      const connect = order.transport === 'websocket' ? connectSocket : connectFrames;
      // Connect a hundred at a time. This phase is not timed.
      for (let at = 0; at < ids.length; at += 100)
        workers.push(
          ...(await Promise.all(ids.slice(at, at + 100).map((id) => connect(id, order.port)))),
        );
    }
  } else if (order.type === 'move')
    await Promise.all(workers.map((worker) => worker.move(order.port)));
  else {
    const all = order.times * workers.length;
    let sent = 0;
    const perMs = all / (order.seconds * 1000);
    const timer = setInterval(() => {
      const due = Math.min(all, Math.floor((performance.now() - startedMs) * perMs));
      for (; sent < due; sent += 1) (workers[sent % workers.length] as WorkerEnd).beat();
    }, 5);
    await waitFor(
      'all heartbeats sent',
      async () => (sent >= all ? true : null),
      order.seconds * 10_000,
    );
    clearInterval(timer);
  }
  return performance.now() - startedMs;
});
