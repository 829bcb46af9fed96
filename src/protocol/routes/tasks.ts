import { READ, type Route, SUBMIT, LEADER_READ, OPERATE } from './route.js';

/** The most ids in the filter of `cancelTasks` and `retryTasks`. */
export const MAX_BULK_IDS = 10_000;
/** The most waits that one request of `pollWaits` adds, and removes. */
export const MAX_ADDED_WAITS = 1000;
export const MAX_REMOVED_WAITS = 10_000;

export const taskRoutes = {
  submitTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks',
    admission: 'submit',
    summary: 'Submit one task; responds after the commit, or with `wait` after the end',
  },
  submitTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/batch',
    admission: 'submit',
    summary: 'Submit up to 10,000 tasks in order; each has its own result, which may be an error',
  },
  listTasks: {
    ...READ,
    path: '/v1/tasks',
    summary:
      'List jobs, or the tasks of another `kind`: unfinished ones in the order of submission, then finished ones, newest first; `order` is for both. A page has what was found within some milliseconds, at most limit; the last one has no cursor',
  },
  getTask: {
    ...READ,
    path: '/v1/tasks/:id',
    summary: 'One task; `wait` holds the response until it is finished',
  },
  pollWaits: {
    ...LEADER_READ,
    method: 'POST',
    path: '/v1/waits',
    readOnly: true,
    summary:
      'Wait for many tasks with one request. Adds waits to a set and removes others; with `wait`, it then holds the response until some are ready',
  },
  getLog: {
    ...READ,
    path: '/v1/tasks/:id/log',
    summary:
      'A chunk of the output of a task, while it runs and afterwards. `next` has the position of the next chunk. With `wait` the response waits for new output',
  },
  cancelTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/cancel',
    summary:
      'Cancel a task; a running attempt is stopped by its worker. With `force` the task ends at once, even if its code still runs',
  },
  retryTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/retry',
    summary:
      'Run a failed or cancelled task again, with all its attempts. If it waits between two attempts, the next one starts at once. A workflow or array reruns only what did not succeed',
  },
  cancelTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/cancel',
    summary:
      'Cancel the unfinished tasks that match, each before those for which it waits. Later submits are left alone. Repeat the request with `cursor` until that is null, also after a failover',
  },
  retryTasks: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/retry',
    summary:
      'Retry the failed and cancelled tasks that match, each once, in the order of their submits. Repeat the request with `cursor` until that is null, also after a failover',
  },
  signalTask: {
    ...SUBMIT,
    method: 'POST',
    path: '/v1/tasks/:id/signal',
    summary:
      'Send a signal to an unfinished handler task. It is kept if it comes early, and each wait takes the oldest unused one of its name',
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
      'The steps and waits of a handler task, oldest first, then its values and unused signals. The last page comes first',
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
    summary: 'Delete a finished task, with its input and result',
  },
  explainTask: {
    ...LEADER_READ,
    path: '/v1/tasks/:id/explain',
    summary: 'Why a task does not run, with the reason for each node',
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
      'Failed jobs grouped by their error, without those that only failed because of another. Pages go back in time, and the search for one ends after some milliseconds, so groups must be summed by fingerprint over all pages',
  },
} as const satisfies Record<string, Route>;
