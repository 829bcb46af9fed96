import { Type } from 'typebox';
import * as cluster from '../schemas/cluster.ts';
import { Query } from '../schemas/common.ts';
import * as overview from '../schemas/overview.ts';
import * as queues from '../schemas/queues.ts';
import * as schedules from '../schemas/schedules.ts';
import {
  ConsistencyQuery,
  Cursor,
  Limit,
  PageFields,
  RevisionSchema,
  type SomeRows,
} from './common.ts';

export const QUEUE_CONTRACTS = {
  pause: { body: cluster.PauseBodySchema, response: cluster.PausesResponseSchema },
  resume: { body: cluster.ResumeBodySchema, response: cluster.PausesResponseSchema },
  listQueues: {
    query: Query({
      order: Type.Enum(['name', 'urgency'], {
        description:
          'The sort order. Default: `name`. A list that is sorted by urgency has only one page, because that order changes all the time',
      }),
      limit: Limit,
      cursor: Cursor,
    }),
    response: queues.QueuesResponseSchema,
  },
  getQueue: { response: queues.QueueViewSchema },
  getQueueHistory: {
    query: Query({ range: Type.Enum(overview.THROUGHPUT_RANGES) }),
    response: overview.QueueHistorySchema,
  },
  listGroups: {
    query: Query({
      order: Type.Enum([...queues.GROUP_ORDERS], {
        description:
          'With `wait` (the default), the groups with the longest wait come first. With `backlog`, the groups with the largest backlog come first',
      }),
      limit: Type.Integer({
        minimum: 1,
        maximum: 100,
        description: 'How many groups to return. Default: 20',
      }),
      group: Type.String({
        minLength: 1,
        maxLength: 128,
        description:
          'Returns only this group. If the group has no unfinished tasks, its counts are 0',
      }),
    }),
    response: queues.GroupsResponseSchema,
  },
  pauseGroup: { body: queues.GroupBodySchema, response: queues.GroupViewSchema },
  resumeGroup: { body: queues.GroupBodySchema, response: queues.GroupViewSchema },
  upsertQueue: {
    body: queues.QueueOptionsSchema,
    requiresBody: true,
    response: queues.QueueViewSchema,
  },
  updateQueue: { body: queues.QueueOptionsSchema, response: queues.QueueViewSchema },
  resetQueue: { response: queues.QueueViewSchema },
  listSchedules: {
    query: Query({
      failing: Type.Enum(['true'], { description: 'Selects the schedules that are failing' }),
      ...PageFields,
    }),
    response: schedules.SchedulesResponseSchema,
  },
  getSchedule: { query: ConsistencyQuery, response: schedules.ScheduleViewSchema },
  upsertSchedule: { body: schedules.ScheduleBodySchema, response: schedules.ScheduleViewSchema },
  removeSchedule: { response: RevisionSchema },
  pauseSchedule: { response: schedules.ScheduleViewSchema },
  resumeSchedule: { response: schedules.ScheduleViewSchema },
  triggerSchedule: {
    body: schedules.TriggerScheduleBodySchema,
    response: Type.Object({ id: Type.String(), existing: Type.Boolean() }),
  },
} as const satisfies SomeRows;
