/** What the planner does about unhealthy instances, lost nodes, drains and overdue rollouts. */

import { findBeforeRollout } from '../../../../src/cluster/queries/services/rollout-gates.ts';
import { nodeId } from '../../../../src/model/ids.ts';
import { getVersion } from '../../../../src/model/service.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import { OLDEST_DATA_VERSION } from '../../../../src/model/versions.ts';
import { planService } from '../../../../src/scheduler/services/reconcile.ts';
import t from '../../../support/exact-tap.ts';
import {
  EXCLUSIVE,
  GLOBAL,
  MIGRATES,
  program,
  replicas,
  requires,
  STOPS_FIRST,
  serving,
  slots,
  writer,
} from '../../../support/services/definitions.ts';
import { SECOND, StateCluster, UPDATE } from '../../../support/services/state-cluster.ts';

t.test('an instance that has never become healthy is stopped at once', async (t) => {
  const cluster = new StateCluster(4);
  await cluster.define(program('slow'));
  cluster.setHealth('v1@n1:starting', 'unhealthy');
  t.equal(cluster.service().failureCount, 1);
  t.same(cluster.stopReasons, ['it is unhealthy: checked']);
});

t.test('an unhealthy instance stops when its replacement is available', async (t) => {
  const cluster = await serving([4], program('v1'));
  cluster.setHealth('v1@n1', 'unhealthy');
  t.equal(cluster.instances(), 'v1@n1 v1@n1:unhealthy');
  t.equal(cluster.find('v1@n1').instance.restarts, 1);

  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n1');
  t.equal(cluster.service().failureCount, 1);
});

t.test('without a surge, an unhealthy instance gets its healthyDeadline to recover', async (t) => {
  for (const fields of [STOPS_FIRST, GLOBAL]) {
    const cluster = await serving([4], program('v1', fields));
    cluster.setHealth('v1@n1', 'unhealthy');
    cluster.elapse(UPDATE.healthyDeadline - 1);
    t.equal(cluster.instances(), 'v1@n1:unhealthy');
    cluster.elapse(1);
    t.equal(cluster.instances(), 'v1@n1:failed');
  }
});

t.test(
  'unhealthy instances are restarted one at a time, the longest unhealthy first',
  async (t) => {
    const cluster = await serving([1, 1, 1], program('v1', replicas(3), STOPS_FIRST));
    cluster.holdsStarts = true;
    for (const node of ['n3', 'n2', 'n1']) {
      cluster.setHealth(`v1@${node}`, 'unhealthy');
      if (node === 'n3') cluster.elapse(1);
    }
    cluster.elapse(UPDATE.healthyDeadline);
    t.equal(cluster.instances(), 'v1@n1:unhealthy v1@n2:unhealthy v1@n3:failed');
    cluster.run(2);
    t.equal(cluster.instances(), 'v1@n1:unhealthy v1@n2:unhealthy v1@n3:starting');

    cluster.setHealth('v1@n3:starting', 'healthy');
    cluster.run(1);
    t.equal(cluster.instances(), 'v1@n1:failed v1@n2:unhealthy v1@n3');
  },
);

t.test(
  'a crash loop delays other restarts only if several are due and nothing serves',
  async (t) => {
    /** The instance on n1 crashes, and the next `unhealthy` nodes have unhealthy instances. */
    const restartsAnother = async (crashes: number, unhealthy: number, healthy: number) => {
      const nodes = new Array<number>(1 + unhealthy + healthy).fill(1);
      const cluster = await serving(nodes, program('v1', GLOBAL));
      for (let n = 2; n < 2 + unhealthy; n++) cluster.setHealth(`v1@n${n}`, 'unhealthy');
      cluster.holdsStarts = true;
      for (let count = 0; count < crashes; count++) {
        cluster.crash(count === 0 ? 'v1@n1' : 'v1@n1:starting');
        cluster.elapse(4000);
      }
      cluster.elapse(UPDATE.healthyDeadline);
      return !cluster.instances().includes('v1@n2:unhealthy');
    };
    t.equal(await restartsAnother(1, 1, 1), false, 'a first restart is awaited');
    t.equal(await restartsAnother(2, 1, 0), true);
    t.equal(await restartsAnother(2, 2, 1), true);
    t.equal(await restartsAnother(2, 2, 0), false);
  },
);

