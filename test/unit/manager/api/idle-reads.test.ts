/**
 * Runs every API read on an idle cluster: no response may wait for the next write. Uses virtual
 * time.
 */

import type { routes } from '../../../../src/protocol/routes.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../../support/manager/virtual-cluster.ts';

type ReadRoute = {
  [Name in keyof typeof routes]: (typeof routes)[Name]['method'] extends 'GET' ? Name : never;
}[keyof typeof routes];
type Ask = () => Promise<unknown>;

/**
 * Enough for a round trip to the leader, the next tick of a follower and a write to the disk; far
 * less than any time-out.
 */
const SOON_MS = 250;
/** `okToStopManager` writes an entry, and waits for the next status report of the followers. */
const STATUS_INTERVAL_MS = 1000;

/** The requests for each read route. Omitting a route is a compile error. */
const getRequests = (
  sim: VirtualCluster,
  manager: VirtualManager,
  session: number,
): Record<ReadRoute, Ask[]> => ({
  listTasks: [
    ...eachConsistency((query) => sim.call(manager, 'listTasks', { query })),
    ...['pending', 'assigned', 'succeeded'].map(
      (state) => () => sim.call(manager, 'listTasks', { query: { state } }),
    ),
    () => sim.call(manager, 'listTasks', { query: { nodeId: 'n1' } }),
  ],
  getTask: eachConsistency((query) => sim.call(manager, 'getTask', { params: { id: 'a' }, query })),
  getLog: eachConsistency((query) => sim.call(manager, 'getLog', { params: { id: 'a' }, query })),
  getFiles: [() => sim.call(manager, 'getFiles', { params: { id: 'a' } })],
  getStream: [() => sim.call(manager, 'getStream', { params: { id: 'a' } })],
  listCheckpoints: [() => sim.call(manager, 'listCheckpoints', { params: { id: 'a' } })],
  explainTask: [() => sim.call(manager, 'explainTask', { params: { id: 'a' } })],
  listWorkflows: eachConsistency((query) => sim.call(manager, 'listWorkflows', { query })),
  getWorkflow: eachConsistency((query) =>
    sim.call(manager, 'getWorkflow', { params: { id: 'a' }, query }),
  ),
  getWorkflowGraph: eachConsistency((query) =>
    sim.call(manager, 'getWorkflowGraph', { params: { id: 'a' }, query }),
  ),
  listWorkflowTasks: eachConsistency((query) =>
    sim.call(manager, 'listWorkflowTasks', { params: { id: 'a' }, query }),
  ),
  getRegistration: [() => sim.call(manager, 'getRegistration', { params: { id: 'never' } })],
  listResults: [
    () =>
      sim.call(manager, 'listResults', { params: { id: 'never' }, query: { task: 'a', epoch: 1 } }),
  ],
  readArchive: [
    () =>
      sim.call(manager, 'readArchive', {
        params: { id: 'never' },
        query: { task: 'a', epoch: 1, page: 0 },
      }),
  ],
  readHistory: [
    () =>
      sim.call(manager, 'readHistory', {
        params: { id: 'never' },
        query: { task: 'a', epoch: 1, from: 0 },
      }),
  ],
  listServices: eachConsistency((query) => sim.call(manager, 'listServices', { query })),
  listDeployments: eachConsistency((query) =>
    sim.call(manager, 'listDeployments', { params: { id: 'never' }, query }),
  ),
  getService: eachConsistency((query) =>
    sim.call(manager, 'getService', { params: { id: 'never' }, query }),
  ),
  listSecrets: eachConsistency((query) => sim.call(manager, 'listSecrets', { query })),
  listVolumes: eachConsistency((query) => sim.call(manager, 'listVolumes', { query })),
  getVolume: eachConsistency((query) =>
    sim.call(manager, 'getVolume', { params: { id: 'never' }, query }),
  ),
  listEndpoints: [() => sim.call(manager, 'listEndpoints', { params: { id: 'never' } })],
  listServiceTargets: [() => sim.call(manager, 'listServiceTargets', {})],
  getTraefikConfig: [() => sim.call(manager, 'getTraefikConfig', {})],
  listQueues: [() => sim.call(manager, 'listQueues', {})],
  getQueue: [() => sim.call(manager, 'getQueue', { params: { id: 'work' } })],
  listGroups: [() => sim.call(manager, 'listGroups', { params: { id: 'work' } })],
  getQueueHistory: [() => sim.call(manager, 'getQueueHistory', { params: { id: 'work' } })],
  listSchedules: eachConsistency((query) => sim.call(manager, 'listSchedules', { query })),
  getSchedule: eachConsistency((query) =>
    sim.call(manager, 'getSchedule', { params: { id: 'never' }, query }),
  ),
  getOverview: eachConsistency((query) => sim.call(manager, 'getOverview', { query })),
  getThroughput: eachConsistency((query) => sim.call(manager, 'getThroughput', { query })),
  getUsage: [() => sim.call(manager, 'getUsage', {})],
  countTasks: eachConsistency((query) => sim.call(manager, 'countTasks', { query })),
  listFailures: eachConsistency((query) => sim.call(manager, 'listFailures', { query })),
  listNodes: eachConsistency((query) => sim.call(manager, 'listNodes', { query })),
  getNode: eachConsistency((query) =>
    sim.call(manager, 'getNode', { params: { id: 'n1' }, query }),
  ),
  watchAssignments: [
    async () => {
      const input = { params: { id: 'n1' }, query: { session }, body: null };
      const lines = await manager.handlers.watchAssignments(input, {
        forwarded: false,
        caller: null,
        signal: new AbortController().signal,
      });
      return lines[Symbol.asyncIterator]().next();
    },
  ],
  listAuditEvents: eachConsistency((query) => sim.call(manager, 'listAuditEvents', { query })),
  watchEvents: [{}, { since: 0 }, { since: 0, follow: 'no' as const }].map((query) => async () => {
    const lines = await manager.handlers.watchEvents(
      { params: {}, query, body: null },
      { forwarded: false, caller: null, signal: new AbortController().signal },
    );
    return lines[Symbol.asyncIterator]().next();
  }),
  getLeader: [() => sim.call(manager, 'getLeader', {})],
  getCluster: [() => sim.call(manager, 'getCluster', {})],
  getAlerts: [() => sim.call(manager, 'getAlerts', {})],
  getManager: [() => sim.call(manager, 'getManager', {})],
  listChannels: [() => sim.call(manager, 'listChannels', {})],
  listManagers: [() => sim.call(manager, 'listManagers', {})],
  listTargets: [() => sim.call(manager, 'listTargets', {})],
  getBackup: [
    () =>
      manager.handlers.getBackup(
        { params: {}, query: {}, body: null },
        { forwarded: false, caller: null, signal: new AbortController().signal },
      ),
  ],
  listVolumeBackups: [() => sim.call(manager, 'listVolumeBackups', { params: { id: 'never' } })],
  planVolumeRestore: [() => sim.call(manager, 'planVolumeRestore', { params: { id: 'never' } })],
  getBackupStore: [() => sim.call(manager, 'getBackupStore', {})],
  listBackups: [() => sim.call(manager, 'listBackups', {})],
  whoAmI: [() => sim.call(manager, 'whoAmI', {})],
  getCa: [() => sim.call(manager, 'getCa', {})],
  listTokens: [() => sim.call(manager, 'listTokens', {})],
  getVerification: [() => sim.call(manager, 'getVerification', { params: { id: '0' } })],
  getSettings: [() => sim.call(manager, 'getSettings', {})],
  okToStopManager: [() => sim.call(manager, 'okToStopManager', { params: { id: 'm1' } })],
});

