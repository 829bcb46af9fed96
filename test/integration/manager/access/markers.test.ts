/**
 * Team A calls every route that admits a limited token, on the cluster of furnished-cluster.ts. A
 * route fails if its response has B's marker, or if B's records change. teams.test.ts checks that
 * the other routes refuse such a token.
 *
 * To add a route, add it to `CASES`. The test itself fills in the path with each of B's names, and
 * tries every parameter of the query. To add a kind of record, add it to furnished-cluster.ts.
 */
import { nodeId } from '../../../../src/model/ids.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import { contracts } from '../../../../src/protocol/http.ts';
import {
  isWrite,
  type JsonRoute,
  mayCall,
  type RouteName,
  routes,
} from '../../../../src/protocol/routes.ts';
import { liveRecords } from '../../../support/cluster/live-records.ts';
import t from '../../../support/exact-tap.ts';
import { B, furnish, MARKER } from '../../../support/manager/furnished-cluster.ts';
import { handler, program, toRegistration } from '../../../support/manager/two-teams.ts';
import { callerOf } from '../../../support/services/service-cluster.ts';
import { requestViolation } from '../../../support/simulated/validation.ts';

const { cluster, worker, lies } = await furnish();
const OPERATOR = callerOf('operate', ['a-*']);
const HAS_MARKER = new RegExp(`.{0,120}${MARKER}.{0,60}`, 'i');

const NAMES_OF_B = Object.values(B);
const NODES_OF_B = ['shared', 'abandoned'];
const NAMES_OF_A = [
  ...['a-shop', 'a-shop.web', 'a-shop.blocked', 'a-shop.data', 'a-shop.report'],
  ...['a-work', 'a-waiting', 'a-running', 'mixed', 'mixed:own'],
];

interface Request {
  readonly params?: object;
  readonly query?: object;
  readonly body?: unknown;
}

const withBodies = (...bodies: unknown[]): Request[] => bodies.map((body) => ({ body }));
/** One request for each of B's names. Those that do not fit the schema are left out. */
const forEachName = (toBody: (name: string) => unknown) => withBodies(...NAMES_OF_B.map(toBody));

/** Tasks of A that refer to something of B. */
const TASKS = [
  ...NAMES_OF_B.flatMap((name) => [
    { run: handler(name), queue: 'a-work' },
    { run: handler('a-work'), queue: name },
    { run: handler('a-work'), dependsOn: [name] },
    { run: program('true'), queue: 'a-work', volumes: [{ name }] },
  ]),
  ...[B.running, B.failed, B.workflow].map((id) => ({ run: handler('a-work'), id })),
];

const FILTERS = [
  ...NAMES_OF_B.flatMap((name) => [{ ids: [name] }, { queue: name }, { handler: name }]),
  { group: B.group },
  { label: `${MARKER}=${MARKER}` },
  { ids: ['mixed:own'] },
];

const SERVICE = { command: ['serve'], replicas: 0 };
const FILES = NAMES_OF_B.flatMap((name) => [
  { name, services: { web: SERVICE } },
  { services: { [name]: { ...SERVICE, queue: 'a-work' } } },
  { services: { 'a-new': { ...SERVICE, queue: name } } },
  { services: { 'a-new': { ...SERVICE, volumes: [{ name }] } } },
  { services: { 'a-new': { ...SERVICE, dependsOn: [name] } } },
  { services: { 'a-new': SERVICE }, volumes: { [name]: { backup: false } } },
  { queues: { [name]: { concurrency: 1 } } },
]);

const getSession = (id: string) => cluster.state.nodes.get(nodeId(id))?.session;
/** The attempts on B's nodes, which A's worker claims to hold. */
const ATTEMPTS = NODES_OF_B.flatMap((id) => toRegistration(cluster, id).held);
const ATTEMPT_FIELDS = ATTEMPTS.map(({ taskId, epoch }) => ({ task: taskId, epoch }));

/** A's worker calls the route for each node, with the node's real session. */
const forEachNode = (toRequests: (session: number | undefined) => Request[]): Request[] =>
  [...NODES_OF_B, 'own'].flatMap((id) =>
    toRequests(getSession(id)).map((request) => ({ params: { id }, ...request })),
  );

/** For a route that needs no body. */
const PLAIN: Request[] = [{}];
const EMPTY_BODY = withBodies({});