t.test('a restart waits only for another restart that can succeed', async (t) => {
  const restartsAfter = async (definition: object, disturb: (cluster: StateCluster) => void) => {
    const cluster = await serving([1, 1], definition);
    disturb(cluster);
    cluster.setHealth('v1@n1', 'unhealthy');
    cluster.elapse(UPDATE.healthyDeadline);
    return !cluster.instances().includes('v1@n1:unhealthy');
  };
  const writers = writer('v1', replicas(2));
  const restart = (node: string) => (cluster: StateCluster) => {
    cluster.crash(`v1@${node}`);
    cluster.run(2);
  };

  t.ok(await restartsAfter(writers, restart('n1')), 'the instance does not wait for itself');
  t.ok(
    await restartsAfter(writers, (cluster) => cluster.setHealth('v1@n2', 'starting')),
    'no restart',
  );
  for (const leave of ['drain', 'lose'] as const) {
    const leavesAfterRestart = (cluster: StateCluster) => {
      restart('n2')(cluster);
      cluster[leave]('n2');
      if (leave === 'drain') cluster.crash('v1@n2');
    };
    t.ok(await restartsAfter(writers, leavesAfterRestart), `the node is gone by ${leave}`);
  }

  const waitsForWorker = (cluster: StateCluster) => {
    cluster.leader.disconnected = ['n2'];
    restart('n2')(cluster);
  };
  t.notOk(await restartsAfter(writers, waitsForWorker), 'this restart has room');
  const losesRoom = (cluster: StateCluster) => {
    waitsForWorker(cluster);
    cluster.join('n2', { slots: 0 });
    cluster.join('n3');
  };
  t.ok(await restartsAfter(program('v1', GLOBAL), losesRoom), 'this restart has none');
});

t.test('an instance on a draining node is no replacement for an unhealthy one', async (t) => {
  const cluster = await serving([1, 2], program('v1', replicas(2)));
  cluster.drain('n1');
  cluster.run(1);
  cluster.join('n3', { slots: 1 });
  cluster.setHealth('v1@n2', 'unhealthy');
  cluster.drain('n3');
  cluster.run(2);
  t.equal(cluster.instances(), 'v1:pending v1@n2 v1@n2:unhealthy v1@n3');
});

t.test('a rollout stays failed until its deployment has been taken back', async (t) => {
  const update = { ...UPDATE, maxFailures: 0 };
  const at = (name: string) => ({
    name: 'x',
    services: { web: program(name, { update }), api: program(name === 'v1' ? name : 'slow') },
  });
  const cluster = new StateCluster(6);
  await cluster.apply(at('v1'));
  cluster.run(10);
  await cluster.apply(at('v2'));
  cluster.run(1);
  cluster.setHealth('v2@n1', 'unhealthy', 'x.web');
  cluster.nowMs += SECOND;
  cluster.reconcileServices();
  cluster.runWorkers();
  cluster.reconcileServices();
  cluster.reconcileServices();
  t.equal(cluster.service('x.web').rollout.state, 'failed');
});

t.test('an unhealthy instance stays if nothing could replace it', async (t) => {
  const cluster = await serving([1, 1], writer('v1', replicas(2)));
  cluster.setHealth('v1@n1', 'unhealthy');
  cluster.drain('n1');
  cluster.elapse(UPDATE.healthyDeadline);
  t.equal(cluster.instances(), 'v1@n1:unhealthy v1@n2');

  cluster.setHealth('v1@n2', 'unhealthy');
  cluster.elapse(UPDATE.healthyDeadline);
  t.equal(cluster.instances(), 'v1@n1:unhealthy v1@n2:failed', 'and it does not hold up others');
});

t.test('a replacement that has no room does not keep an unhealthy instance running', async (t) => {
  const cluster = await serving([1], program('v1'));
  cluster.setHealth('v1@n1', 'unhealthy');
  t.equal(cluster.instances(), 'v1:pending v1@n1:unhealthy');
  cluster.run(1);
  t.match(cluster.obstacle(), /^no room for instance/);
  cluster.elapse(UPDATE.healthyDeadline);
  t.equal(cluster.instances(), 'v1@n1');
});