function eachConsistency(
  sendRequest: (query: { consistency?: 'linearizable' | 'stale' }) => Promise<unknown>,
): Ask[] {
  return [
    () => sendRequest({}),
    () => sendRequest({ consistency: 'linearizable' }),
    () => sendRequest({ consistency: 'stale' }),
  ];
}

/**
 * Sends every request to every manager, one at a time, so that no request unblocks another. Asserts
 * that each response is prompt, and is a success unless `expected` has an error code for its route.
 */
async function assertPromptReads(
  t: Test,
  sim: VirtualCluster,
  session: number,
  overrides: Partial<Record<ReadRoute, string>>,
): Promise<void> {
  const expected: Partial<Record<ReadRoute, string>> = {
    getFiles: 'taskNotFinished',
    getSchedule: 'scheduleNotFound',
    getVolume: 'volumeNotFound',
    listBackups: 'storeNotSet',
    listVolumeBackups: 'storeNotSet',
    planVolumeRestore: 'storeNotSet',
    listDeployments: 'applicationNotFound',
    getService: 'serviceNotFound',
    listEndpoints: 'serviceNotFound',
    getVerification: 'verificationNotFound',
    getWorkflow: 'workflowNotFound',
    getWorkflowGraph: 'workflowNotFound',
    listWorkflowTasks: 'workflowNotFound',
    listResults: 'nodeNotFound',
    readArchive: 'nodeNotFound',
    readHistory: 'nodeNotFound',
    getRegistration: 'nodeNotFound',
    ...overrides,
  };

  for (const manager of sim.managers.filter(({ up }) => up)) {
    const isLeader = manager === sim.leading;
    for (const [route, asks] of Object.entries(getRequests(sim, manager, session))) {
      for (const [index, sendRequest] of asks.entries()) {
        const who = `${route} (${index + 1}) on ${isLeader ? 'the leader' : 'a follower'}`;
        const startedAt = sim.scheduler.nowMs;
        const code = await sim.codeOf(sendRequest());

        // Only the leader streams assignments. A follower names the leader.
        const isRedirected = route === 'watchAssignments' && !isLeader;
        const usualCode = expected[route as ReadRoute] ?? 'ok';
        t.equal(code, isRedirected ? 'noLeader' : usualCode, who);

        const tookMs = sim.scheduler.nowMs - startedAt;
        const limitMs = SOON_MS + (route === 'okToStopManager' ? STATUS_INTERVAL_MS : 0);
        t.ok(tookMs < limitMs, `${who} took ${tookMs} ms`);
      }
    }
  }
}

