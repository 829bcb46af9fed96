import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import { importServiceCluster } from '../../support/other-build.ts';
import type * as Helpers from '../../support/services/service-cluster.ts';
import type { Figures, Scenario } from './scenario.ts';

type Cluster = Helpers.ServiceCluster;
/** Something that happens to the first old instance, or to its node. */
type Trouble = (cluster: Cluster, old: { id: string; nodeId: string }) => Promise<unknown>;

const NO_JOBS = 'the scenario has no jobs';
const UPDATE = { minHealthyTime: '10s' };

/** Plays the program on three nodes of the build that is being measured. */
function onThreeNodes(program: (cluster: Cluster) => Promise<Figures>) {
  return {
    hasOwnCluster: true,
    under: { oneSlot: NO_JOBS, backlog: NO_JOBS, rateLimit: NO_JOBS },
    async run({ root }) {
      const { ServiceCluster } = await importServiceCluster(root);
      return program(await ServiceCluster.withWorkers(3));
    },
  } satisfies Omit<Scenario, 'name' | 'max'>;
}

/** Lets `seconds` pass, and counts the seconds at whose end `isTrue` holds. */
async function countSeconds(cluster: Cluster, seconds: number, isTrue: () => Promise<boolean>) {
  let count = 0;
  for (let second = 0; second < seconds; second++) {
    await cluster.elapse(1000);
    if (await isTrue()) count++;
  }
  return count;
}

const countHealthy = async (cluster: Cluster): Promise<number> =>
  (await cluster.get('web')).counts.healthy;

/** Whether `quorate status --check` would exit with 0. */
async function isSilent(cluster: Cluster): Promise<boolean> {
  const { alerts } = await cluster.call('getAlerts');
  return alerts.every(({ level }) => level !== 'bad');
}

/** `shortSeconds` is for how much of the next minute the service lacks a healthy instance. */
function duringBadUpdate(definition: ServiceDefinition, trouble: Trouble) {
  return onThreeNodes(async (cluster) => {
    const { instances } = await cluster.deploy('web', { ...definition, update: UPDATE });
    await cluster.apply('web', { ...definition, update: UPDATE, command: ['slow'] });
    await cluster.elapse(5000);

    const { id = '', nodeId } = instances[0] ?? {};
    await trouble(cluster, { id, nodeId: nodeId ?? '' });
    const isShort = async () => (await countHealthy(cluster)) < instances.length;
    return { shortSeconds: await countSeconds(cluster, 60, isShort) };
  });
}

const crash: Trouble = (cluster, { id }) => cluster.crash(id);
const loseNode: Trouble = async (cluster, { nodeId }) => cluster.kill(nodeId);
const drain: Trouble = (cluster, { nodeId }) =>
  cluster.call('drainNode', { params: { id: nodeId }, query: { deadline: 30_000 } });

/** Every instance of version 1 crashes within `everySeconds`, until the repair is complete. */
function repairCrashes(replicas: number, everySeconds: number) {
  return onThreeNodes(async (cluster) => {
    await cluster.deploy('web', { replicas, update: UPDATE });
    let second = 0;
    const crashAndLook = async (): Promise<boolean> => {
      const { instances, state } = await cluster.get('web');
      if (second++ % everySeconds === 0)
        for (const { id, version } of instances) if (version === 1) await cluster.crash(id);
      return state === 'updating';
    };

    await countSeconds(cluster, 80, crashAndLook);
    await cluster.apply('web', { replicas, update: UPDATE, command: ['repaired'] });
    return { updateSeconds: await countSeconds(cluster, 60, crashAndLook) };
  });
}

/** `silentSeconds` is for how much of five minutes the only instance is down without an alert. */
function stopSlowly(definition: ServiceDefinition) {
  return onThreeNodes(async (cluster) => {
    const service = { ...definition, stopTimeout: '1h' };
    await cluster.deploy('web', service);
    cluster.holdsStops = true;
    await cluster.apply('web', { ...service, env: { RELEASE: '2' } });

    const isSilentlyDown = async () => (await countHealthy(cluster)) === 0 && isSilent(cluster);
    return { silentSeconds: await countSeconds(cluster, 300, isSilentlyDown) };
  });
}

/** The trouble lasts for the three minutes in which the next version waits for its migration. */
function duringMigration(trouble: (cluster: Cluster, second: number) => Promise<unknown>) {
  return onThreeNodes(async (cluster) => {
    await cluster.deploy('web', { replicas: 3 });
    await cluster.apply('web', { replicas: 3, beforeRollout: { command: ['migrate'] } });

    let second = 0;
    const silentSeconds = await countSeconds(cluster, 180, async () => {
      await trouble(cluster, second++);
      return isSilent(cluster);
    });
    return { silentSeconds };
  });
}