t.test('an instance that is stopped for a failure is replaced while it stops', async (t) => {
  const cluster = new StateCluster(4);
  cluster.holdsStops = true;
  await cluster.define(program('slow', { update: { maxSurge: 3, maxFailures: 5 } }));
  cluster.setHealth('v1@n1:starting', 'unhealthy');
  t.equal(cluster.instances(), 'v1@n1:starting v1@n1:stopping');

  cluster.setHealth('v1@n1:starting', 'unhealthy');
  t.equal(cluster.instances(), 'v1@n1:stopping v1@n1:stopping', 'but not in a crash loop');
});

t.test('an instance on a lost node is kept until its replacement is available', async (t) => {
  const cluster = await serving([4, 4], program('v1'));
  cluster.lose('n1');
  t.equal(cluster.instances(), 'v1@n1:unknown v1@n2');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n2');
  t.same(cluster.stopReasons, ['node n1 was lost']);
});

t.test('if the node returns in time, its instance stays', async (t) => {
  const cluster = await serving([4, 4], program('v1'));
  cluster.lose('n1');
  cluster.join('n1');
  cluster.settle();
  t.equal(cluster.instances(), 'v1@n1');
});

/** The scheduler has its turn before the service controller. */
function returnAndAssign(cluster: StateCluster): string {
  cluster.join('n1');
  cluster.assign();
  cluster.settle();
  return cluster.instances();
}

for (const [situation, fields, expected] of [
  ['without a surge', STOPS_FIRST, 'v1@n1'],
  ['with a surge', {}, 'v1@n1'],
  ['of two replicas', replicas(2), 'v1@n1 v1@n1'],
] as const)
  t.test(`a replacement ${situation} does not start on the node that returns`, async (t) => {
    const cluster = await serving([4], program('v1', fields));
    cluster.holdsStops = true;
    cluster.lose('n1');
    t.match(cluster.instances(), /pending/);
    t.equal(returnAndAssign(cluster), expected);
  });

t.test('an update that stops first still does so on the node that returns', async (t) => {
  const cluster = await serving([4], program('v1', STOPS_FIRST));
  cluster.holdsStops = true;
  cluster.lose('n1');
  await cluster.define(program('v2', STOPS_FIRST));
  t.equal(returnAndAssign(cluster), 'v1@n1:stopping');

  cluster.releaseStops();
  t.equal(cluster.instances(), 'v2@n1');
});

t.test('a plan from the time when the node was lost starts no replacement', async (t) => {
  const cluster = await serving([4], program('v1'));
  const { session } = must(cluster.state.nodes.get(nodeId('n1')), 'the node exists');
  cluster.accept({ type: 'loseNode', nodeId: nodeId('n1'), session, reason: 'silent' });
  const { id, revision } = cluster.service();
  const change = must(planService(cluster.context, cluster.service()), 'it replaces the instance');

  cluster.join('n1');
  t.equal(cluster.propose({ type: 'reconcileService', id, revision, change }).code, 'stale');
});

t.test('a replica that is still missing starts on the node that returns', async (t) => {
  const cluster = await serving([4], program('v1'));
  cluster.lose('n1');
  cluster.scale(2);
  t.equal(returnAndAssign(cluster), 'v1@n1 v1@n1');
});

t.test('an instance that waits for another node is not withdrawn', async (t) => {
  const cluster = await serving([4], program('v1', GLOBAL));
  cluster.lose('n1');
  cluster.join('n2');
  cluster.reconcileServices();

  cluster.join('n1');
  t.match(cluster.instances(), /pending/);
});

t.test('a node that registers again without having been lost withdraws nothing', async (t) => {
  const cluster = await serving([1], program('v1'));
  cluster.scale(2);
  cluster.join('n1');
  t.match(cluster.instances(), /pending/);
});

t.test('at cluster version 9, the return of a node withdraws nothing', async (t) => {
  const cluster = await serving([4], program('v1'));
  cluster.state.version = OLDEST_DATA_VERSION;
  cluster.lose('n1');
  const { revision } = cluster.service();
  cluster.join('n1');
  t.match(cluster.instances(), /pending/);
  t.equal(cluster.service().revision, revision);
});

