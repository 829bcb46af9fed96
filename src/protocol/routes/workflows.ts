import type { Route } from './route.js';

export const workflowRoutes = {
  submitWorkflow: {
    method: 'POST',
    path: '/v1/workflows',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    admission: 'submit',
    summary:
      'Submit a graph of tasks, whole or not at all. The routes of tasks cancel, retry, explain and delete it by its id',
  },
  listWorkflows: {
    method: 'GET',
    path: '/v1/workflows',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary: 'List workflows and arrays, newest first, the unfinished ones before the others',
  },
  getWorkflow: {
    method: 'GET',
    path: '/v1/workflows/:id',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'The state and counts of a workflow or array; `wait` holds the response until it is finished',
  },
  getWorkflowGraph: {
    method: 'GET',
    path: '/v1/workflows/:id/graph',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'A workflow as at most 60 steps with edges, counts and times. Beyond 500 tasks it may be up to 1 ms old for each task',
  },
  listWorkflowTasks: {
    method: 'GET',
    path: '/v1/workflows/:id/tasks',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'The tasks of a workflow or array with their edges and times, each after its dependencies',
  },
} as const satisfies Record<string, Route>;
