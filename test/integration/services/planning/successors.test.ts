/** Which version takes the place of an old instance that ends during an update. */

import { findInstanceOf } from '../../../../src/cluster/queries/services/instance-workers.ts';
import type { NodeEntry } from '../../../../src/cluster/state/state.ts';
import { planService } from '../../../../src/scheduler/services/reconcile.ts';
import t from '../../../support/exact-tap.ts';
import {
  EXCLUSIVE,
  GLOBAL,
  on,
  program,
  replicas,
  STOPS_FIRST,
  serving,
  slots,
  writer,
} from '../../../support/services/definitions.ts';
import { SECOND, StateCluster, UPDATE } from '../../../support/services/state-cluster.ts';

/** Updates `web` to a version that hangs, crashes an old instance, and waits for its backoff. */
async function crashDuringUpdate(cluster: StateCluster, ...fields: object[]): Promise<string> {
  await cluster.define(program('slow', ...fields));
  cluster.crash('v1@n1');
  cluster.run(1);
  return cluster.instances();
}

for (const [mode, fields] of Object.entries({ replicated: {}, global: GLOBAL })) {
  t.test(`${mode}: the old version replaces its crashed instance after the backoff`, async (t) => {
    const cluster = await serving([4], program('v1', fields));
    await cluster.define(program('slow', fields));
    cluster.crash('v1@n1');
    cluster.elapse(999);
    t.equal(cluster.instances(), 'v1@n1:failed v2@n1:starting');

    cluster.holdsStarts = true;
    cluster.elapse(1);
    t.equal(cluster.instances(), 'v1@n1:starting v2@n1:starting');
    t.equal(cluster.find('v1@n1:starting').instance.restarts, 1);
  });

  t.test(`${mode}: it does not if the update may stop first`, async (t) => {
    const cluster = await serving([4, 4], program('v1', mode === 'global' ? GLOBAL : replicas(2)));
    await cluster.define(program('slow', fields, { update: { maxSurge: 0, maxUnavailable: 1 } }));
    cluster.crash('v1@n2');
    cluster.run(1);
    t.equal(cluster.instances(), 'v2@n1:starting v2@n2:starting');
  });

  t.test(`${mode}: it leaves the only room to the new version`, async (t) => {
    const cluster = await serving([1], program('v1', fields));
    t.equal(await crashDuringUpdate(cluster, fields), 'v2@n1:starting');
  });

  t.test(`${mode}: an old version that keeps crashing is given up`, async (t) => {
    const cluster = await serving([4], program('v1', fields));
    await cluster.define(program('slow', fields));
    for (const seconds of [1, 2, 4]) {
      cluster.crash('v1@n1');
      cluster.run(seconds);
    }
    t.equal(cluster.instances(), 'v2@n1:starting');
  });
}

/** v2 has no room. Both old instances crash, and only the backoff of the instance on n1 is over. */
async function planAfterCrashes(define: typeof program) {
  const cluster = await serving([4, 4], define('v1', replicas(2), STOPS_FIRST));
  for (const id of ['n1', 'n2']) cluster.occupy(id, 3);
  await cluster.define(define('v2', replicas(2), slots(2), STOPS_FIRST));
  cluster.reportExit(cluster.find('v1@n1').instance.id, 1);
  cluster.nowMs += SECOND;
  cluster.reportExit(cluster.find('v1@n2').instance.id, 1);

  return planService(cluster.context, cluster.service())?.start.map(({ version }) => version);
}

t.test('a plan starts both versions at once, unless they could meet as writers', async (t) => {
  t.same(await planAfterCrashes(program), [1, 2]);
  t.same(await planAfterCrashes(writer), [1]);
});

t.test('the new version takes over once it has served', async (t) => {
  const cluster = await serving([6], program('v1', replicas(3)));
  await cluster.define(program('v2'));
  cluster.holdsStarts = true;
  cluster.run(1);
  cluster.crash('v1@n1');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n1 v2@n1 v2@n1:starting v2@n1:starting');
});

