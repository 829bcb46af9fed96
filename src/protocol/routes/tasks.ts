import { LEADER_READ, OPERATE, READ, type Route, SUBMIT } from './route.ts';

/** The routes that change many tasks by a filter. */
export type BulkRoute = 'cancelTasks' | 'retryTasks' | 'updateTasks' | 'deleteTasks';
/** The most ids in the filter of a BulkRoute. */
export const MAX_BULK_IDS = 10_000;
/** The most ids in one call of `retryNamedTasks`. */
export const MAX_NAMED_RETRIES = 200;
/** The most waits that one request of `pollWaits` adds, and removes. */
export const MAX_ADDED_WAITS = 1000;
export const MAX_REMOVED_WAITS = 10_000;

/** How much longer than usual a client waits for the response of `countTasks`. */
export const MAX_COUNT_MS = 120_000;

/** An overloaded manager serves the routes with `admission: 'submit'` after all other requests. */
export const taskRoutes = {
  submitTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks',
    admission: 'submit',
    summary:
      'Submit one task. The response comes when the task is committed, or with `wait`, when the task has ended',
  },
  submitTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/batch',
    admission: 'submit',
    summary:
      'Submit up to 10,000 tasks in order. Each task has its own result, which may be an error',
  },
  listTasks: {
    ...READ,
    path: '/v1/tasks',
    summary:
      'List jobs, or the tasks of another `kind`. Unfinished tasks come first, in the order of submission, followed by finished tasks, newest first. `order` applies to both parts. A page contains the tasks that were found within a few milliseconds, up to the limit. The last page has no cursor',
  },
  countTasks: {
    ...READ,
    path: '/v1/task-counts',
    alwaysWaits: true,
    summary:
      'Count the tasks that match, by state. The manager reads the matches, which takes seconds if there are very many. A task that ends meanwhile still counts as unfinished. The elements that a large array has not created yet are not counted',
  },
  getTask: {
    ...READ,
    path: '/v1/tasks/:id',
    summary: 'Get one task. With `wait`, the response is held until the task is finished',
  },
  pollWaits: {
    ...LEADER_READ,
    method: 'POST',
    path: '/v1/waits',
    readOnly: true,
    summary:
      'Wait for many tasks with one request. The request adds waits to a set and removes other waits. With `wait`, the response is then held until some of the waits are ready',
  },
  getLog: {
    ...READ,
    path: '/v1/tasks/:id/log',
    summary:
      "Get a chunk of a task's output, while the task runs or afterwards. `next` is the position of the next chunk. With `wait`, the response is held until there is new output",
  },
  getFiles: {
    ...READ,
    path: '/v1/tasks/:id/files',
    preview: true,
    summary:
      "Get a page of the tar archive with the files that a task has collected. With the header `Accept: application/x-tar`, the response is the whole archive. Only an admin and the task's submitter may read the files",
  },
  getStream: {
    ...READ,
    path: '/v1/tasks/:id/stream',
    summary:
      "Get a page of the chunks that a task's steps have emitted. With `wait`, the response is held until the stream continues. The last page has the finished task in `task`",
  },
  cancelTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/cancel',
    summary:
      'Cancel a task. If an attempt is running, its worker will stop it. With `force`, the task ends at once, even if its code is still running',
  },
  retryTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/retry',
    summary:
      'Run a failed or cancelled task again, with all of its attempts restored. If the task is waiting between two attempts, the next attempt starts at once. For a workflow or array, only the tasks that did not succeed run again',
  },
  retryNamedTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/retry-named',
    internal: true,
    summary:
      'For the command line: retry these tasks in the given order, each exactly as `retryTask` would. Each task has its own result, which may be an error',
  },
  rerunTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/rerun',
    admission: 'submit',
    summary:
      'Submit a copy of a finished task, with the same input and options. A failed or cancelled task is refused, unless it is outdated, undone or past its deadline. A repeated request with the same `id` for the copy creates only one task. With `edit`, that request replaces the input, options and dependencies, and the task may be in any state',
  },
  cancelTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/cancel',
    summary:
      'Cancel the unfinished tasks that match. Each task is cancelled before the tasks that it waits for, and tasks that are submitted later are not affected. Repeat the request with `cursor` until the cursor is null, even after a failover',
  },
  retryTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/retry',
    summary:
      'Retry the failed and cancelled tasks that match. Each task is retried once, in the order of submission. Repeat the request with `cursor` until the cursor is null, even after a failover',
  },
  updateTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/update',
    summary:
      'Change the priority or the start time of the pending tasks that match. Tasks that are submitted later are not affected. Repeat the request with `cursor` until the cursor is null, even after a failover',
  },
  deleteTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/delete',
    summary:
      'Delete the finished tasks that match, each with its descendants. A task whose undoing is outstanding is left out, unless the filter has `ids` or `undo`. Repeat the request with `cursor` until the cursor is null, even after a failover',
  },
  signalTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/signal',
    summary:
      'Send a signal to an unfinished handler task. A signal that arrives early is kept, and each wait takes the oldest unused signal with the name that it waits for',
  },
  wakeTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/wake',
    summary: "End a handler's sleep with this name now",
  },
  listCheckpoints: {
    ...READ,
    path: '/v1/tasks/:id/checkpoints',
    summary:
      'The steps and waits of a handler task, oldest first, followed by its stored values and unused signals. The pages are returned in reverse order, beginning with the last page',
  },
  updateTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/update',
    summary: 'Change the priority or the start time of a pending task',
  },
  deleteTask: {
    ...SUBMIT,
    method: 'DELETE',
    path: '/v1/tasks/:id',
    summary:
      'Delete a finished task with its input and result, and its members, children and further descendants',
  },
  explainTask: {
    ...LEADER_READ,
    path: '/v1/tasks/:id/explain',
    summary: 'Explain why a task is not running, with the reason for each node',
  },
  purgeTasks: {
    ...OPERATE,
    method: 'POST',
    path: '/v1/tasks/purge',
    summary:
      'Delete jobs, or tasks of another `kind`, that finished more than `olderThan` ago, with their results. If the response has `more`, call it again',
  },
  listFailures: {
    ...READ,
    path: '/v1/failures',
    summary:
      'Failed jobs, grouped by their error. Jobs that only failed because another job failed are left out. The pages go back in time, and the search for each page ends after a few milliseconds, so you must add up the groups by fingerprint over all pages',
  },
} as const satisfies Record<string, Route>;
