import { type Mutant, mutant, unit } from '../mutant.ts';

/** Bugs in the dashboard's access control and figures. */
export const DASHBOARD: readonly Mutant[] = [
  mutant(
    'doorway-without-a-login',
    'any local user can use the token of the user who runs quorate dashboard',
    'src/cli/lib/dashboard-proxy.ts',
    'headers.authorization === loginHeader(this.#credential)',
    'headers.authorization !== loginHeader(this.#credential.slice(1))',
    unit('the dashboard proxy admits only the browser that opened its link'),
  ),
  mutant(
    'paused-in-backlog',
    'the overview counts the tasks of paused queues as backlog',
    'src/manager/summaries/queues.ts',
    'isQueuePaused(state, name) ? queue.due.size : queue.due.paused',
    '0',
    unit('the overview splits the pending tasks'),
  ),
  mutant(
    'throughput-of-all-teams',
    'a token that is limited to queues gets the chart of all queues',
    'src/manager/api/handlers/queues/queues.ts',
    'queue === undefined ? scopeOf(caller) : [queue]',
    'queue === undefined ? scopeOf(null) : [queue]',
    unit('the chart of a team has only its queues'),
  ),
  mutant(
    'gap-as-zero',
    'the history shows a queue that it has left out as idle',
    'src/manager/shared/queues/figures.ts',
    'this.#others === null ? IDLE : null',
    'IDLE',
    unit('an old interval keeps the queues with the largest backlog'),
  ),
  mutant(
    'status-not-in-fingerprint',
    'HTTP 401 and 503 from one line are one error group',
    'src/manager/api/handlers/failures/fingerprint.ts',
    '[name, code, status, findPort',
    '[name, code, status && 0, findPort',
    unit('the causes of real libraries and programs are one group each'),
  ),
  mutant(
    'retry-of-all-groups',
    'the retry of an error group takes every failed task',
    'src/manager/api/handlers/tasks/tasks.ts',
    'fingerprint: query.fingerprint,',
    '',
    unit('groups are summed over pages'),
  ),
  mutant(
    'ended-twice',
    'finished tasks are counted again in every period',
    'src/manager/shared/queues/recorder.ts',
    '    this.#open = new Bucket();',
    '',
    unit('finished tasks are counted per minute'),
  ),
];
