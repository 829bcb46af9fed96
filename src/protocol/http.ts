/** Collects the schemas of every route from contracts/, and derives the types of both sides. */

import type { Static, TSchema } from 'typebox';
import { CLUSTER_CONTRACTS } from './contracts/cluster.ts';
import type { Row } from './contracts/common.ts';
import { NODE_CONTRACTS } from './contracts/nodes.ts';
import { QUEUE_CONTRACTS } from './contracts/queues.ts';
import { SERVICE_CONTRACTS } from './contracts/services.ts';
import { TASK_CONTRACTS } from './contracts/tasks.ts';
import { type RouteName, routes } from './routes.ts';
import { Closed, Id } from './schemas/common.ts';

const NoParameters = Closed({});
const byId = Closed({ id: Id });

const ROWS = {
  ...TASK_CONTRACTS,
  ...QUEUE_CONTRACTS,
  ...SERVICE_CONTRACTS,
  ...NODE_CONTRACTS,
  ...CLUSTER_CONTRACTS,
} as const satisfies Record<RouteName, Row>;

type Rows = typeof ROWS;
/** The rows with their defaults filled in, as `contracts` below does it for the values. */
type Contracts = {
  readonly [Name in RouteName]: {
    readonly params: (typeof routes)[Name]['path'] extends `${string}:id${string}`
      ? typeof byId
      : typeof NoParameters;
    readonly query: Rows[Name] extends { readonly query: infer Given extends TSchema }
      ? Given
      : typeof NoParameters;
    readonly body: Rows[Name] extends { readonly body: infer Body } ? Body : null;
    readonly response: Rows[Name]['response'];
  };
};

/** The server's validation, the types of both sides and the OpenAPI document all come from here. */
export const contracts = Object.fromEntries(
  Object.entries(routes).map(([name, { path }]) => [
    name,
    {
      params: path.includes(':id') ? byId : NoParameters,
      query: NoParameters,
      body: null,
      ...ROWS[name as RouteName],
    },
  ]),
) as Contracts;

export type ParamsOf<Name extends RouteName> = Static<Contracts[Name]['params']>;
export type QueryOf<Name extends RouteName> = Static<Contracts[Name]['query']>;
export type BodyOf<Name extends RouteName> = Contracts[Name]['body'] extends TSchema
  ? Static<Contracts[Name]['body']>
  : null;
export type ResponseOf<Name extends RouteName> = Contracts[Name]['response'] extends TSchema
  ? Static<Contracts[Name]['response']>
  : never;

export interface RequestInput<Name extends RouteName> {
  readonly params: ParamsOf<Name>;
  readonly query: QueryOf<Name>;
  readonly body: BodyOf<Name>;
}
