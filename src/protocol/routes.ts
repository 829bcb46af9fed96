import type { Role } from '../model/access.js';

/**
 * A route of the API. Paths appear only in this file. The schemas of requests and responses are in
 * http.ts, under the same names. They are separate because a command needs only the routes, and
 * loading the schemas takes longer than its request.
 */
export interface Route {
  readonly method: 'GET' | 'POST' | 'DELETE';
  /** In the format of fastify: /v1/tasks/:id */
  readonly path: string;
  /**
   * Which manager responds. leader: only the leader, and the others forward the request. any: every
   * manager, from its own copy of the state. local: each manager, about itself. A read with
   * `consistency=stale` is always served by the manager that gets it.
   */
  readonly where: 'leader' | 'any' | 'local';
  /**
   * The role that a caller needs, if the manager requires tokens. anybody: no token is needed.
   * known: any valid token. certificate: the token of a machine, or its certificate, even if that
   * has expired.
   */
  readonly role: RequiredRole;
  /**
   * How it treats a token that is limited to queues. deny: rejects it. filter: the handler shows and
   * changes only what belongs to the caller. allow: the route has no data of any queue.
   */
  readonly scoped: ScopePolicy;
  readonly summary: string;
}

export type ScopePolicy = 'deny' | 'filter' | 'allow';
export type RequiredRole = Role | 'anybody' | 'known' | 'certificate';