t.test('of two lost instances, the one that has served is kept', async (t) => {
  for (const next of ['v2', 'slow']) {
    const cluster = await serving([4], program('v1'));
    await cluster.define(program(next));
    cluster.lose('n1');
    t.match(cluster.instances(), /^[^@]*v1@n1:unknown[^@]*$/);
  }
});

t.test('an instance on a draining node does not stand in for a lost one', async (t) => {
  const cluster = await serving([1, 1], program('v1', replicas(2)));
  cluster.lose('n1');
  cluster.join('n3', { slots: 1 });
  cluster.drain('n2');
  cluster.accept({ type: 'scaleService', id: 'web', replicas: 1 });
  cluster.settle();
  t.match(cluster.instances(), /v1@n1:unknown/);
});

t.test('a single writer waits for its lost node, unless it is scaled to zero', async (t) => {
  const cluster = await serving([4, 4], writer('v1'));
  cluster.lose('n1');
  cluster.run(6);
  t.equal(cluster.instances(), 'v1@n1:unknown');
  t.match(cluster.obstacle(), /^its data in \/srv\/db is on node n1, which is lost/);

  cluster.scale(0);
  t.same([cluster.instances(), cluster.stopReasons], ['', ['node n1 was lost']]);
  cluster.scale(1);
  t.equal(cluster.instances(), '', 'it never starts without its data');
});

t.test('an exclusive version gives a lost instance up, unless it could not start', async (t) => {
  for (const [size, expected] of [
    [1, 'v2@n2'],
    [5, 'v1:pending v1@n1:unknown'],
  ] as const) {
    const cluster = await serving([4], program('v1'));
    cluster.lose('n1');
    await cluster.define(program('v2', EXCLUSIVE, slots(size)));
    cluster.join('n2', { slots: size === 1 ? 1 : 0 });
    cluster.run(2);
    t.equal(cluster.instances(), expected);
  }
});

t.test('a drain stops an instance when its replacement is available', async (t) => {
  const cluster = await serving([4, 4], program('v1', STOPS_FIRST));
  cluster.drain('n1');
  t.equal(cluster.instances(), 'v1@n1 v1@n2');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n2');
  t.same(cluster.stopReasons, ['node n1 is draining']);
});

t.test('a drain stops a starting instance at once', async (t) => {
  const cluster = new StateCluster(4, 4);
  await cluster.define(program('slow'));
  cluster.drain('n1');
  t.equal(cluster.instances(), 'v1@n2:starting');
});

t.test('a drain does not stop a starting instance that has its data on the node', async (t) => {
  const cluster = new StateCluster(4, 4);
  await cluster.define(writer('slow'));
  cluster.drain('n1');
  t.equal(cluster.instances(), 'v1@n1:starting');
});

t.test('a drain does not stop an exclusive instance that no version could replace', async (t) => {
  const cluster = await serving([1], program('v1', EXCLUSIVE));
  await cluster.define(program('v2', EXCLUSIVE, slots(2)));
  cluster.drain('n1');
  t.equal(cluster.instances(), 'v1@n1');
});

t.test('a drain moves an old instance that is still starting', async (t) => {
  const cluster = await serving([1, 1], program('v1'));
  await cluster.define(program('v2', slots(2)));
  cluster.setHealth('v1@n1', 'starting');
  cluster.drain('n1');
  t.notMatch(cluster.instances(), /@n1/);
});

t.test('a drain moves an exclusive instance only when another node is ready for it', async (t) => {
  const cluster = await serving([1], program('v1', EXCLUSIVE));
  cluster.drain('n1');
  t.equal(cluster.instances(), 'v1@n1');

  cluster.holdsPreflights = true;
  cluster.join('n2');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n1');

  Object.assign(cluster, { holdsPreflights: false, holdsStops: true });
  cluster.settle();
  t.equal(cluster.instances(), 'v1@n1:stopping');
  cluster.releaseStops();
  t.equal(cluster.instances(), 'v1@n2');
});

