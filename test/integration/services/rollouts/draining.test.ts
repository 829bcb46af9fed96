/**
 * Rollouts beside instances that take long to stop, as a queue worker does during a long job. While
 * `holdsStops` is set, no stopped instance ends.
 */
import { waitForRollout } from '../../../../src/client/services/rollout.ts';
import type { ServiceDefinition, ServiceView } from '../../../../src/protocol/schemas/services.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { firstIdOf, nodesOf, ServiceCluster } from '../../../support/services/service-cluster.ts';

const release = (name: string, fields: ServiceDefinition = {}): ServiceDefinition => ({
  command: [name],
  stopTimeout: '1h',
  ...fields,
  update: { minHealthyTime: 500, progressDeadline: '20s', ...fields.update },
});

/** Deploys the first release of `jobs`. From then on, every instance is busy with a long job. */
async function openBusy(fields: ServiceDefinition = {}, { workers = 1, slots = 10 } = {}) {
  const cluster = await ServiceCluster.withWorkers(workers, { slots });
  await cluster.deploy('jobs', release('first', fields));
  cluster.holdsStops = true;
  return cluster;
}

const describe = ({ instances }: ServiceView): string[] =>
  instances.map(({ version, state, draining }) => `v${version} ${draining ? 'draining' : state}`);
const isReady = ({ state }: ServiceView): boolean => state === 'ready';
/** What a client that waits for the rollout makes of this view. */
const judge = (view: ServiceView) =>
  waitForRollout(async () => view, new ManualClock(), { timeout: 0 });

for (const fields of [{ replicas: 2 }, { mode: 'global' }] as const) {
  t.test(
    `long jobs hold neither an update nor its rollback: ${JSON.stringify(fields)}`,
    async (t) => {
      const cluster = await openBusy(fields, { workers: 2 });

      const updated = await cluster.deploy('jobs', release('second', fields));
      t.same(describe(updated), ['v1 draining', 'v1 draining', 'v2 healthy', 'v2 healthy']);
      t.match(await judge(updated), { counts: { total: 4, draining: 2 } });

      await cluster.rollback('jobs');
      const returned = await cluster.until('jobs', isReady);
      t.same(describe(returned).slice(2), [
        'v2 draining',
        'v2 draining',
        'v1 healthy',
        'v1 healthy',
      ]);

      cluster.holdsStops = false;
      t.same(describe(await cluster.settle('jobs')), ['v1 healthy', 'v1 healthy']);
      t.equal(cluster.state.services.byId.get('jobs')?.hasUnstableRun, false);
      cluster.sim.checkAll();
    },
  );
}

t.test('a rollout is not complete while a proxy may still use an old instance', async (t) => {
  const fields = { ports: ['http'], shutdownDelay: '30s' };
  const cluster = await openBusy(fields);

  await cluster.apply('jobs', release('second', fields));
  await cluster.elapse(29_000);
  t.match(await cluster.get('jobs'), { state: 'updating' });
  t.same(describe(await cluster.until('jobs', isReady)), ['v1 draining', 'v2 healthy']);
});

const WITHOUT_OVERLAP: ServiceDefinition[] = [
  { update: { maxSurge: 0 } },
  { update: { maxSurge: 0 }, mode: 'global' },
  { exclusive: true },
  { volumes: [{ name: 'data' }] },
];
for (const fields of WITHOUT_OVERLAP) {
  t.test(`instances never overlap with ${JSON.stringify(fields)}`, async (t) => {
    const cluster = await openBusy(fields);

    await cluster.apply('jobs', release('second', fields));
    await cluster.elapse(40_000);
    t.same(describe(await cluster.get('jobs')), ['v1 stopping']);

    cluster.holdsStops = false;
    t.same(describe(await cluster.settle('jobs')), ['v2 healthy']);
  });
}

for (const mode of ['replicated', 'global'] as const) {
  t.test(`without a surge, a ${mode} service serves until earlier instances end`, async (t) => {
    const cluster = await openBusy({ mode });
    await cluster.deploy('jobs', release('second', { mode }));

    await cluster.apply('jobs', release('third', { mode, update: { maxSurge: 0 } }));
    await cluster.elapse(40_000);
    t.same(describe(await cluster.get('jobs')), ['v1 stopping', 'v2 healthy']);

    cluster.holdsStops = false;
    t.same(describe(await cluster.settle('jobs')), ['v3 healthy']);
  });

  t.test(`a ${mode} service waits for the room of a draining instance`, async (t) => {
    const cluster = await openBusy({ mode }, { slots: 2 });
    const draining = firstIdOf(await cluster.deploy('jobs', release('second', { mode })));

    await cluster.apply('jobs', release('third', { mode }));
    await cluster.elapse(40_000);
    const waiting = await cluster.get('jobs');
    t.same(describe(waiting), ['v1 draining', 'v2 healthy', 'v3 pending']);
    t.match(waiting.blocked, new RegExp(`${draining} is still draining`));

    cluster.holdsStops = false;
    t.same(describe(await cluster.settle('jobs')), ['v3 healthy']);
  });
}

t.test('a replica leaves its node if a draining instance has the only room there', async (t) => {
  const cluster = await openBusy({}, { slots: 1 });
  await cluster.join('w2', 'a');

  const update = { maxSurge: 1, maxUnavailable: 1 };
  t.same(nodesOf(await cluster.deploy('jobs', release('second', { update }))), ['w2']);
});

t.test('a draining instance does not put off the deadline of a hopeless update', async (t) => {
  const cluster = await openBusy();
  await cluster.deploy('jobs', release('second'));

  await cluster.apply('jobs', release('third', { resources: { slots: 99 } }));
  const view = await cluster.until('jobs', ({ rollout }) => rollout.state === 'rolledBack');
  t.same(describe(view), ['v1 draining', 'v2 healthy']);
});

t.test('scaling to zero still waits for the last process', async (t) => {
  const cluster = await openBusy();

  await cluster.scale('jobs', 0);
  await cluster.elapse(10_000);
  await t.rejects(judge(await cluster.get('jobs')), { code: 'rolloutIncomplete' });
});
