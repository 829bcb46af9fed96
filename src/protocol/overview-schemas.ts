import { type Static, Type } from 'typebox';
import { ManagerViewSchema } from './manager-schemas.js';
import { ClusterViewSchema } from './schemas.js';

const Counts = Type.Array(Type.Integer());

/**
 * The first page of the dashboard. The size of this response depends only on the number of nodes.
 * Times are milliseconds since 1970.
 */
export const OverviewSchema = Type.Object({
  at: Type.Number(),
  alerts: Type.Array(
    Type.Object({
      level: Type.Enum(['bad', 'warn']),
      text: Type.String(),
      about: Type.Union([Type.String(), Type.Null()], {
        description: 'The page of the dashboard with details: its address without the first slash',
      }),
    }),
    { description: 'Problems that need a person, worst first' },
  ),
  cluster: ClusterViewSchema,
  managers: Type.Union([Type.Array(ManagerViewSchema), Type.Null()], {
    description: 'As the leader knows them, or null if another manager responds',
  }),
  nodes: Type.Object(
    {
      ids: Type.Array(Type.String()),
      states: Type.String({
        description: 'One letter for each node: r for ready, d for draining, l for lost',
      }),
      tasks: Counts,
      utilization: Type.Array(Type.Integer(), {
        description: 'The highest usage of its cores, memory and slots, in per cent',
      }),
    },
    { description: 'Columns, in the order of the ids' },
  ),
  finished: Type.Object(
    {
      stepMs: Type.Integer(),
      startAt: Type.Number({ description: 'The beginning of the first step' }),
      completeSince: Type.Number({
        description: 'Tasks that finished earlier are not counted yet, or were deleted',
      }),
      succeeded: Counts,
      failed: Counts,
      cancelled: Counts,
    },
    { description: 'How many tasks finished in each step' },
  ),
});
export type Overview = Static<typeof OverviewSchema>;

/** Failed tasks with similar errors, from one page. */
export const ErrorGroupViewSchema = Type.Object({
  what: Type.String({ description: 'The handler, or the name of the program' }),
  error: Type.String({
    description: 'The common text of the errors, with … for numbers, ids and quoted names',
  }),
  sample: Type.String({ description: 'The newest of these errors' }),
  count: Type.Integer(),
  firstSeenAt: Type.Number(),
  lastSeenAt: Type.Number(),
  ids: Type.Array(Type.String(), { description: 'All of them, newest first' }),
});
export type ErrorGroupView = Static<typeof ErrorGroupViewSchema>;

export const FailuresResponseSchema = Type.Object({
  groups: Type.Array(ErrorGroupViewSchema),
  cursor: Type.Union([Type.String(), Type.Null()]),
  lastScannedAt: Type.Union([Type.Number(), Type.Null()], {
    description: 'The end of the last task that was checked for this page',
  }),
});
