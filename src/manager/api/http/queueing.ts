/**
 * Passes requests through the manager's work queue (overload/work-queue.ts). The work class of a
 * request decides its priority: for example, the reports of workers go before new submits.
 */

import type { FastifyInstance, FastifyRequest } from 'fastify';
import { QuorateError } from '../../../protocol/errors.ts';
import type { Route } from '../../../protocol/routes/route.ts';
import { BUSY_HEADER, isLongPoll, type RouteName, routes } from '../../../protocol/routes.ts';
import type { Clock } from '../../../shared/clock.ts';
import { classifyByTimeout, PatienceTracker } from '../../overload/caller-timeouts.ts';
import { MAX_DELAY_MS, type Patience } from '../../overload/waitlist.ts';
import type { WorkClass, WorkQueue } from '../../overload/work-queue.ts';
import type { CallContext } from '../api.ts';
import { JsonBody, type OpenResponse } from './bodies.ts';
import { getRouteName } from './replies.ts';

/** PERF: a shorter wait does not suggest overload, so the time of its response is not recorded. */
const MIN_TRACKED_DELAY_MS = 100;

export type QueuedRequest = FastifyRequest & { beginForwarding?: CallContext['beginForwarding'] };

/** Requests wait for their turn before they are parsed, so that rejecting one is cheap. */
export function queueRequests(app: FastifyInstance, work: WorkQueue, clock: Clock): void {
  const tracker = new PatienceTracker();
  app.decorateRequest('beginForwarding', undefined);
  app.server.on('connection', () => work.onConnection());

  // One scrape of /metrics at a time gets priority, so that an overloaded manager can be observed.
  // Concurrent scrapes are ordinary requests, because they could otherwise delay workers' reports.
  let isScraping = false;
  app.addHook('preValidation', (request: QueuedRequest, reply, done) => {
    const route: Route | undefined = routes[getRouteName(request) as RouteName];
    let workClass = route === undefined ? classifyPage(request) : classifyRoute(route);
    const isOnlyScrape = request.routeOptions.url === '/metrics' && !isScraping;
    if (isOnlyScrape && !reply.raw.destroyed) {
      workClass = 'control';
      isScraping = true;
      reply.raw.once('close', () => {
        isScraping = false;
      });
    }

    const { socket } = request.raw;
    const queuedAt = clock.nowMs();
    const onTurn = (error?: Error): void => {
      const nowMs = clock.nowMs();
      const isRejected = error instanceof QuorateError && error.code === 'overloaded';
      if (isRejected) tracker.onRejected(socket, nowMs);
      if (nowMs - queuedAt > MAX_DELAY_MS) reply.header(BUSY_HEADER, '1');
      if (nowMs - queuedAt > MIN_TRACKED_DELAY_MS) {
        reply.raw.once('finish', () => tracker.onDelayedResponse(socket, clock.nowMs()));
      }
      done(error);
    };

    const waits = route !== undefined && isLongPoll(route, request.query);
    const patience = tracker.classify(request.raw, waits, queuedAt);
    request.beginForwarding = () => {
      // It is the leader that delays or rejects this request, so only the response can show that.
      reply.raw.once('finish', () => {
        const nowMs = clock.nowMs();
        const wasDelayed = !waits && nowMs - queuedAt > MIN_TRACKED_DELAY_MS;
        if (wasDelayed) tracker.onDelayedResponse(socket, nowMs);
        if (reply.statusCode === 429) tracker.onRejected(socket, nowMs);
      });
      return () => classifyByTimeout(request.raw, waits, clock.nowMs() - queuedAt) ?? patience;
    };

    parseInTurn(work, workClass, request, reply.raw, onTurn, patience);
  });
}

/**
 * Waits for the request's turn, and then replaces its JsonBody with the parsed value. `done` is not
 * called if the response has been closed. With a null `workClass`, the request bypasses the queue.
 */
export function parseInTurn(
  work: WorkQueue,
  workClass: WorkClass | null,
  request: { body: unknown },
  response: OpenResponse,
  done: (error?: Error) => void,
  patience: Patience = 'short',
): void {
  let isWaiting = true;
  const run = (): void => {
    isWaiting = false;
    const hasCallerLeft = response.destroyed;
    if (!hasCallerLeft) parseBody(work, workClass ?? 'worker', request, response, done);
  };

  const reject = (error: Error): void => {
    if (!response.destroyed) done(error);
  };

  // Under overload, the queue rejects only the requests of users, and never those of workers.
  const mayBeShed = workClass === 'request' || workClass === 'submit';
  if (workClass === null) {
    // Even a request that bypasses the queue lets Raft's messages go first.
    work.serveConsensus();
    run();
  } else work.add(workClass, run, mayBeShed ? reject : null, patience);

  // If the caller hangs up, its body no longer counts against the budget for bodies. So the job
  // that stays in the queue must not keep the body in memory.
  if (isWaiting)
    response.once('close', () => {
      if (isWaiting) request.body = undefined;
    });
}

/** Parses a small body at once. A large body takes further turns in the queue, in `workClass`. */
function parseBody(
  work: WorkQueue,
  workClass: WorkClass,
  request: { body: unknown },
  response: OpenResponse,
  done: (error?: Error) => void,
): void {
  const { body } = request;
  if (body instanceof JsonBody && body.isLarge) {
    body
      .parseInParts(response, () => work.resume(workClass))
      .then((parsed) => {
        request.body = parsed;
        if (!response.destroyed) done();
      }, done);
    return;
  }

  try {
    if (body instanceof JsonBody) request.body = body.parse(response);
  } catch (error) {
    done(error as Error);
    return;
  }
  done();
}

/**
 * The work class of a request that is not in the table of routes. Returns null for cheap probes,
 * which bypass the queue because a delayed response would be mistaken for a failure.
 */
function classifyPage(request: FastifyRequest): WorkClass | null {
  const { url } = request.routeOptions;
  return url === '/healthz' || url === '/readyz' ? null : 'request';
}

export function classifyRoute(route: Route): WorkClass | null {
  if (route.admission === 'immediate') return null;
  if (route.admission === 'submit') return 'submit';
  if (route.role === 'worker' || route.role === 'manager') return 'worker';
  return 'request';
}
