import { CLUSTER_OPERATE, CLUSTER_READ, type Route } from './route.js';

/** The calls of workers. */
const WORKER = {
  where: 'leader',
  role: 'worker',
  scoped: 'filter',
  onWorkerConnection: true,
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
    summary: 'A worker asks who has registered its node last',
  },
  drainNode: {
    ...CLUSTER_OPERATE,
    method: 'POST',
    path: '/v1/nodes/:id/drain',
    summary: 'Assign no new tasks to the node',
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
      'Remove the node, revoke its certificate and free its name; its attempts are lost at once',
  },
  reportNode: {
    ...WORKER,
    method: 'POST',
    path: '/v1/nodes/:id/reports',
    summary: 'A worker reports its attempts. Also counts as a heartbeat',
  },
  renewLeases: {
    ...WORKER,
    method: 'POST',
    path: '/v1/nodes/:id/leases',
    summary: 'A worker gets or renews the leases of its exclusive attempts',
  },
  listResults: {
    ...WORKER,
    method: 'GET',
    path: '/v1/nodes/:id/results',
    summary:
      "A worker reads the results of an attempt's dependencies, a page at a time. With `children`, it reads the results of the children with that name instead. `failedChildren` is the index of a set of children in the task's history, and selects the children that have not succeeded",
  },
  readHistory: {
    ...WORKER,
    method: 'GET',
    path: '/v1/nodes/:id/history',
    summary: "A worker reads the history of an attempt's task, a page at a time",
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
    summary: 'NDJSON stream of assignments, on the leader only',
  },
} as const satisfies Record<string, Route>;
