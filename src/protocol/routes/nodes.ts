import { CLUSTER_OPERATE, CLUSTER_READ, type Route } from './route.ts';

/**
 * The calls of workers. They also work over a worker's WebSocket, and with a token that is limited
 * to queues.
 */
const WORKER = {
  where: 'leader',
  role: 'worker',
  scoped: 'filter',
  onWorkerConnection: true,
  preview: true,
} as const;

export const nodeRoutes = {
  listNodes: {
    ...CLUSTER_READ,
    path: '/v1/nodes',
    summary: 'List nodes',
  },
  getNode: {
    ...CLUSTER_READ,
    path: '/v1/nodes/:id',
    summary: 'One node',
  },
  registerNode: {
    ...WORKER,
    method: 'POST',
    path: '/v1/nodes',
    summary: 'A worker registers its node',
  },
  getRegistration: {
    ...WORKER,
    method: 'GET',
    path: '/v1/nodes/:id/registration',
    summary: 'A worker asks which worker has registered its node most recently',
  },
  drainNode: {
    ...CLUSTER_OPERATE,
    method: 'POST',
    path: '/v1/nodes/:id/drain',
    summary: 'Drain the node, so that no new tasks are assigned to it',
  },
  undrainNode: {
    ...CLUSTER_OPERATE,
    method: 'POST',
    path: '/v1/nodes/:id/undrain',
    summary: 'Assign tasks to the node again',
  },
  removeNode: {
    ...CLUSTER_OPERATE,
    method: 'DELETE',
    path: '/v1/nodes/:id',
    summary:
      'Remove the node, revoke its certificate and free its name. Attempts that are running on the node count as lost immediately',
  },
  reportNode: {
    ...WORKER,
    method: 'POST',
    path: '/v1/nodes/:id/reports',
    summary: 'A worker reports on its attempts. A report also counts as a heartbeat',
  },
  renewLeases: {
    ...WORKER,
    method: 'POST',
    path: '/v1/nodes/:id/leases',
    summary: 'A worker gets or renews the leases of its exclusive attempts',
  },
  findDeletedLogs: {
    ...WORKER,
    method: 'POST',
    path: '/v1/nodes/:id/deleted-logs',
    summary: 'A worker asks which of its stored logs belong to tasks that a user has deleted',
  },
  listResults: {
    ...WORKER,
    method: 'GET',
    path: '/v1/nodes/:id/results',
    summary:
      "A worker reads the results of an attempt's dependencies, a page at a time. With `children`, it reads the results of the children with that name instead. `failedChildren` is the index of a set of children in the task's history, and selects the children that have not succeeded",
  },
  readArchive: {
    ...WORKER,
    method: 'GET',
    path: '/v1/nodes/:id/archive',
    summary: "A worker reads the files that were sent with an attempt's task, a page at a time",
  },
  readHistory: {
    ...WORKER,
    method: 'GET',
    path: '/v1/nodes/:id/history',
    summary: "A worker reads the history of an attempt's task, a page at a time",
  },
  takeVolumeStep: {
    ...WORKER,
    method: 'POST',
    path: '/v1/nodes/:id/volume-steps',
    summary: 'A worker takes the next step of an attempt that backs up or restores volumes',
  },
  leaveNode: {
    ...WORKER,
    method: 'POST',
    path: '/v1/nodes/:id/leave',
    summary:
      'A worker that stops removes its node from the registry. A draining node stays listed as lost, and is still draining when it comes back',
  },
  watchAssignments: {
    ...WORKER,
    method: 'GET',
    path: '/v1/nodes/:id/assignments',
    stream: true,
    summary: 'A worker streams its assignments as NDJSON. Only the leader serves this stream',
  },
} as const satisfies Record<string, Route>;
