import { Type } from 'typebox';
import { NODE_ORDERS } from '../../model/nodes/sort-order.ts';
import { INTERNAL } from '../../model/stability.ts';
import * as volumeBackups from '../backups/volume-schemas.ts';
import * as checkpoints from '../schemas/checkpoints.ts';
import { Closed, Duration, Id, Nullable, Query } from '../schemas/common.ts';
import * as logs from '../schemas/logs.ts';
import * as nodes from '../schemas/nodes.ts';
import * as workers from '../schemas/workers.ts';
import * as workflows from '../schemas/workflows.ts';
import { ConsistencyQuery, Cursor, PageFields, RevisionSchema, type SomeRows } from './common.ts';

const PositiveInteger = Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER });
/** A session is the number of one registration of a node. */
const bySession = Closed({ session: PositiveInteger });

export const NODE_CONTRACTS = {
  listNodes: {
    query: Query({
      text: Type.String({
        minLength: 1,
        maxLength: 256,
        description:
          'Selects the nodes that match all of these words, ignoring case. A word can occur in the id, in the state (including `degraded`), or in a label written as NAME=VALUE',
      }),
      order: Type.Enum(NODE_ORDERS, {
        description:
          "The field to sort by. Put a minus in front for descending order. If a node's value changes between two pages, the node may be missed or listed twice. Default: id",
      }),
      ...PageFields,
    }),
    response: Type.Object({
      nodes: Type.Array(nodes.NodeViewSchema),
      total: Type.Optional(Type.Integer({ description: 'How many nodes match, on all pages' })),
      cursor: Nullable(Type.String()),
      revision: Type.Integer(),
    }),
  },
  getNode: { query: ConsistencyQuery, response: nodes.NodeViewSchema },
  registerNode: { body: workers.RegisterBodySchema, response: workers.RegisterResponseSchema },
  getRegistration: { response: workers.RegistrationSchema },
  drainNode: {
    query: Query({
      deadline: Duration(
        'deadline',
        "How long the node's tasks may keep running. Tasks that remain after this time are stopped, and will run elsewhere. If the node is already draining, the earlier of the two deadlines holds",
      ),
      postpone: Type.Boolean({
        ...INTERNAL,
        description: 'Drops the deadline of an earlier drain, so that only `deadline` counts',
      }),
    }),
    response: nodes.NodeViewSchema,
  },
  undrainNode: { response: nodes.NodeViewSchema },
  removeNode: { response: RevisionSchema },
  reportNode: { body: workers.ReportsBodySchema, response: workers.ReportsResponseSchema },
  renewLeases: { body: workers.RenewLeasesBodySchema, response: workers.RenewLeasesResponseSchema },
  findDeletedLogs: { body: logs.DeletedLogsBodySchema, response: logs.DeletedLogsSchema },
  listResults: {
    query: Closed({
      task: Id,
      epoch: PositiveInteger,
      children: Type.Optional(checkpoints.CheckpointName),
      failedChildren: Type.Optional(workers.HistoryIndex),
      dates: Type.Optional(Type.Boolean({ ...INTERNAL, description: 'Asks for `dateRuns`' })),
      cursor: Cursor,
    }),
    response: workflows.ResultsResponseSchema,
  },
  readArchive: {
    query: Closed({ task: Id, epoch: PositiveInteger, page: Type.Integer({ minimum: 0 }) }),
    response: Type.Object({ data: Type.String(), isLast: Type.Boolean() }),
  },
  readHistory: {
    query: Closed({
      task: Id,
      epoch: PositiveInteger,
      /** The index of the first entry to return. `valuesFrom` is the same for checkpoint values. */
      from: workers.HistoryIndex,
      valuesFrom: Type.Optional(workers.HistoryIndex),
    }),
    response: workers.HistoryPageSchema,
  },
  takeVolumeStep: {
    body: volumeBackups.VolumeStepBodySchema,
    response: volumeBackups.VolumeStepResponseSchema,
  },
  leaveNode: { body: bySession, response: RevisionSchema },
  watchAssignments: { query: bySession, response: null },
} as const satisfies SomeRows;
