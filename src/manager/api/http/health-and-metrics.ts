import type { FastifyInstance, FastifyReply } from 'fastify';
import type { RequiredRole } from '../../../model/access/permissions.ts';
import { type Problem, problem } from '../../../protocol/errors.ts';
import { createOpenApi } from '../../../protocol/openapi.ts';
import { sendProblem } from './errors.ts';

export interface Health {
  /** Returns what is wrong with this process, or null. */
  alive(): string | null;
  /** Returns why this manager cannot serve requests now, or null. */
  ready(): Promise<string | null> | string | null;
}

export interface OperationsOptions {
  readonly health: Health;
  readonly version: string;
  /** Loads the page of /metrics. */
  readonly metrics: () => Promise<{ readonly contentType: string; scrape(): Promise<string> }>;
}

/**
 * Serves health, metrics and OpenAPI. They are never forwarded, so they are not in the route table.
 */
export function registerOperations(
  app: FastifyInstance,
  { health, metrics, version }: OperationsOptions,
  count: (status: number) => void,
): void {
  const serve = (
    url: string,
    need: RequiredRole,
    respond: (reply: FastifyReply) => Promise<unknown>,
  ): void => {
    app.route({
      method: ['GET', 'HEAD'],
      url,
      // `name` is the route's label in the metrics, and `need` is the role that it requires.
      config: { name: 'other', need } as object,
      handler: (_request, reply) => respond(reply),
    });
  };

  const addProbe = (url: string, failure: () => Promise<Problem | null>): void =>
    serve(url, 'anybody', async (reply) => {
      const response = await failure();
      count(response?.status ?? 200);
      if (response === null) reply.send({ status: 'ok' });
      else sendProblem(reply, response);
      return reply;
    });

  addProbe('/healthz', async () => {
    const failure = health.alive();
    return failure === null ? null : problem('internal', failure);
  });
  addProbe('/readyz', async () => {
    const failure = health.alive() ?? (await health.ready());
    return failure === null ? null : problem('notReady', failure, 1000);
  });
  serve('/metrics', 'metrics', async (reply) => {
    const page = await metrics();
    reply.header('content-type', page.contentType);
    const text = await page.scrape();
    count(200);
    return text;
  });

  let document: object | null = null;
  serve('/v1/openapi.json', 'anybody', async () => {
    document ??= createOpenApi(version);
    count(200);
    return document;
  });
}
