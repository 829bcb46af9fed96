/**
 * The manager end of 5,000 sockets, without a cluster: the same messages over three transports. The
 * HTTP transport uses one stream and a POST per heartbeat. fastify validates nothing here, so the
 * HTTP figures are a lower bound.
 */
import { createServer, type Server } from 'node:http';
import type { Socket } from 'node:net';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import type { Duplex } from 'node:stream';
import fastify from 'fastify';
import { WebSocketServer } from 'ws';
import { FrameReader, frame } from './frames.js';
import { serve } from './processes.js';

export type Transport = 'http' | 'websocket' | 'frames';
export type ServerCommand =
  | { readonly type: 'listen'; readonly transport: Transport }
  /**
   * This server becomes the leader. On persistent sockets it invites the workers, `invited` at a
   * time.
   */
  | { readonly type: 'lead'; readonly invited: number }
  | { readonly type: 'look' };
export interface ServerStats {
  readonly port: number;
  readonly connections: number;
  readonly registered: number;
  readonly beats: number;
  readonly rssBytes: number;
  /** The longest event loop stall since this server became the leader. */
  readonly blockedMs: number;
}

interface Connection {
  send(text: string): void;
}

const delay = monitorEventLoopDelay({ resolution: 5 });
delay.enable();
const connections = new Set<Connection>();
let port = 0;
let registered = 0;
let heartbeats = 0;
let waiting: Connection[] = [];

/** Handles a message, independent of the transport. */
function received(text: string): string | null {
  const message = JSON.parse(text) as { readonly type: string; readonly id?: string };
  if (message.type === 'heartbeat') {
    heartbeats += 1;
    return null;
  }
  registered += 1;
  return JSON.stringify({
    type: 'registered',
    id: message.id,
    session: registered,
    heartbeatMs: 1500,
    leaseMs: 6000,
    managers: [],
    keep: [],
  });
}

function onMessage(connection: Connection, text: string): void {
  const response = received(text);
  if (response === null) return;
  connection.send(response);
  connection.send(SET);
  invite(1);
}

function invite(count: number): void {
  for (const connection of waiting.splice(0, count)) connection.send('{"type":"lead","term":7}');
}

const SET = JSON.stringify({ type: 'set', term: 7, revision: 123_456, assignments: [], stop: [] });

function open(connection: Connection, socket: Duplex): void {
  connections.add(connection);
  socket.on('close', () => connections.delete(connection));
  socket.on('error', () => socket.destroy());
}

async function http(): Promise<Server> {
  const app = fastify();
  app.post('/v1/nodes/:id/reports', (request, reply) => {
    received(JSON.stringify(request.body));
    reply.header('content-type', 'application/json').send('{"verdicts":[],"revision":123456}');
  });
  app.post('/v1/nodes', (request, reply) => {
    reply.header('content-type', 'application/json').send(received(JSON.stringify(request.body)));
  });
  app.get('/v1/nodes/:id/assignments', (request, reply) => {
    reply.hijack();
    reply.raw.writeHead(200, { 'content-type': 'application/x-ndjson' });
    reply.raw.write(`${SET}\n`);
    open({ send: (text) => reply.raw.write(`${text}\n`) }, request.raw.socket);
  });
  await app.ready();
  return app.server;
}

function websocket(): Server {
  const server = createServer();
  const sockets = new WebSocketServer({ server, perMessageDeflate: false, clientTracking: false });
  sockets.on('connection', (socket, request) => {
    const connection: Connection = { send: (text) => socket.send(text) };
    open(connection, request.socket);
    socket.on('message', (data) => onMessage(connection, (data as Buffer).toString('utf8')));
  });
  return server;
}

function frames(): Server {
  const server = createServer();
  server.on('upgrade', (_request, socket: Socket) => {
    socket.write(
      'HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: quorate\r\n\r\n',
    );
    socket.setNoDelay(true);
    const connection: Connection = { send: (text) => socket.write(frame(text)) };
    open(connection, socket);
    const reader = new FrameReader((text) => onMessage(connection, text));
    socket.on('data', (chunk: Buffer) => reader.push(chunk));
  });
  return server;
}

// The leader sends each worker heartbeats at the same rate as it receives them.
setInterval(() => {
  const many = Math.ceil(connections.size / 30);
  let sent = 0;
  for (const connection of connections) {
    if (sent++ >= many) break;
    connection.send('{"type":"heartbeat","term":7,"revision":123456}');
    connections.delete(connection);
    connections.add(connection);
  }
}, 50);

serve<ServerCommand, ServerStats>(async (order) => {
  if (order.type === 'listen') {
    const server =
      order.transport === 'http'
        ? await http()
        : order.transport === 'websocket'
          ? websocket()
          : frames();
    await new Promise<void>((resolve) =>
      server.listen({ port: 0, host: '127.0.0.1', backlog: 4096 }, resolve),
    );
    port = (server.address() as { port: number }).port;
  } else if (order.type === 'lead') {
    delay.reset();
    registered = 0;
    waiting = [...connections];
    invite(order.invited);
  }
  const look = {
    port,
    connections: connections.size,
    registered,
    beats: heartbeats,
    rssBytes: process.memoryUsage().rss,
    blockedMs: delay.max / 1e6,
  };
  return look;
});