const UNKNOWN_SESSION = 1;
const EMPTY_CLUSTER_CODES = {
  getTask: 'taskNotFound',
  getLog: 'taskNotFound',
  getFiles: 'taskNotFound',
  getStream: 'taskNotFound',
  explainTask: 'taskNotFound',
  listCheckpoints: 'taskNotFound',
  getNode: 'nodeNotFound',
  watchAssignments: 'nodeNotFound',
} as const;

for (const managers of [1, 3]) {
  t.test(
    `reads are answered promptly in a new cluster of ${managers}, before any write`,
    async (t) => {
      const sim = await VirtualCluster.open({ managers });
      await assertPromptReads(t, sim, UNKNOWN_SESSION, EMPTY_CLUSTER_CODES);
    },
  );

  t.test(
    `reads are answered promptly after all ${managers} managers crash and restart, without a write`,
    async (t) => {
      const sim = await VirtualCluster.open({ managers });
      const { session } = await sim.wait(sim.register(sim.leader, 'n1'));
      await sim.wait(sim.submit(sim.leader, { id: 'a' }));

      for (let round = 1; round <= 2; round += 1) {
        // Once with the state only in the log, and once after the pause below has let it be saved.
        for (const manager of sim.managers) sim.crash(manager);
        for (const manager of sim.managers) await sim.wait(sim.boot(manager));
        await sim.until(() => sim.leading !== null, 'there is a leader');

        await assertPromptReads(t, sim, session, {});
        await sim.elapse(3000);
      }
    },
  );
}

t.test(
  'reads are answered promptly after one failover and after a second, without a write',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 5 });
    const { session } = await sim.wait(sim.register(sim.leader, 'n1'));
    await sim.wait(sim.submit(sim.leader, { id: 'a' }));
    await sim.elapse(3000);

    for (let round = 1; round <= 2; round += 1) {
      const old = sim.leader;
      sim.crash(old);
      await sim.until(() => sim.leading !== null && sim.leading !== old, 'another one leads');
      await assertPromptReads(t, sim, session, {});
    }
  },
);

t.test('reads are answered promptly after a leadership transfer in an empty cluster', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });

  const old = sim.leader;
  t.equal(await sim.wait(old.replica.handOver()), true);
  await sim.until(() => sim.leading !== null && sim.leading !== old, 'another one leads');

  await assertPromptReads(t, sim, UNKNOWN_SESSION, EMPTY_CLUSTER_CODES);
});