t.test('the old version does not return if the update changes the mode', async (t) => {
  t.equal(await crashDuringUpdate(await serving([4], program('v1')), GLOBAL), 'v2@n1:starting');
  t.equal(await crashDuringUpdate(await serving([4], program('v1', GLOBAL))), 'v2@n1:starting');
});

t.test('the old version does not return after the service had no replicas', async (t) => {
  const cluster = await serving([4], program('v1'));
  cluster.scale(0);
  await cluster.define(program('slow'));
  cluster.scale(1);
  t.equal(cluster.instances(), 'v2@n1:starting');
});

t.test('an exclusive old version does not return beside the new version', async (t) => {
  const cluster = await serving([4], program('v1', EXCLUSIVE));
  await cluster.define(program('slow'));
  cluster.run(2);
  t.equal(cluster.instances(), 'v2@n1:starting');
});

t.test('the replicas that an update adds get no old instance', async (t) => {
  const cluster = await serving([6], program('v1'));
  t.equal(await crashDuringUpdate(cluster, replicas(2)), 'v1@n1 v2@n1:starting v2@n1:starting');
});

t.test('the old version follows a lost or drained node', async (t) => {
  for (const leave of ['lose', 'drain'] as const) {
    const cluster = await serving([1, 4], program('v1', on('n1', 'n3')));
    await cluster.define(program('slow', on('n2')));
    cluster.join('n3');
    cluster[leave]('n1');
    t.match(cluster.instances(), /v1@n3 v2@n2:starting$/);
  }
});

t.test('an old successor is stopped again if the lost node returns', async (t) => {
  const cluster = await serving([1, 4], program('v1', on('n1', 'n3')));
  await cluster.define(program('slow', on('n2')));
  cluster.join('n3');
  cluster.lose('n1');
  cluster.join('n1');
  cluster.settle();
  t.match(cluster.instances(), /^v1@n\d v2@n2:starting$/);
});

t.test('an old successor may wait for a job, but not for the room of an instance', async (t) => {
  const lose = async (fill: (cluster: StateCluster) => unknown) => {
    const cluster = await serving([1, 1], program('v1', on('n1', 'n3')));
    await cluster.define(program('slow', on('n2')));
    cluster.join('n3', { slots: 1 });
    await fill(cluster);
    cluster.lose('n1');
    return cluster.instances();
  };
  t.equal(
    await lose((cluster) => cluster.occupy('n3', 1)),
    'v1:pending v1@n1:unknown v2@n2:starting',
  );
  t.equal(
    await lose((cluster) => cluster.define(program('v1', on('n3')), 'other')),
    'v1@n1:unknown v2@n2:starting',
  );
});

t.test('an unhealthy old instance is kept until the new version has served', async (t) => {
  const cluster = await serving([4], program('v1'));
  await cluster.define(program('slow', { update: { maxSurge: 2 } }));
  cluster.setHealth('v1@n1', 'unhealthy');
  t.equal(cluster.instances(), 'v1@n1:unhealthy v2@n1:starting');
});

t.test('an old instance that has recovered from many crashes is still succeeded', async (t) => {
  const cluster = await serving([4, 4], program('v1', replicas(2)));
  for (const seconds of [1, 2, 4]) {
    cluster.crash('v1@n2');
    cluster.run(seconds);
  }
  cluster.elapse(600_000);
  t.match(await crashDuringUpdate(cluster), /^v1@n\d v1@n\d v2@n\d:starting$/);
});

t.test('an instance whose worker has not registered is not available', async (t) => {
  const cluster = new StateCluster(4);
  await cluster.define(program('v1'));
  cluster.startWorkerIn('v1@n1');
  cluster.run(1);
  await cluster.define(program('v2', { update: { progressDeadline: 5000 } }));
  cluster.elapse(UPDATE.healthyDeadline - 1);
  t.equal(cluster.instances(), 'v1@n1 v2@n1');
  t.equal(cluster.obstacle(), null);

  cluster.elapse(1);
  t.match(cluster.service().rollout.failure, { reason: /the new worker has not registered/ });
  t.equal(cluster.instances(), 'v1@n1');
});