t.test('a drain moves the old version if the new version fits nowhere', async (t) => {
  for (const fields of [{}, EXCLUSIVE]) {
    const cluster = await serving([1, 1], program('v1', fields));
    await cluster.define(program('v2', slots(2), fields));
    cluster.drain('n1');
    cluster.run(2);
    t.match(cluster.instances(), /^[^@]*v1@n2[^@]*$/);
  }
});

t.test('a drain does not wait for the gate of a new version', async (t) => {
  const cluster = await serving([4, 4], program('v1'));
  await cluster.define(program('v2', MIGRATES));
  cluster.drain('n1');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n2');
});

t.test('a container stays on a node whose worker is only restarting', async (t) => {
  const restarting = { stopping: true, restarting: true };
  const cluster = await serving([4, 4], { image: 'v1' });
  cluster.join('n1', restarting);
  cluster.run(2);
  t.equal(cluster.instances(), 'v1@n1');

  cluster.drain('n1');
  cluster.run(1);
  t.equal(cluster.instances(), 'v1@n2', 'unless the node is drained');

  const withProgram = await serving([4, 4], program('v1'));
  withProgram.join('n1', restarting);
  withProgram.run(1);
  t.equal(withProgram.instances(), 'v1@n2');
});

t.test('replicas leave a node with other labels, as far as there is room', async (t) => {
  const cluster = await serving([{ zone: 'a' }], program('v1', replicas(3), requires('zone', 'a')));
  cluster.join('n1', { zone: 'b' });
  cluster.join('n2', { zone: 'a', slots: 2 });
  cluster.run(4);
  t.equal(cluster.instances(), 'v1@n1 v1@n2 v1@n2');
  t.equal(cluster.stopReasons[0], 'the labels of node n1 no longer satisfy its constraints');
  t.match(cluster.obstacle(), /stays on node n1 because it has no other place yet/);
});

t.test('an update without progress fails at its deadline', async (t) => {
  const cluster = await serving([1], program('v1'));
  await cluster.define(program('v2'));
  cluster.elapse(UPDATE.progressDeadline - 1);
  t.equal(cluster.service().rollout.state, 'progressing');
  cluster.elapse(1);
  t.match(cluster.service().rollout, {
    state: 'rolledBack',
    failure: { reason: /^no progress for 30s: no room for instance/ },
  });
});

t.test('the deadline starts again after a pause or an outage', async (t) => {
  for (const field of ['pausedAt', 'outageEndedAt'] as const) {
    const cluster = await serving([1], program('v1'));
    await cluster.define(program('v2'));
    cluster.leader[field] = cluster.nowMs + SECOND;
    cluster.elapse(UPDATE.progressDeadline);
    t.equal(cluster.service().rollout.state, 'progressing');
  }
});

t.test('a rollout is not overdue while an instance starts or a preflight runs', async (t) => {
  const starting = await serving([4], program('v1'));
  await starting.define(program('slow'));
  const checking = await serving([4], program('v1'));
  checking.holdsPreflights = true;
  await checking.define(program('v2', STOPS_FIRST));
  const stopping = await serving([4], program('v1'));
  stopping.holdsStops = true;
  await stopping.define(program('v2', STOPS_FIRST));

  for (const cluster of [starting, checking, stopping]) {
    cluster.elapse(UPDATE.progressDeadline);
    t.equal(cluster.service().rollout.state, 'progressing');
  }
});

t.test('the start of an old instance does not delay the deadline', async (t) => {
  const cluster = await serving([1], program('v1'));
  await cluster.define(program('v2', slots(2)));
  cluster.holdsStarts = true;
  cluster.crash('v1@n1');
  cluster.run(1);
  cluster.elapse(UPDATE.progressDeadline);
  t.equal(cluster.service().version, 1);
});

t.test('a rollout waits for the room of a draining instance, but only if that helps', async (t) => {
  for (const [nodes, size, state] of [
    [[3], 1, 'progressing'],
    [[4], 2, 'rollingBack'],
  ] as const) {
    const cluster = await serving(nodes, program('v1', replicas(2)));
    cluster.holdsStops = true;
    await cluster.define(program('v2', slots(size)));
    cluster.run(5);
    t.equal(cluster.instances(), 'v1@n1 v1@n1:stopping v2:pending v2@n1');
    cluster.elapse(UPDATE.progressDeadline);
    t.equal(cluster.service().rollout.state, state);
  }
});

