import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { hostname } from 'node:os';
import { Histogram, TASK_BUCKETS } from '../metrics/histogram.ts';
import { MAX_HANDLERS } from '../metrics/named-series.ts';
import { MetricsPage, type Sample } from '../metrics/page.ts';
import type { Resources } from '../model/task.ts';
import { problem } from '../protocol/errors.ts';
import type { Endpoint } from '../shared/endpoint.ts';
import { packageVersion } from '../shared/package.ts';
import type { OfferedHandlers } from './offered-handlers.ts';
import type { WorkerSession } from './session.ts';
import { addTaskMetrics } from './task-metrics.ts';
import type { Attempts } from './tasks/attempts.ts';
import type { TaskLogs } from './tasks/logs.ts';
import type { MeasuredAttempt, TaskMeter } from './tasks/meter.ts';

/** The parts of a worker (wiring.ts) from which the metrics are read at each scrape. */
interface MeasuredParts {
  readonly capacity: Resources;
  readonly offered: OfferedHandlers;
  readonly attempts: Attempts;
  readonly logs: TaskLogs;
  readonly meter: TaskMeter;
  readonly session: WorkerSession;
}

export interface MetricsServer {
  readonly port: number;
  /** HOST:PORT for other machines. Uses the hostname if listening on all addresses. */
  readonly advertisedAddress: string;
  close(): Promise<void>;
}

const MAX_CONNECTIONS = 100;
const ALL_ADDRESSES = ['0.0.0.0', '::'];

/** Serves `/metrics`, `/healthz` and `/readyz`. Rejects if it cannot listen on the address. */
export async function serveMetrics(listen: Endpoint, parts: MeasuredParts): Promise<MetricsServer> {
  const { meter, session } = parts;
  const page = createPage(parts);
  let measured: readonly MeasuredAttempt[] = [];
  addTaskMetrics(page, () => measured);

  const handle = async (path: string | undefined, response: ServerResponse): Promise<void> => {
    if (path === '/metrics') {
      measured = await meter.measure();
      response.setHeader('content-type', page.contentType).end(await page.scrape());
    } else if (path === '/healthz') {
      send(response, 200, { status: 'ok' });
    } else if (path === '/readyz') {
      sendReadiness(response, session);
    } else {
      sendError(
        response,
        problem('routeNotFound', 'a worker serves /metrics, /healthz and /readyz'),
      );
    }
  };

  const server = createServer((request, response) => {
    // No route takes a body. Close the connection if a request has a body, because Node.js would
    // otherwise read the whole body in order to reuse the connection.
    if ('transfer-encoding' in request.headers || Number(request.headers['content-length']) > 0)
      response.setHeader('connection', 'close');
    if (request.method === 'GET' || request.method === 'HEAD')
      void handle(request.url?.split('?')[0], response).catch(() => response.destroy());
    else
      sendError(
        response.setHeader('allow', 'GET, HEAD'),
        problem('methodNotAllowed', `${request.method} is not allowed here: use GET or HEAD`),
      );
  });
  server.maxConnections = MAX_CONNECTIONS;

  try {
    server.listen({ host: listen.host, port: listen.port });
    await once(server, 'listening');
  } catch (error) {
    throw toListenError(listen, error as NodeJS.ErrnoException);
  }

  const { port } = server.address() as AddressInfo;
  const host = ALL_ADDRESSES.includes(listen.host) ? hostname() : listen.host;
  return {
    port,
    advertisedAddress: `${host.includes(':') ? `[${host}]` : host}:${port}`,
    close: async () => {
      const closed = once(server, 'close');
      server.close();
      server.closeAllConnections();
      await closed;
    },
  };
}

function sendReadiness(response: ServerResponse, session: WorkerSession): void {
  const detail = 'this worker is not registered: it is looking for the leader of its cluster';
  const retryAfterMs = 1000;
  if (session.isRegistered) send(response, 200, { status: 'ok' });
  else sendError(response, problem('notReady', detail, retryAfterMs));
}

function toListenError({ host, port }: Endpoint, cause: NodeJS.ErrnoException): Error {
  const code = cause.code === 'EADDRINUSE' ? 'addressInUse' : 'addressUnavailable';
  const message = `metrics cannot be served on ${host}:${port} (${cause.message}): choose another address`;
  return Object.assign(new Error(message, { cause }), { code });
}

function createPage(parts: MeasuredParts): MetricsPage {
  const { attempts, logs, session, offered } = parts;
  const page = new MetricsPage(packageVersion());
  const { counter, gauge } = page;

  gauge('worker_registered', '1 while this worker is registered with a leader', () =>
    session.isRegistered ? 1 : 0,
  );
  gauge('worker_slots', 'How many tasks this worker can run at once', () => parts.capacity.slots);
  gauge('worker_running', 'Attempts that are running on this worker', () => attempts.size);

  counter(
    'worker_attempts_total',
    'Attempts of jobs that finished here, by outcome and handler',
    ['handler', 'outcome'],
    () => {
      // Show zeros for what has not run yet. null stands for programs and containers.
      attempts.counts.jobOutcomes.declare([null, ...offered.capabilities.handlers]);
      return [...attempts.counts.jobOutcomes.byName].flatMap(([handler, counts]) =>
        Object.entries(counts).map(([outcome, count]): Sample => [{ handler, outcome }, count]),
      );
    },
  );
  attempts.counts.runSeconds = new Histogram(
    'worker_run_duration_seconds',
    'How long attempts of jobs ran here, by handler',
    TASK_BUCKETS,
    'handler',
    MAX_HANDLERS,
  );
  page.register(attempts.counts.runSeconds, () => [null, ...offered.capabilities.handlers]);

  gauge('worker_log_bytes', "Logs of tasks on this worker's disk", () => logs.diskBytes);
  counter(
    'worker_dropped_output_lines_total',
    "Lines of tasks that --print-task-output dropped, because the worker's stdout did not take them",
    () => logs.printer?.droppedLines ?? 0,
  );

  counter(
    'worker_registrations_total',
    'Times this worker registered. A worker registers again with each new leader',
    () => session.stats.registrations,
  );
  counter(
    'worker_reports_total',
    'Reports that a leader acknowledged',
    () => session.stats.reports,
  );

  return page;
}

function sendError(response: ServerResponse, error: ReturnType<typeof problem>): void {
  send(response, error.status, error, 'application/problem+json');
}

function send(
  response: ServerResponse,
  status: number,
  body: object,
  type = 'application/json',
): void {
  response
    .writeHead(status, { 'content-type': `${type}; charset=utf-8` })
    .end(JSON.stringify(body));
}