/** v2 of `web` is available, but its first task is still running, so probation needs v1. */
async function openOnProbation(count = 1): Promise<StateCluster> {
  const cluster = new StateCluster(6);
  await cluster.define(program('v1', replicas(count)));
  for (const id of [...cluster.state.services.instances.keys()]) cluster.startWorker(id);
  cluster.run(1);
  cluster.join('n2');
  await cluster.define(program('v2', on('n2')));
  cluster.startWorkerIn('v2@n2');
  cluster.submitWork();
  cluster.run(1);
  return cluster;
}

t.test('the old workers stay while probation needs them', async (t) => {
  const cluster = await openOnProbation(2);
  t.equal(cluster.instances(), 'v1@n1 v1@n1 v2@n2');

  cluster.drain('n1');
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n2 v2@n2 v2@n2', 'a drain replaces only one of them');
});

t.test('a fix replaces a version that has served before it replaces the stable one', async (t) => {
  const cluster = await openOnProbation(2);
  await cluster.define(program('slow', on('n2')));
  t.equal(cluster.instances(), 'v1@n1 v1@n1 v3@n2:starting');
});

t.test('the verdict of probation fails the rollout', async (t) => {
  const cluster = await openOnProbation();
  const isOnNewWorker = (node: NodeEntry) => findInstanceOf(cluster.state, node)?.version === 2;
  for (let second = 0; second < 60 && cluster.service().version === 2; second++) {
    for (const node of cluster.state.nodes.values())
      for (const { id, options } of [...node.assigned.values()])
        if (options.kind === 'job') cluster.reportExit(id, isOnNewWorker(node) ? 1 : 0);
    cluster.submitWork();
    cluster.run(1);
  }
  t.match(cluster.service().rollout.failure, { reason: /^an error in the handler work/ });
});

t.test('an old instance that has failed three times in a row is not kept', async (t) => {
  const cluster = await serving([4], program('v1'));
  cluster.holdsStarts = true;
  for (const label of ['v1@n1', 'v1@n1:starting', 'v1@n1:starting']) {
    cluster.crash(label);
    cluster.elapse(400_000);
  }
  await cluster.define(program('slow'));
  t.same(cluster.stopReasons, ['version 2 replaces it']);
});

t.test(
  'a global service keeps its old version on a node that the update has yet to reach',
  async (t) => {
    const cluster = await serving([4, 4], program('v1', GLOBAL));
    await cluster.define(program('slow', GLOBAL));
    cluster.crash('v1@n2');
    t.equal(cluster.instances(), 'v1@n1 v1@n2:failed v2@n1:starting');
    cluster.run(1);
    t.equal(cluster.instances(), 'v1@n1 v1@n2 v2@n1:starting');

    cluster.join('n3');
    cluster.settle();
    t.match(
      cluster.instances(),
      /^v1@n1 v1@n2 v2@n1:starting v2@n3:starting$/,
      'a new node had no old instance',
    );
  },
);

t.test('an old successor of a global service waits on its own node', async (t) => {
  const cluster = await serving([4, 4], program('v1', GLOBAL));
  await cluster.define(program('slow', GLOBAL));
  cluster.leader.disconnected = ['n2'];
  cluster.crash('v1@n2');
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1 v1@n2:pending v2@n1:starting');
});

t.test('an old instance for a version without room counts only its own restarts', async (t) => {
  const cluster = await serving([1, 1, 1], program('v1', replicas(2)));
  await cluster.define(program('v2', replicas(2), slots(5), STOPS_FIRST));

  cluster.lose('n1');
  cluster.run(1);
  t.equal(cluster.find('v1@n3').instance.restarts, 0, 'the healthy instance on n2 has not failed');

  cluster.crash('v1@n3');
  cluster.run(2);
  t.equal(cluster.find('v1@n3').instance.restarts, 1);
});