t.test('an update that lacks only the replicas that it adds counts as complete', async (t) => {
  for (const [size, state] of [
    [1, 'complete'],
    [2, 'rolledBack'],
  ] as const) {
    const cluster = await serving([2], program('v1', replicas(2)));
    await cluster.define(
      program('v2', replicas(3), slots(size), { update: { maxSurge: 0, maxUnavailable: 3 } }),
    );
    cluster.run(2);
    cluster.elapse(UPDATE.progressDeadline);
    cluster.run(2);
    t.equal(cluster.service().rollout.state, state);
  }
});

t.test('a first version that lacks replicas fails, and completes when it gets room', async (t) => {
  const cluster = new StateCluster(1);
  await cluster.define(program('v1', replicas(2)));
  cluster.elapse(2 * UPDATE.progressDeadline);
  t.equal(cluster.service().rollout.state, 'failed');

  cluster.join('n2');
  cluster.run(1);
  t.equal(cluster.service().rollout.state, 'complete');
});

t.test('an overdue rollback never fails, and ends once one replica is available', async (t) => {
  const cluster = await serving([1, 1], program('v1', replicas(2)));
  await cluster.define(program('v2', slots(2)));
  cluster.accept({ type: 'removeNode', nodeId: nodeId('n2') });
  cluster.setHealth('v1@n1', 'starting');
  cluster.elapse(UPDATE.progressDeadline);
  cluster.setHealth('v1@n1:starting', 'waiting');
  cluster.elapse(UPDATE.progressDeadline);
  t.equal(cluster.service().rollout.state, 'rollingBack');

  cluster.setHealth('v1@n1:starting', 'healthy');
  cluster.run(1);
  t.equal(cluster.service().rollout.state, 'rolledBack');
});

t.test('a writer that has only waited for its mount is rolled back at the deadline', async (t) => {
  const cluster = await serving([4], writer('v1'));
  await cluster.define(writer('locked', { update: { maxFailures: 0 } }));
  t.match(cluster.obstacle(), /^instance web:\d+ waits: checked$/);
  cluster.elapse(UPDATE.progressDeadline);
  t.equal(cluster.instances(), 'v1@n1');
});

t.test('a first version keeps waiting for its mount after the deadline', async (t) => {
  const cluster = new StateCluster(4);
  await cluster.define(writer('locked'));
  cluster.elapse(UPDATE.progressDeadline);
  t.equal(cluster.service().rollout.state, 'failed');
  t.same(cluster.stopReasons, []);
});

t.test('a version fails at its gate if its dependency is not being repaired', async (t) => {
  for (const [count, state] of [
    [1, 'progressing'],
    [0, 'failed'],
  ] as const) {
    const cluster = new StateCluster(4);
    await cluster.define(program('slow', replicas(count)), 'db');
    await cluster.define(program('v1', { dependsOn: ['db'] }));
    cluster.elapse(UPDATE.progressDeadline);
    t.equal(cluster.service().rollout.state, state);
  }
});

t.test('a version fails together with a dependency of the same file', async (t) => {
  const cluster = new StateCluster(4);
  const db = program('crash', { update: { maxFailures: 0 } });
  await cluster.apply({ services: { db, web: program('v1', { dependsOn: ['db'] }) } });
  cluster.settle();
  t.match(cluster.service().rollout, { state: 'failed', failure: { reason: /its dependency db/ } });
});

t.test('a migration may run for long, but not wait for a node for long', async (t) => {
  const cluster = new StateCluster(4);
  await cluster.define(program('v1', MIGRATES));
  cluster.elapse(2 * UPDATE.progressDeadline);
  t.equal(cluster.service().rollout.state, 'progressing');

  const waiting = new StateCluster(4);
  waiting.leader.disconnected = ['n1'];
  await waiting.define(program('v1', MIGRATES));
  waiting.elapse(UPDATE.progressDeadline);
  t.match(waiting.service().rollout, { state: 'failed', failure: { reason: /which is pending/ } });
});