export const routes = {
  submitTasks: {
    method: 'POST',
    path: '/v1/tasks',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary:
      'Submit one task, an array, or NDJSON; responds after the commit, or with `wait` after the end',
  },
  listTasks: {
    method: 'GET',
    path: '/v1/tasks',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'List tasks: unfinished ones in the order of submission, then finished ones, newest first; `order` is for both. A page has what was found within some milliseconds, at most limit; the last one has no cursor',
  },
  getTask: {
    method: 'GET',
    path: '/v1/tasks/:id',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary: 'One task; `wait` holds the response until it is finished',
  },
  getLog: {
    method: 'GET',
    path: '/v1/tasks/:id/log',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'A chunk of the output of a task, while it runs and afterwards. `next` has the position of the next chunk. With `wait` the response waits for new output',
  },
  cancelTask: {
    method: 'POST',
    path: '/v1/tasks/:id/cancel',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary:
      'Cancel a task; a running attempt is stopped by its worker. With `force` the task ends at once, even if its code still runs',
  },
  retryTask: {
    method: 'POST',
    path: '/v1/tasks/:id/retry',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary:
      'Run a failed or cancelled task again, with all its attempts. If it waits between two attempts, the next one starts at once. A workflow or array reruns only what did not succeed',
  },
  updateTask: {
    method: 'POST',
    path: '/v1/tasks/:id/update',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary: 'Change the priority or the start time of a pending task',
  },
  deleteTask: {
    method: 'DELETE',
    path: '/v1/tasks/:id',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary: 'Delete a finished task, with its input and result',
  },
  explainTask: {
    method: 'GET',
    path: '/v1/tasks/:id/explain',
    where: 'leader',
    role: 'read',
    scoped: 'filter',
    summary: 'Why a task does not run, with the reason for each node',
  },
  purgeTasks: {
    method: 'POST',
    path: '/v1/tasks/purge',
    where: 'leader',
    role: 'operate',
    scoped: 'filter',
    summary:
      'Delete tasks that finished more than `olderThan` ago, with their results. If the response has `more`, call it again',
  },
  submitWorkflow: {
    method: 'POST',
    path: '/v1/workflows',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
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
  pause: {
    method: 'POST',
    path: '/v1/pause',
    where: 'leader',
    role: 'operate',
    scoped: 'filter',
    summary: 'Stop starting tasks of a queue, or all tasks. Running tasks continue',
  },
  resume: {
    method: 'POST',
    path: '/v1/resume',
    where: 'leader',
    role: 'operate',
    scoped: 'filter',
    summary: 'Start tasks again. A queue that was paused by name must be resumed by name',
  },
  listQueues: {
    method: 'GET',
    path: '/v1/queues',
    where: 'leader',
    role: 'read',
    scoped: 'filter',
    summary: 'List the queues that have settings, a pause or tasks, with their counts',
  },
  getQueue: {
    method: 'GET',
    path: '/v1/queues/:id',
    where: 'leader',
    role: 'read',
    scoped: 'filter',
    summary: 'The settings and counts of a queue. Every name is a queue, even an unused one',
  },
  upsertQueue: {
    method: 'POST',
    path: '/v1/queues/:id',
    where: 'leader',
    role: 'operate',
    scoped: 'filter',
    summary: 'Replace the settings of a queue. Omitted ones get their defaults; a pause stays',
  },
  updateQueue: {
    method: 'POST',
    path: '/v1/queues/:id/update',
    where: 'leader',
    role: 'operate',
    scoped: 'filter',
    summary: 'Change only the given settings of a queue. null restores a default',
  },
  resetQueue: {
    method: 'POST',
    path: '/v1/queues/:id/reset',
    where: 'leader',
    role: 'operate',
    scoped: 'filter',
    summary: 'Remove the settings of a queue. Its tasks and its pause stay',
  },
  listSchedules: {
    method: 'GET',
    path: '/v1/schedules',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary: 'List schedules, sorted by id',
  },
  getSchedule: {
    method: 'GET',
    path: '/v1/schedules/:id',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary: 'One schedule, with its next due times',
  },
  upsertSchedule: {
    method: 'POST',
    path: '/v1/schedules',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary: 'Create a schedule, or change the one with this id. Idempotent',
  },
  removeSchedule: {
    method: 'DELETE',
    path: '/v1/schedules/:id',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary: 'Remove a schedule. Its tasks continue',
  },
  pauseSchedule: {
    method: 'POST',
    path: '/v1/schedules/:id/pause',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary: 'Pause a schedule: it submits no more tasks',
  },
  resumeSchedule: {
    method: 'POST',
    path: '/v1/schedules/:id/resume',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary: 'Resume a schedule with its next due time',
  },
  triggerSchedule: {
    method: 'POST',
    path: '/v1/schedules/:id/run',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary: 'Submit a task of the schedule now, even if it is paused',
  },
  apply: {
    method: 'POST',
    path: '/v1/apply',
    where: 'leader',
    role: 'submit',
    scoped: 'filter',
    summary:
      'Create or change services, queues and schedules together. Services need the role execute, and queues operate. Idempotent',
  },
  listServices: {
    method: 'GET',
    path: '/v1/services',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary: 'All services, sorted by id',
  },
  getService: {
    method: 'GET',
    path: '/v1/services/:id',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary: 'One service, with its instances and its rollout',
  },
  scaleService: {
    method: 'POST',
    path: '/v1/services/:id/scale',
    where: 'leader',
    role: 'execute',
    scoped: 'filter',
    summary: 'Change the number of replicas',
  },
  restartService: {
    method: 'POST',
    path: '/v1/services/:id/restart',
    where: 'leader',
    role: 'execute',
    scoped: 'filter',
    summary: 'Replace all instances, as an update does',
  },
  rollbackService: {
    method: 'POST',
    path: '/v1/services/:id/rollback',
    where: 'leader',
    role: 'execute',
    scoped: 'filter',
    summary: 'Roll out an earlier version',
  },
  removeService: {
    method: 'DELETE',
    path: '/v1/services/:id',
    where: 'leader',
    role: 'execute',
    scoped: 'filter',
    summary: 'Stop all instances, and then delete the service',
  },
  listEndpoints: {
    method: 'GET',
    path: '/v1/services/:id/endpoints',
    where: 'any',
    role: 'metrics',
    scoped: 'filter',
    summary: 'The addresses of the healthy instances. 503 without a quorum',
  },
  listServiceTargets: {
    method: 'GET',
    path: '/v1/discovery/prometheus',
    where: 'any',
    role: 'metrics',
    scoped: 'filter',
    summary:
      'The ports of healthy instances, for http_sd_configs of Prometheus. 503 without a quorum',
  },
  getTraefikConfig: {
    method: 'GET',
    path: '/v1/discovery/traefik',
    where: 'any',
    role: 'metrics',
    scoped: 'filter',
    summary: 'Healthy instances and routes, for the HTTP provider of Traefik. 503 without a quorum',
  },
  getCalendar: {
    method: 'GET',
    path: '/v1/calendar',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary: 'How many tasks the schedules will submit in each hour of the next seven days',
  },
  listNodes: {
    method: 'GET',
    path: '/v1/nodes',
    where: 'leader',
    role: 'read',
    scoped: 'deny',
    summary: 'List nodes',
  },
  getNode: {
    method: 'GET',
    path: '/v1/nodes/:id',
    where: 'leader',
    role: 'read',
    scoped: 'deny',
    summary: 'One node',
  },
  registerNode: {
    method: 'POST',
    path: '/v1/nodes',
    where: 'leader',
    role: 'worker',
    scoped: 'filter',
    summary: 'A worker registers its node',
  },
  getRegistration: {
    method: 'GET',
    path: '/v1/nodes/:id/registration',
    where: 'leader',
    role: 'worker',
    scoped: 'filter',
    summary: 'A worker asks who has registered its node last',
  },
  drainNode: {
    method: 'POST',
    path: '/v1/nodes/:id/drain',
    where: 'leader',
    role: 'operate',
    scoped: 'deny',
    summary: 'Assign no new tasks to the node',
  },
  undrainNode: {
    method: 'POST',
    path: '/v1/nodes/:id/undrain',
    where: 'leader',
    role: 'operate',
    scoped: 'deny',
    summary: 'Assign tasks to the node again',
  },
  removeNode: {
    method: 'DELETE',
    path: '/v1/nodes/:id',
    where: 'leader',
    role: 'operate',
    scoped: 'deny',
    summary:
      'Remove the node, revoke its certificate and free its name; its attempts are lost at once',
  },
  reportNode: {
    method: 'POST',
    path: '/v1/nodes/:id/reports',
    where: 'leader',
    role: 'worker',
    scoped: 'filter',
    summary: 'A worker reports its attempts. Also counts as a heartbeat',
  },
  renewLeases: {
    method: 'POST',
    path: '/v1/nodes/:id/leases',
    where: 'leader',
    role: 'worker',
    scoped: 'filter',
    summary: 'A worker gets or renews the leases of its exclusive attempts',
  },
  listResults: {
    method: 'GET',
    path: '/v1/nodes/:id/results',
    where: 'leader',
    role: 'worker',
    scoped: 'filter',
    summary:
      'A worker reads the results of the dependencies of one of its attempts, a page at a time',
  },
  leaveNode: {
    method: 'POST',
    path: '/v1/nodes/:id/leave',
    where: 'leader',
    role: 'worker',
    scoped: 'filter',
    summary:
      'A worker that stops removes its node from the registry. A draining node stays listed as lost, and is still draining when it comes back',
  },
  watchAssignments: {
    method: 'GET',
    path: '/v1/nodes/:id/assignments',
    where: 'leader',
    role: 'worker',
    scoped: 'filter',
    summary: 'NDJSON stream of assignments, on the leader only',
  },
  getLeader: {
    method: 'GET',
    path: '/v1/leader',
    where: 'local',
    role: 'anybody',
    scoped: 'allow',
    summary: 'The leader, as this manager knows it',
  },
  getManager: {
    method: 'GET',
    path: '/v1/manager',
    where: 'local',
    role: 'anybody',
    scoped: 'allow',
    summary: 'The identity of this manager, and its cluster',
  },
  listManagers: {
    method: 'GET',
    path: '/v1/managers',
    where: 'leader',
    role: 'read',
    scoped: 'allow',
    summary: 'The managers of the cluster, as its leader knows them',
  },
  joinCluster: {
    method: 'POST',
    path: '/v1/managers',
    where: 'leader',
    role: 'manager',
    scoped: 'deny',
    summary: 'A new manager joins the cluster',
  },
  removeManager: {
    method: 'DELETE',
    path: '/v1/managers/:id',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary: 'Remove a manager from the cluster for good; its data stays on its disk',
  },
  promoteManager: {
    method: 'POST',
    path: '/v1/managers/:id/promote',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary: 'Make a learner a voter',
  },
  demoteManager: {
    method: 'POST',
    path: '/v1/managers/:id/demote',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary: 'Make a voter a learner, until it is promoted',
  },
  moveManager: {
    method: 'POST',
    path: '/v1/managers/:id/address',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary: 'Change the addresses of a manager',
  },
  transferLeadership: {
    method: 'POST',
    path: '/v1/managers/:id/transfer',
    where: 'leader',
    role: 'operate',
    scoped: 'deny',
    summary: 'Hand leadership to this manager',
  },
  okToStopManager: {
    method: 'GET',
    path: '/v1/managers/:id/ok-to-stop',
    where: 'leader',
    role: 'read',
    scoped: 'deny',
    summary: 'Whether the cluster keeps working if this manager stops now',
  },
  startVerification: {
    method: 'POST',
    path: '/v1/verifications',
    where: 'leader',
    role: 'operate',
    scoped: 'deny',
    summary:
      'Let all managers hash their state at one revision, and compare. Responds at once: poll the verification until it is `done`',
  },
  getVerification: {
    method: 'GET',
    path: '/v1/verifications/:id',
    where: 'leader',
    role: 'read',
    scoped: 'deny',
    summary: 'The digests of a verification so far, and their outcome. Its id is its revision',
  },
  getSettings: {
    method: 'GET',
    path: '/v1/settings',
    where: 'leader',
    role: 'read',
    scoped: 'deny',
    summary: 'The settings of the cluster, and the size of its state',
  },
  updateSettings: {
    method: 'POST',
    path: '/v1/settings',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary: 'Change the settings of the cluster. A lower limit deletes nothing',
  },
  finishUpgrade: {
    method: 'POST',
    path: '/v1/upgrade/finish',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary:
      'Let the newest cluster version that all managers know take effect now. The previous release cannot come back afterwards',
  },
  getCluster: {
    method: 'GET',
    path: '/v1/cluster',
    where: 'local',
    role: 'read',
    scoped: 'filter',
    summary: 'The cluster as this manager sees it',
  },
  getOverview: {
    method: 'GET',
    path: '/v1/overview',
    where: 'leader',
    role: 'read',
    scoped: 'filter',
    summary:
      'The first page of the dashboard: managers, nodes and their tasks, and how many tasks ended in the last hours. Up to a second old',
  },
  getThroughput: {
    method: 'GET',
    path: '/v1/throughput',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'How many tasks finished in each step of a range (default 1h), in all queues or in one',
  },
  listFailures: {
    method: 'GET',
    path: '/v1/failures',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'Failed tasks grouped by their error. Pages go back in time, and the search for one ends after some milliseconds, so groups must be summed by fingerprint over all pages',
  },
  listTargets: {
    method: 'GET',
    path: '/v1/prometheus/targets',
    where: 'leader',
    role: 'metrics',
    scoped: 'deny',
    summary:
      'The targets for http_sd_configs of Prometheus. 503 while there is no leader, so that Prometheus keeps its targets',
  },
  getBackup: {
    method: 'GET',
    path: '/v1/backup',
    where: 'local',
    role: 'admin',
    scoped: 'deny',
    summary:
      'A backup of the cluster as one compressed file with checksums. Any manager but a witness has it',
  },
  setRecoveryKey: {
    method: 'POST',
    path: '/v1/recovery-key',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary:
      'Set a new recovery key, for which backups encrypt the CA. The cluster gets only its public half',
  },
  listAuditEvents: {
    method: 'GET',
    path: '/v1/audit',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'The event log: who did what to which task, node or other thing, newest first. Only admins see changes of tokens and CAs',
  },
  watchEvents: {
    method: 'GET',
    path: '/v1/events',
    where: 'any',
    role: 'read',
    scoped: 'filter',
    summary:
      'The stream of events, as NDJSON, or as server-sent events for `accept: text/event-stream`. Every manager can continue after a cursor',
  },
  createLogin: {
    method: 'POST',
    path: '/v1/login',
    where: 'leader',
    role: 'read',
    scoped: 'allow',
    summary:
      "Exchange the request's token for a credential that expires after a day, for the dashboard. It is sent as `authorization: Login CREDENTIAL`",
  },
  deleteLogin: {
    method: 'DELETE',
    path: '/v1/login',
    where: 'leader',
    role: 'read',
    scoped: 'allow',
    summary: 'End the login in the header `authorization: Login CREDENTIAL`',
  },
  whoAmI: {
    method: 'GET',
    path: '/v1/whoami',
    where: 'leader',
    role: 'known',
    scoped: 'allow',
    summary: 'The name and role of the token of this request',
  },
  getCa: {
    method: 'GET',
    path: '/v1/ca',
    where: 'local',
    role: 'anybody',
    scoped: 'allow',
    summary:
      'The certificates of the CAs of this cluster, newest last. Compare their fingerprints before you trust them',
  },
  issueCertificate: {
    method: 'POST',
    path: '/v1/certificates',
    where: 'leader',
    role: 'certificate',
    scoped: 'filter',
    summary: 'Issue or renew the certificate of a worker or manager',
  },
  recordCertificate: {
    method: 'POST',
    path: '/v1/certificates/self-issued',
    where: 'leader',
    role: 'manager',
    scoped: 'deny',
    summary: 'A manager reports a certificate that it issued to itself, for the audit log',
  },
  rotateCa: {
    method: 'POST',
    path: '/v1/ca',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary:
      'Create a new CA, which signs from now on. Earlier ones stay trusted until they are removed',
  },
  pruneCa: {
    method: 'DELETE',
    path: '/v1/ca/previous',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary: 'Remove all CAs but the newest',
  },
  listTokens: {
    method: 'GET',
    path: '/v1/tokens',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary: 'The tokens of the cluster, without their secrets',
  },
  createToken: {
    method: 'POST',
    path: '/v1/tokens',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary: 'Make a token. Only this response has its secret text',
  },
  revokeToken: {
    method: 'DELETE',
    path: '/v1/tokens/:id',
    where: 'leader',
    role: 'admin',
    scoped: 'deny',
    summary:
      'Revoke a token, and end its logins and open streams. Its schedules keep running, and the response lists them',
  },
} as const satisfies Record<string, Route>;

export type RouteName = keyof typeof routes;
/** The routes that respond with a JSON value, not with a stream. */
export type JsonRoute = Exclude<RouteName, 'watchAssignments' | 'watchEvents' | 'getBackup'>;

/** Set to 1 by a follower that forwards a request, so that it is not forwarded twice. */
export const FORWARDED_HEADER = 'x-quorate-forwarded';