const CASES: Partial<Record<RouteName, readonly Request[]>> = {
  submitTask: withBodies(...TASKS),
  submitTasks: withBodies(...TASKS.map((task) => [task])),
  listTasks: PLAIN,
  getTask: PLAIN,
  pollWaits: forEachName((taskId) => ({ add: [{ key: 0, taskId, immediate: true }] })).map(
    (request) => ({ ...request, query: { wait: 0 } }),
  ),
  getLog: PLAIN,
  getFiles: PLAIN,
  getStream: PLAIN,
  cancelTask: EMPTY_BODY,
  retryTask: [{}, { params: { id: 'mixed:own' }, query: { dependents: 'retry' } }],
  retryNamedTasks: forEachName((id) => ({ ids: [id] })),
  rerunTask: EMPTY_BODY,
  cancelTasks: withBodies(...FILTERS.map((filter) => ({ filter }))),
  retryTasks: withBodies(...FILTERS.map((filter) => ({ filter, dependents: true }))),
  updateTasks: withBodies(...FILTERS.map((filter) => ({ filter, priority: 1 }))),
  deleteTasks: withBodies(...FILTERS.map((filter) => ({ filter }))),
  signalTask: withBodies({ name: 'go' }),
  wakeTask: withBodies({ name: 'go' }),
  listCheckpoints: PLAIN,
  updateTask: withBodies({ priority: 1 }),
  deleteTask: PLAIN,
  explainTask: PLAIN,
  purgeTasks: [
    ...withBodies({ olderThan: 0 }),
    ...forEachName((queue) => ({ olderThan: 0, queue })),
  ],
  listFailures: PLAIN,
  countTasks: PLAIN,

  submitWorkflow: withBodies(...TASKS.map((task) => ({ tasks: [{ ...task, id: 'member' }] }))),
  listWorkflows: PLAIN,
  getWorkflow: PLAIN,
  getWorkflowGraph: PLAIN,
  listWorkflowTasks: PLAIN,

  pause: [...EMPTY_BODY, ...forEachName((queue) => ({ queue }))],
  resume: [
    ...EMPTY_BODY,
    ...forEachName((queue) => ({ queue })),
    ...withBodies({ queue: 'a-work', after: B.failed }),
  ],
  listQueues: PLAIN,
  getQueue: PLAIN,
  getQueueHistory: PLAIN,
  listGroups: PLAIN,
  pauseGroup: withBodies({ group: B.group }),
  resumeGroup: withBodies({ group: B.group }, { group: B.pausedGroup }),
  upsertQueue: EMPTY_BODY,
  updateQueue: withBodies({ concurrency: 1 }),
  resetQueue: PLAIN,

  listSchedules: PLAIN,
  getSchedule: PLAIN,
  upsertSchedule: withBodies(
    { id: B.schedule, every: '1d', task: { run: handler('a-work') } },
    ...TASKS.map((task) => ({ id: 'a-new', every: '1d', task })),
  ),
  removeSchedule: PLAIN,
  pauseSchedule: PLAIN,
  resumeSchedule: PLAIN,
  triggerSchedule: EMPTY_BODY,

  apply: [
    ...withBodies(...FILES),
    ...FILES.map((file) => ({ body: { name: 'a-new', ...file }, query: { dryRun: 'true' } })),
  ],
  listDeployments: PLAIN,
  rollbackApplication: EMPTY_BODY,
  listServices: PLAIN,
  getService: PLAIN,
  scaleService: withBodies({ replicas: 0 }),
  restartService: EMPTY_BODY,
  rollbackService: EMPTY_BODY,
  removeService: PLAIN,
  createExec: [
    ...withBodies({ command: ['true'] }),
    ...ATTEMPTS.map(({ taskId }) => ({
      params: { id: 'a-shop.web' },
      body: { command: ['true'], instanceId: taskId },
    })),
  ],
  continueExec: withBodies(...ATTEMPTS.map(({ taskId }) => ({ instanceId: taskId }))),
  listEndpoints: PLAIN,
  listServiceTargets: PLAIN,
  getTraefikConfig: PLAIN,

  listSecrets: PLAIN,
  setSecrets: forEachName((application) => ({ application, values: { KEY: 'a' } })),
  revertSecret: withBodies({ version: 1 }),
  removeSecret: PLAIN,

  listVolumes: PLAIN,
  getVolume: PLAIN,
  createVolume: withBodies({ nodeId: 'own' }),
  moveVolume: withBodies({ nodeId: 'own', allowOutdated: true }),
  deleteVolume: PLAIN,
  deleteVolumeCopy: [{ query: { copy: 'zebra1' } }],
  listVolumeBackups: PLAIN,
  backUpVolume: PLAIN,
  planVolumeRestore: PLAIN,
  restoreVolume: withBodies({
    nodeId: 'own',
    volumes: [{ name: B.volume, replacedId: null, backupId: null, fileKey: null }],
  }),

  getRegistration: forEachNode(() => PLAIN),
  watchAssignments: forEachNode((session) => [{ query: { session } }]),
  listResults: forEachNode(() => ATTEMPT_FIELDS.map((query) => ({ query }))),
  readArchive: forEachNode(() => ATTEMPT_FIELDS.map((each) => ({ query: { ...each, page: 0 } }))),
  readHistory: forEachNode(() => ATTEMPT_FIELDS.map((each) => ({ query: { ...each, from: 0 } }))),
  reportNode: forEachNode((session) =>
    [{ state: 'running', progress: { fraction: 1, message: 'forged' } }, { state: 'released' }].map(
      (item) => ({ body: { session, items: ATTEMPTS.map((each) => ({ ...each, ...item })) } }),
    ),
  ),
  findDeletedLogs: forEachNode(() =>
    withBodies({ logs: ATTEMPTS.map((each) => ({ ...each, isRetained: false })) }),
  ),
  renewLeases: forEachNode(() => withBodies({ attempts: ATTEMPTS })),
  takeVolumeStep: forEachNode(() =>
    withBodies(...ATTEMPT_FIELDS.map((each) => ({ ...each, step: { type: 'beginRestore' } }))),
  ),
  leaveNode: forEachNode((session) => withBodies({ session })).slice(0, NODES_OF_B.length),
  registerNode: withBodies(
    ...[...NODES_OF_B, 'new'].map((id) => toRegistration(cluster, id, { ...lies, held: ATTEMPTS })),
  ),
  issueCertificate: withBodies({ kind: 'worker', name: 'abandoned', publicKey: '-----BEGIN ' }),
  createNodeToken: withBodies({ nodeId: 'abandoned', secret: 'a'.repeat(40) }),

  getLeader: PLAIN,
  getManager: PLAIN,
  listManagers: PLAIN,
  getCluster: PLAIN,
  getAlerts: PLAIN,
  getOverview: PLAIN,
  getThroughput: PLAIN,
  getUsage: PLAIN,
  createLogin: PLAIN,
  deleteLogin: PLAIN,
  whoAmI: PLAIN,
  getCa: PLAIN,
  listAuditEvents: [{ query: { limit: 1000 } }],
  watchEvents: [{ query: { since: 0, follow: 'no' } }],
};

