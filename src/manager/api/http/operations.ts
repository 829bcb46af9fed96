import type { FastifyInstance, FastifyReply } from 'fastify';
import { type Problem, problem } from '../../../protocol/errors.js';
import { sendProblem } from './errors.js';

export interface Health {
  /** Returns what is wrong with this process, or null. */
  alive(): string | null;
  /** Returns why it cannot serve now, or null. */
  ready(): Promise<string | null> | string | null;
}

export interface OperationsOptions {
  readonly health: Health;
  /** The text of /metrics. */
  readonly metrics: { readonly contentType: string; scrape(): Promise<string> };
}

/** Serves health and metrics. They are never forwarded, so they are not in the route table. */
export function registerOperations(
  app: FastifyInstance,
  { health, metrics }: OperationsOptions,
  count: (name: string, status: number) => void,
): void {
  const hidden = {
    config: { name: 'other', need: 'anybody' } as object,
  };
  const addProbe = (url: string, failure: () => Promise<Problem | null>): void => {
    app.route({
      method: ['GET', 'HEAD'],
      url,
      ...hidden,
      handler: async (_request, reply) => {
        const response = await failure();
        count('other', response?.status ?? 200);
        if (response === null) reply.send({ status: 'ok' });
        else sendProblem(reply, response);
        return reply;
      },
    });
  };
  addProbe('/healthz', async () => {
    const failure = health.alive();
    return failure === null ? null : problem('internal', failure);
  });
  addProbe('/readyz', async () => {
    const failure = health.alive() ?? (await health.ready());
    return failure === null ? null : problem('notReady', failure, 1000);
  });
  app.route({
    method: ['GET', 'HEAD'],
    url: '/metrics',
    ...hidden,
    config: { name: 'other', need: 'metrics' } as object,
    handler: async (_request, reply: FastifyReply) => {
      reply.header('content-type', metrics.contentType);
      const text = await metrics.scrape();
      count('other', 200);
      return text;
    },
  });
}
