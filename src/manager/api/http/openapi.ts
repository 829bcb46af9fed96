import type { FastifyInstance } from 'fastify';
import { createOpenApi } from '../../../protocol/openapi.js';

/** Serves /v1/openapi.json. */
export function registerOpenApi(
  app: FastifyInstance,
  { version }: { readonly version: string },
  count: (name: string, status: number) => void,
): void {
  let document: object | null = null;
  app.route({
    method: ['GET', 'HEAD'],
    url: '/v1/openapi.json',
    config: { name: 'other', need: 'anybody' } as object,
    handler: async () => {
      document ??= createOpenApi(version);
      count('other', 200);
      return document;
    },
  });
}
