import { LEADER_READ, OPERATE, QUEUE_CONTROL, type Route } from './route.ts';

export const queueRoutes = {
  pause: {
    ...QUEUE_CONTROL,
    method: 'POST',
    path: '/v1/pause',
    summary: 'Stop starting tasks of a queue, or all tasks. Running tasks continue',
  },
  resume: {
    ...QUEUE_CONTROL,
    method: 'POST',
    path: '/v1/resume',
    summary: 'Allow tasks to start again. A queue that was paused by name must be resumed by name',
  },
  listQueues: {
    ...LEADER_READ,
    path: '/v1/queues',
    summary: 'List the queues that have settings, a pause or tasks, with their counts',
  },
  getQueue: {
    ...LEADER_READ,
    path: '/v1/queues/:id',
    summary:
      'The settings and counts of a queue. You can ask for any name, even if no task has used that queue yet',
  },
  getQueueHistory: {
    ...LEADER_READ,
    path: '/v1/queues/:id/history',
    summary:
      'Get the backlog, waiting time and run time of a queue for each interval of a time range (default 1h)',
  },
  listGroups: {
    ...LEADER_READ,
    path: '/v1/queues/:id/groups',
    summary:
      'List the groups of a queue that have the longest waits or the largest backlogs, or get a single group',
  },
  pauseGroup: {
    ...QUEUE_CONTROL,
    method: 'POST',
    path: '/v1/queues/:id/groups/pause',
    summary:
      'Stop starting the tasks of one group of a queue. Running tasks and the other groups continue',
  },
  resumeGroup: {
    ...QUEUE_CONTROL,
    method: 'POST',
    path: '/v1/queues/:id/groups/resume',
    summary: 'End the pause of one group of a queue, and any postponement of that group',
  },
  upsertQueue: {
    ...OPERATE,
    method: 'POST',
    path: '/v1/queues/:id',
    summary:
      'Replace the settings of a queue. Omitted settings get their defaults, and a paused queue stays paused',
  },
  updateQueue: {
    ...QUEUE_CONTROL,
    method: 'POST',
    path: '/v1/queues/:id/update',
    summary: 'Change only the given settings of a queue. null restores a default',
  },
  resetQueue: {
    ...OPERATE,
    method: 'POST',
    path: '/v1/queues/:id/reset',
    summary:
      'Remove the settings of a queue. The tasks of the queue are kept, and a paused queue stays paused',
  },
} as const satisfies Record<string, Route>;
