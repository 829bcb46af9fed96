import swagger from '@fastify/swagger';
import type { FastifyInstance } from 'fastify';
import { type Contract, contracts } from '../../../protocol/http.js';
import { type RouteName, routes } from '../../../protocol/routes.js';
import { ProblemSchema } from '../../../protocol/schemas.js';
import { compileValidator } from './validate.js';

/** Serves /v1/openapi.json. Responses are listed only here, or fastify would compile them. */
export async function registerOpenApi(
  app: FastifyInstance,
  { version }: { readonly version: string },
  count: (name: string, status: number) => void,
): Promise<void> {
  await app.register(swagger, {
    openapi: {
      openapi: '3.1.0',
      info: {
        title: 'Quorate',
        version,
        description: 'A Raft-replicated, consistent cluster manager.',
        license: { name: 'MIT' },
      },
    },
    transform: ({ schema, url, route }) => {
      const name = (route.config as { name?: RouteName } | undefined)?.name;
      const contract: Contract | undefined = name === undefined ? undefined : contracts[name];
      if (name === undefined || contract === undefined) return { schema, url };
      const response =
        contract.response === null
          ? name === 'getBackup'
            ? { description: 'The file', content: { 'application/gzip': {} } }
            : {
                description: 'NDJSON: one line at a time',
                content: { 'application/x-ndjson': { schema: { type: 'string' } } },
              }
          : {
              description: routes[name].summary,
              content: {
                'application/json': { schema: contract.response },
                ...(name === 'submitTasks'
                  ? { 'application/x-ndjson': { schema: { type: 'string' } } }
                  : {}),
              },
            };
      const rejection = {
        description: 'The reason, with a stable code',
        content: { 'application/problem+json': { schema: ProblemSchema } },
      };
      return {
        schema: {
          ...schema,
          operationId: name,
          ...(name === 'submitTasks'
            ? { consumes: ['application/json', 'application/x-ndjson'] }
            : {}),
          response: { 200: response, '4XX': rejection, '5XX': rejection },
        } as never,
        url,
      };
    },
  });
  let page: object | null = null;
  app.route({
    method: ['GET', 'HEAD'],
    url: '/v1/openapi.json',
    schema: { hide: true } as object,
    config: { name: 'other', need: 'anybody' } as object,
    handler: async () => {
      page ??= withOwnBodies(app.swagger() as Page);
      count('other', 200);
      return page;
    },
  });
}

interface Page {
  readonly paths?: {
    readonly [path: string]: { readonly [method: string]: { requestBody?: unknown } };
  };
}

/** Replaces the plugin's body schemas, which are all required and lack property name patterns. */
function withOwnBodies(page: Page): Page {
  for (const [name, { body }] of Object.entries(contracts) as [RouteName, Contract][]) {
    const operation =
      page.paths?.[routes[name].path.replace(':id', '{id}')]?.[routes[name].method.toLowerCase()];
    if (operation === undefined || body === null) continue;
    const content = {
      'application/json': { schema: body },
      ...(name === 'submitTasks' ? { 'application/x-ndjson': { schema: { type: 'string' } } } : {}),
    };
    operation.requestBody = { required: compileValidator(body, 'body')({}) !== null, content };
  }
  return page;
}