/** The texts that a parameter may have: the constants of its schema, and the names of both teams. */
function listValues(schema: unknown): string[] {
  const constants = JSON.stringify(schema).match(/(?<="enum":)\[[^\]]*\]/g) ?? [];
  if (constants.length > 0) return constants.flatMap((list) => JSON.parse(list));
  return [...NAMES_OF_B, ...NODES_OF_B, MARKER, 'a-work'];
}

/** Fills in the path, and adds a variant of each read for every value of every parameter. */
function expand(name: RouteName, { params, query = {}, body = null }: Request) {
  const ids = [...NAMES_OF_B, ...(isWrite(name) ? [] : NAMES_OF_A)];
  const needsId = params === undefined && routes[name].path.includes(':id');
  const paths = needsId ? ids.map((id) => ({ id })) : [params ?? {}];
  const requests = paths.map((each) => ({ params: each, query, body }));
  if (isWrite(name) || params !== undefined) return requests;

  const { properties = {} } = contracts[name].query as { properties?: object };
  const variants = Object.entries(properties)
    .filter(([parameter]) => !(parameter in query))
    .flatMap(([parameter, schema]) => listValues(schema).map((value) => ({ [parameter]: value })));
  // A parameter can only reveal something if the route does not refuse the path.
  const admitted = requests.filter((request) => !HAS_MARKER.test(JSON.stringify(request.params)));
  return [
    ...requests,
    ...admitted.flatMap((request) =>
      variants.map((variant) => ({ ...request, query: { ...query, ...variant } })),
    ),
  ];
}