t.test('a version that can pass its gate at the deadline does not fail', async (t) => {
  const cluster = new StateCluster();
  await cluster.define(program('v1', MIGRATES));
  cluster.nowMs += UPDATE.progressDeadline;
  cluster.join('n1');
  cluster.settle();
  t.equal(cluster.service().rollout.state, 'progressing');
});

t.test('the progress of one member of an update group counts for the others', async (t) => {
  const member = (name: string) =>
    program(name, { updateGroup: 'etcd', update: { ...UPDATE, maxSurge: 0 } });
  const cluster = new StateCluster(4);
  await cluster.apply({ name: 'x', services: { a: member('v1'), b: member('v1') } });
  cluster.run(1);
  await cluster.apply({ name: 'x', services: { a: member('slow'), b: member('v2') } });
  cluster.elapse(UPDATE.progressDeadline);
  t.equal(cluster.service('x.b').rollout.state, 'progressing');

  cluster.setHealth('v2@n1:starting', 'healthy', 'x.a');
  cluster.run(1);
  cluster.run(1);
  t.equal(cluster.instances('x.b'), 'v2@n1');
});

t.test('a member of an update group fails if another member stays unavailable', async (t) => {
  const member = (name: string) =>
    program(name, { updateGroup: 'etcd', update: { ...UPDATE, maxSurge: 0 } });
  const cluster = new StateCluster(4);
  await cluster.apply({ name: 'x', services: { a: member('v1'), b: member('v1') } });
  cluster.run(1);
  cluster.setHealth('v1@n1', 'starting', 'x.a');
  await cluster.apply({ name: 'x', services: { b: member('v2') } });
  cluster.run(1);
  t.match(cluster.obstacle('x.b'), /^version 2 waits for service x.a of its updateGroup/);
  t.equal(cluster.obstacle('x.a'), null);

  // A change of its settings counts as progress of the other member.
  await cluster.apply({
    name: 'x',
    services: { a: { ...member('v1'), spreadBy: 'zone' }, b: member('v2') },
  });
  cluster.elapse(UPDATE.progressDeadline - 1);
  t.equal(cluster.service('x.b').version, 2);
  cluster.elapse(1);
  t.equal(cluster.service('x.b').version, 1);
});

t.test('a restart delays the deadline only within maxFailures', async (t) => {
  const cluster = new StateCluster(4);
  await cluster.define(program('slow'));
  cluster.crash('v1@n1:starting');
  cluster.run(1);
  cluster.elapse(UPDATE.progressDeadline);
  t.equal(cluster.service().rollout.state, 'progressing');

  await cluster.define(program('slow', { update: { maxFailures: 0 } }));
  cluster.elapse(UPDATE.progressDeadline);
  t.match(cluster.service().rollout.failure, { reason: /its instances do not stay healthy$/ });
});

t.test('services that wait for each other fail at their deadline', async (t) => {
  const { settings, template } = getVersion((await serving([1], program('v1'))).service());
  const cluster = new StateCluster(4);
  for (const [id, other] of [
    ['a', 'b'],
    ['b', 'a'],
  ] as const) {
    const inCycle = { ...settings, id, dependsOn: [other] };
    cluster.accept({ type: 'upsertService', settings: inCycle, template, tokenId: '' });
  }
  cluster.elapse(UPDATE.progressDeadline);
  t.equal(cluster.service('a').rollout.state, 'failed');
});

t.test('a migration whose node is lost gets the whole deadline to find another', async (t) => {
  const cluster = new StateCluster(4);
  await cluster.define(program('v1', MIGRATES));
  const { id, status } = must(findBeforeRollout(cluster.state, cluster.service()), 'it runs');
  cluster.lose('n1');
  cluster.elapse(2 * UPDATE.progressDeadline);
  cluster.accept({ type: 'expireLease', taskId: id, epoch: status.epoch });

  cluster.elapse(UPDATE.progressDeadline - 1);
  t.equal(cluster.service().rollout.state, 'progressing');
  cluster.elapse(1);
  t.equal(cluster.service().rollout.state, 'failed');
});
