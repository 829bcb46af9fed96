import { READ, type Route, SUBMIT } from './route.js';

export const workflowRoutes = {
  submitWorkflow: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/workflows',
    admission: 'submit',
    summary:
      'Submit a graph of tasks, whole or not at all. The routes of tasks cancel, retry, explain and delete it by its id',
  },
  listWorkflows: {
    ...READ,
    path: '/v1/workflows',
    summary: 'List workflows and arrays, newest first, the unfinished ones before the others',
  },
  getWorkflow: {
    ...READ,
    path: '/v1/workflows/:id',
    summary:
      'The state and counts of a workflow or array; `wait` holds the response until it is finished',
  },
  getWorkflowGraph: {
    ...READ,
    path: '/v1/workflows/:id/graph',
    summary:
      'A workflow as at most 60 stages with edges, counts and times. Beyond 500 tasks it may be up to 1 ms old for each task',
  },
  listWorkflowTasks: {
    ...READ,
    path: '/v1/workflows/:id/tasks',
    summary:
      'The tasks of a workflow or array with their edges and times, each after its dependencies',
  },
} as const satisfies Record<string, Route>;