/** Returns the response, the first lines of a stream, or the error, as text. */
async function call(name: RouteName, request: Request, context: object): Promise<string> {
  const abort = new AbortController();
  try {
    const full = { ...context, signal: abort.signal };
    const response: unknown = await cluster.call(name as JsonRoute, request, full);
    if (!('stream' in routes[name])) return JSON.stringify(response);

    const lines: string[] = [];
    const read = async () => {
      for await (const line of response as AsyncIterable<unknown>) lines.push(JSON.stringify(line));
    };
    await cluster.sim.wait(Promise.race([read(), cluster.sim.scheduler.sleep(20)]));
    return lines.join('\n');
  } catch (error) {
    if (error instanceof QuorateError) return `${error.code}: ${error.message}`;
    throw error;
  } finally {
    abort.abort();
  }
}

/** A response may repeat a name from its request, but not a longer name that begins with it. */
function withoutEchoes(response: string, request: Request): string {
  const names =
    JSON.stringify(request).match(new RegExp(`[\\w.:-]*${MARKER}[\\w.:-]*`, 'gi')) ?? [];
  // The id of a secret begins with the name of its application.
  return [...new Set(names.flatMap((name) => [name, name.replace(/:.*/, '')]))].reduce(
    (text, name) => text.replace(new RegExp(`${name}(?![\\w-]|[.:]\\w)`, 'g'), 'NAME'),
    response,
  );
}

/** Tasks are read through the API, because one record holds the tasks of several teams. */
async function describeTeamB(): Promise<string[]> {
  const records = liveRecords(cluster.state)
    .map(({ key, value }) => `${key} ${value}`)
    .filter((text) => !/\ba-[a-z]/.test(text));
  const { tasks } = await cluster.call('listTasks', { query: { kind: 'all', limit: 1000 } });
  const ofB = tasks.filter(({ queue }) => !queue.startsWith('a-'));
  const { paused } = await cluster.call('getCluster');
  const all = [...records, ...[...ofB, paused].map((each) => JSON.stringify(each))];
  return all.filter((text) => HAS_MARKER.test(text));
}

const names = Object.keys(routes) as RouteName[];
const openRoutes = names.filter((name) => routes[name].scoped !== 'deny');
const listRequests = (name: RouteName) =>
  (CASES[name] ?? [])
    .flatMap((request) => expand(name, request))
    .filter((request) => requestViolation(name, request) === null);

t.test("an admin finds the marker in each kind of B's records", async (t) => {
  const lists = names.filter((name) => /^list|^getTraefik|^get(Alerts|Overview)/.test(name));
  const blind: string[] = [];
  for (const name of lists.filter((each) => CASES[each] && routes[each].role !== 'worker')) {
    const responses = [];
    for (const request of listRequests(name).slice(0, NAMES_OF_B.length))
      responses.push(await call(name, request, callerOf('admin')));
    const successes = responses.filter((text) => /^[[{]/.test(text));
    if (!HAS_MARKER.test(successes.join())) blind.push(name);
  }
  t.same(blind, ['listManagers'], 'only the list of managers has nothing of B');
});

// The reads come first, because the writes change A's own records.
for (const name of openRoutes.sort((a, b) => Number(isWrite(a)) - Number(isWrite(b))))
  t.test(`${name} neither shows nor changes anything of the other team`, async (t) => {
    const requests = listRequests(name);
    t.ok(requests.length > 0, `CASES has a valid request for ${name}`);
    const context = mayCall(OPERATOR.caller ?? null, name) ? OPERATOR : worker;

    const before = await describeTeamB();
    const leaks = new Set<string>();
    for (const request of requests) {
      const response = withoutEchoes(await call(name, request, context), request);
      for (const leak of HAS_MARKER.exec(response) ?? []) leaks.add(leak);
      // The workers must keep up their heartbeats.
      if (isWrite(name)) await cluster.elapse(1);
    }

    await cluster.elapse(100);
    t.same([...leaks], []);
    t.same(await describeTeamB(), before);
  });
