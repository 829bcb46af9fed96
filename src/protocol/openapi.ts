/** Generates the OpenAPI document from the routes and their schemas. */

import type { TSchema } from 'typebox';
import { INTERNAL, PREVIEW, PREVIEW_NOTICE } from '../model/stability.ts';
import * as backups from './backups/store-schemas.ts';
import type { Contract } from './contracts/common.ts';
import { problem } from './errors.ts';
import { type BodyOf, contracts, type ResponseOf } from './http.ts';
import { CALL_HEADER, CALL_PATTERN, TERM_HEADER, takesStamp } from './late-write-headers.ts';
import type { Route } from './routes/route.ts';
import { isPreviewRoute, RESOURCES, type RouteName, routes } from './routes.ts';
import * as access from './schemas/access.ts';
import * as alerts from './schemas/alerts.ts';
import * as attempts from './schemas/attempts.ts';
import * as channels from './schemas/channels.ts';
import * as checkpoints from './schemas/checkpoints.ts';
import * as cluster from './schemas/cluster.ts';
import * as common from './schemas/common.ts';
import * as deployments from './schemas/deployments.ts';
import * as event from './schemas/events.ts';
import * as explanation from './schemas/explanation.ts';
import * as log from './schemas/logs.ts';
import * as manager from './schemas/managers.ts';
import * as stream from './schemas/ndjson-lines.ts';
import * as node from './schemas/nodes.ts';
import * as overview from './schemas/overview.ts';
import * as queue from './schemas/queues.ts';
import * as runs from './schemas/run.ts';
import * as schedule from './schemas/schedules.ts';
import * as secrets from './schemas/secrets.ts';
import * as changes from './schemas/task-changes.ts';
import * as requests from './schemas/task-requests.ts';
import * as taskStreams from './schemas/task-streams.ts';
import * as task from './schemas/tasks.ts';
import * as usage from './schemas/usage.ts';
import * as worker from './schemas/workers.ts';
import * as workflow from './schemas/workflows.ts';

/** Each export of these modules that ends in `Schema` becomes a named schema. */
const EXPORTS = {
  ...access,
  ...event,
  ...log,
  ...taskStreams,
  ...manager,
  ...overview,
  ...usage,
  ...alerts,
  ...backups,
  ...queue,
  ...schedule,
  ...channels,
  ...deployments,
  ...secrets,
  ...common,
  ...runs,
  ...task,
  ...requests,
  ...attempts,
  ...changes,
  ...checkpoints,
  ...explanation,
  ...node,
  ...cluster,
  ...stream,
  ...worker,
  ...workflow,
};

const run = { type: 'handler', name: 'resize', input: { path: 'a.jpg' } } as const;
const EXAMPLES: { [Name in RouteName]?: { body: BodyOf<Name>; response?: ResponseOf<Name> } } = {
  submitTask: {
    body: { id: 'resize-a', run, maxAttempts: 5, timeout: '30s' },
    response: { id: 'resize-a', state: 'pending', existing: false, revision: 42, error: null },
  },
  submitTasks: {
    body: [
      { id: 'resize-a', run },
      { id: 'resize-later', run, delay: '1h' },
    ],
  },
  submitWorkflow: {
    body: {
      id: 'album-7',
      tasks: [
        { id: 'resize', run },
        { id: 'zip', run: { type: 'handler', name: 'zip' }, dependsOn: ['resize'] },
      ],
    },
  },
  cancelTask: { body: { reason: 'the order was withdrawn' } },
  cancelTasks: { body: { filter: { queue: 'mail', state: 'pending' } } },
  retryTasks: { body: { filter: { queue: 'mail', state: 'failed' } } },
  updateTasks: { body: { filter: { queue: 'mail', state: 'delayed' }, runAt: 'now' } },
  deleteTasks: { body: { filter: { queue: 'mail', state: 'failed' } } },
  purgeTasks: { body: { olderThan: '7d' }, response: { purged: 1000, more: true } },
  upsertQueue: { body: { concurrency: 5, rateLimit: { max: 10, per: '1s' } } },
  pause: { body: { queue: 'mail' } },
  resume: { body: { queue: 'mail' } },
  upsertSchedule: {
    body: { id: 'nightly', cron: '30 2 * * *', timeZone: 'Europe/Berlin', task: { run } },
  },
  registerNode: {
    body: {
      id: 'images-1',
      incarnation: 'f81d4fae',
      capabilities: { programs: false, handlers: ['resize'] },
      capacity: { cpuMillis: 4000, memoryMiB: 8192, slots: 4 },
      held: [],
    },
  },
  reportNode: {
    body: {
      session: 1,
      items: [{ taskId: 'resize-a', epoch: 7, state: 'succeeded', result: { value: 640 } }],
    },
    response: { verdicts: ['accepted'], revision: 44 },
  },
  renewLeases: {
    body: { attempts: [{ taskId: 'migrate', epoch: 8 }] },
    response: { renewed: [8] },
  },
  leaveNode: { body: { session: 1 }, response: { revision: 45 } },
  createToken: { body: { name: 'shop', role: 'submit', ttl: '90d' } },
};

