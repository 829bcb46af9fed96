import { READ, type Route, SUBMIT } from './route.ts';

export const workflowRoutes = {
  submitWorkflow: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/workflows',
    admission: 'submit',
    summary:
      'Submit a graph of tasks. Either all tasks are stored or none. To cancel, retry, explain or delete the workflow, pass its id to the routes for tasks',
  },
  listWorkflows: {
    ...READ,
    path: '/v1/workflows',
    summary:
      'List workflows and arrays. Unfinished ones come before finished ones, and each part has the newest first',
  },
  getWorkflow: {
    ...READ,
    path: '/v1/workflows/:id',
    summary:
      'Get the state and counts of a workflow or array. With `wait`, the response is held until the workflow has finished',
  },
  getWorkflowGraph: {
    ...READ,
    path: '/v1/workflows/:id/graph',
    internal: true,
    summary:
      'A workflow summarized as at most 60 stages, with edges, counts and times. For a workflow of more than 500 tasks, the summary may be out of date by up to 1 ms per task',
  },
  listWorkflowTasks: {
    ...READ,
    path: '/v1/workflows/:id/tasks',
    summary:
      'List the tasks of a workflow or array, with their edges and times. Each task comes after its dependencies',
  },
} as const satisfies Record<string, Route>;