export const scenarios: Scenario[] = [
  {
    name: 'outage: the only old instance crashes during a bad update',
    max: { shortSeconds: 1 },
    ...duringBadUpdate({}, crash),
  },
  {
    name: 'outage: the node of the only old instance is lost during a bad update',
    max: { shortSeconds: 1 },
    ...duringBadUpdate({}, loseNode),
  },
  {
    name: 'outage: the node of the only old instance is drained during a bad update',
    max: {},
    ...duringBadUpdate({}, drain),
  },
  {
    name: 'outage: one of three old instances crashes during a bad update',
    max: { shortSeconds: 1 },
    ...duringBadUpdate({ replicas: 3 }, crash),
  },
  {
    name: 'outage: an old instance of a global service crashes during a bad update',
    max: { shortSeconds: 1 },
    ...duringBadUpdate({ mode: 'global' }, crash),
  },
  {
    name: 'outage: an old instance crashes during a good update of three replicas',
    max: { updateSeconds: 30 },
    worse: {
      before: { updateSeconds: 20 },
      why: 'Nobody knows yet that the update is good, so it takes as long as without the crash.',
    },
    ...onThreeNodes(async (cluster) => {
      await cluster.deploy('web', { replicas: 3, update: UPDATE });
      await cluster.apply('web', { replicas: 3, update: UPDATE, command: ['better'] });
      await cluster.crashInstanceOf('web');

      const isUpdating = async () => (await cluster.get('web')).state === 'updating';
      return { updateSeconds: await countSeconds(cluster, 60, isUpdating) };
    }),
  },
  {
    name: 'outage: three replicas that crash at once are repaired',
    max: { updateSeconds: 10 },
    ...repairCrashes(3, 1),
  },
  {
    name: 'outage: three replicas that crash every 25 s are repaired',
    max: { updateSeconds: 10 },
    ...repairCrashes(3, 25),
  },
  {
    name: 'outage: twelve replicas that crash at once are repaired',
    max: { updateSeconds: 10 },
    ...repairCrashes(12, 1),
  },
  {
    name: 'outage: a service is scaled to zero, updated and scaled up',
    max: {},
    ...onThreeNodes(async (cluster) => {
      await cluster.deploy('web', { replicas: 2, update: UPDATE });
      await cluster.scale('web', 0);
      await cluster.settle('web');
      await cluster.apply('web', { update: UPDATE, command: ['better'] });
      await cluster.scale('web', 2);

      const runsOldCode = async () =>
        (await cluster.get('web')).instances.some(({ version }) => version === 1);
      return { oldCodeSeconds: await countSeconds(cluster, 20, runsOldCode) };
    }),
  },
  {
    name: 'outage: the only instance needs 20 minutes to stop, with maxSurge 0',
    max: { silentSeconds: 60 },
    ...stopSlowly({ update: { maxSurge: 0 } }),
  },
  {
    name: 'outage: the only instance needs 20 minutes to stop, with a volume',
    max: { silentSeconds: 60 },
    ...stopSlowly({ image: 'db', volumes: [{ name: 'data', target: '/data' }] }),
  },
  {
    name: 'outage: two of three instances fail their checks during a long migration',
    max: { silentSeconds: 60 },
    ...duringMigration(async (cluster, second) => {
      if (second > 0) return;
      cluster.isDependencyDown = true;
      const { instances } = await cluster.get('web');
      for (const { id } of instances.slice(0, 2)) await cluster.setHealth(id, 'unhealthy');
    }),
  },
  {
    name: 'outage: an instance crashes every 25 s during a long migration',
    max: { silentSeconds: 50 },
    ...duringMigration(async (cluster, second) => {
      if (second % 25 === 0) await cluster.crashInstanceOf('web');
    }),
  },
  {
    name: 'outage: a node is cut off during an update of a service with maxSurge 0',
    // This is why the guide recommends `exclusive` for instances that must never overlap.
    max: { overlaps: 1 },
    ...overlapAfterLoss({ update: { maxSurge: 0 } }),
  },
  {
    name: 'outage: a node is cut off during an update of an exclusive service',
    max: {},
    ...overlapAfterLoss({ exclusive: true }),
  },
];

/** `overlaps` is 1 if the cluster starts an instance while the lost one may still be running. */
function overlapAfterLoss(definition: ServiceDefinition) {
  return onThreeNodes(async (cluster) => {
    const { instances } = await cluster.deploy('web', definition);
    cluster.kill(instances[0]?.nodeId ?? '');
    await cluster.apply('web', { ...definition, command: ['slow'] });

    const hasTwo = async () => (await cluster.get('web')).instances.length > 1;
    return { overlaps: Math.min(1, await countSeconds(cluster, 60, hasTwo)) };
  });
}