/** The schema of each line, for responses in NDJSON. */
const LINES: { [Name in RouteName]?: TSchema } = {
  watchAssignments: stream.AssignmentUpdateSchema,
  watchEvents: stream.EventLineSchema,
};

type JsonObject = Record<string, unknown>;

/** The OpenAPI 3.1 document of the API. */
export function createOpenApi(version: string) {
  const components = new Components();
  const paths: Record<string, Record<string, ReturnType<typeof toOperation>>> = {};
  for (const [name, { path, method }] of Object.entries(routes)) {
    // OpenAPI writes `/tasks/:id` as `/tasks/{id}`.
    const key = path.replace(/:(\w+)/g, '{$1}');
    paths[key] = {
      ...paths[key],
      [method.toLowerCase()]: toOperation(name as RouteName, components),
    };
  }

  const error = {
    schema: components.convert(common.ProblemSchema),
    example: problem('taskNotFound', 'there is no task resize-a'),
  };
  return {
    openapi: '3.1.0',
    info: {
      title: 'Quorate',
      version,
      description:
        'A Raft-replicated, consistent cluster manager. The schema of an application/x-ndjson body describes each of its lines. An operation or field with x-preview is a preview, which is less proven than the rest of Quorate. An operation or field with x-internal serves only Quorate itself, and can disappear without notice.',
      license: { name: 'MIT', identifier: 'MIT' },
    },
    servers: [{ url: '/', description: 'Any manager' }],
    tags: Object.entries(RESOURCES).map(([name, { description }]) => ({ name, description })),
    paths,
    components: {
      securitySchemes: {
        token: {
          type: 'http',
          scheme: 'bearer',
          description:
            'From `quorate tokens create`, if the managers require tokens. With TLS, workers and managers use a client certificate instead',
        },
      },
      parameters: STAMP_PARAMETERS,
      responses: {
        Problem: {
          description: 'Why the request has failed, with a stable code (docs/reference/errors.md)',
          content: { 'application/problem+json': error },
        },
      },
      schemas: components.named,
    },
  };
}

const STAMP_PARAMETERS = {
  Term: {
    name: TERM_HEADER,
    in: 'header',
    required: false,
    description: 'The write is refused with wrongTerm unless this is the current term',
    schema: { type: 'integer', minimum: 0 },
  },
  Call: {
    name: CALL_HEADER,
    in: 'header',
    required: false,
    description:
      'A random id of the call, a dot, and the number of this try. If a retry, an apply, a pause, a resume or a rotation of the CA is repeated with the same id, it takes effect only once',
    schema: { type: 'string', pattern: CALL_PATTERN.source },
  },
};
const STAMP_REFERENCES = Object.keys(STAMP_PARAMETERS).map((name) => ({
  $ref: `#/components/parameters/${name}`,
}));

function toOperation(name: RouteName, components: Components) {
  const { role, grant, summary, internal }: Route = routes[name];
  const { params, query, body, requiresBody }: Contract = contracts[name];
  const failure = { $ref: '#/components/responses/Problem' };

  return {
    operationId: name,
    tags: Object.entries(RESOURCES).flatMap(([tag, { routes }]) => (name in routes ? [tag] : [])),
    summary,
    ...(internal && INTERNAL),
    ...(isPreviewRoute(name) && !internal && { ...PREVIEW, description: PREVIEW_NOTICE }),
    security: [...toSecurity(role), ...(grant ? [{ token: [grant] }] : [])],
    parameters: [
      ...toParameters(params, 'path', components),
      ...toParameters(query, 'query', components),
      ...(takesStamp(name) ? STAMP_REFERENCES : []),
    ],
    ...(body && {
      requestBody: {
        required: requiresBody ?? isBodyRequired(body),
        content: toJsonContent(name, 'body', components),
      },
    }),
    responses: {
      200: { description: 'Success', content: toResponseContent(name, components) },
      '4XX': failure,
      '5XX': failure,
    },
  };
}

function toParameters(schema: TSchema, location: string, components: Components) {
  const { properties, required = [] } = schema as { properties: object; required?: string[] };
  return Object.entries(properties).map(([name, field]) => ({
    name,
    in: location,
    required: required.includes(name),
    schema: components.convert(field),
  }));
}

/** A body may be left out unless it is a union, or has a required field. */
const isBodyRequired = (body: TSchema): boolean => 'anyOf' in body || 'required' in body;

function toJsonContent(name: RouteName, part: 'body' | 'response', components: Components) {
  const contract: Contract = contracts[name];
  const schema = components.convert(contract[part], capitalize(name) + capitalize(part));
  return { 'application/json': { schema, example: EXAMPLES[name]?.[part] } };
}

function toResponseContent(name: RouteName, components: Components) {
  const { response }: Contract = contracts[name];
  const line = LINES[name];
  return {
    ...(response && toJsonContent(name, 'response', components)),
    ...(line && { 'application/x-ndjson': { schema: components.convert(line) } }),
    ...(name === 'getFiles' && { 'application/x-tar': {} }),
    ...(name === 'getBackup' && { 'application/gzip': {}, 'application/octet-stream': {} }),
  };
}

const capitalize = (word: string): string => word.charAt(0).toUpperCase() + word.slice(1);

function toSecurity(role: Route['role']): { token: string[] }[] {
  if (role === 'anybody') return [];
  // `known` is any valid token, and `certificate` is the credential of any worker or manager.
  const acceptsSeveralRoles = role === 'known' || role === 'certificate';
  return [{ token: acceptsSeveralRoles ? [] : [role] }];
}

/** Generated clients name their types after the components, so a released name must not change. */
const RELEASED_NAMES: Readonly<Record<string, string>> = { SubmitRequestSchema: 'TaskRequest' };

const toComponentName = (exportName: string): string =>
  RELEASED_NAMES[exportName] ?? exportName.slice(0, -'Schema'.length);

/** Replaces named schemas with references, and collects those that are used. */
class Components {
  readonly named: JsonObject = {};
  /** The name of each schema by its JSON text, so that a copy of a schema is recognized too. */
  readonly #names = new Map(
    Object.entries(EXPORTS)
      .filter(([name]) => name.endsWith('Schema'))
      .map(([name, schema]) => [JSON.stringify(schema), toComponentName(name)]),
  );

  /**
   * Returns a reference if the schema has a name or gets `defaultName`, and otherwise the schema.
   */
  convert(schema: unknown, defaultName?: string): JsonObject {
    const name = this.#names.get(JSON.stringify(schema)) ?? defaultName;
    if (name === undefined) return this.#convertKeywords(schema as JsonObject);
    this.named[name] ??= this.#convertKeywords(schema as JsonObject);
    return { $ref: `#/components/schemas/${name}` };
  }

  /** Converts the nested schemas, and prefers the keywords that code generators understand. */
  #convertKeywords({
    anyOf,
    items,
    properties,
    patternProperties = {},
    ...result
  }: JsonObject): JsonObject {
    if (Array.isArray(result['enum'])) result['type'] = typeof result['enum'][0];
    if (Array.isArray(anyOf)) {
      const offered = anyOf
        .filter((branch) => !branch['x-internal'])
        .map((branch) => this.convert(branch));
      Object.assign(result, offered.length === 1 ? offered[0] : { anyOf: offered });
    }
    if (items) result['items'] = this.convert(items);
    if (properties)
      result['properties'] = Object.fromEntries(
        Object.entries(properties).map(([name, field]) => [name, this.convert(field)]),
      );

    for (const [pattern, value] of Object.entries(patternProperties as object)) {
      result['propertyNames'] = { pattern };
      result['additionalProperties'] = this.convert(value);
    }

    return result;
  }
}
