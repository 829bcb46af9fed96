/**
 * ok-to-stop, /readyz and the end of a repair, in clusters where nothing else happens. Uses virtual
 * time.
 *
 * A manager that finds its disk damaged or rolled back is under *repair*, and does not vote.
 */

import { Readiness } from '../../../../src/manager/replica/readiness.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../../support/manager/virtual-cluster.ts';
import { containing } from '../../../support/pattern.ts';

/** Starts three managers. A test slows down a disk by setting `writeMs` for the manager's id. */
async function open() {
  const writeMs = new Map<number, number>();
  const sim = await VirtualCluster.open({
    managers: 3,
    writeMs: (id) => writeMs.get(id) ?? 1,
    // Small appends, one at a time, make a follower with a slow disk fall behind.
    raft: { maxAppendBytes: 200, maxInflightCount: 1 },
  });
  await sim.elapse(5000);
  const [healthy, faulty] = sim.followers as [VirtualManager, VirtualManager];

  return {
    sim,
    writeMs,
    healthy,
    faulty,
    mayStop: ({ config }: VirtualManager) =>
      sim.wait(sim.call(sim.leader, 'okToStopManager', { params: { id: config.name } })),
    /** Why /readyz fails on this manager, or null if it is ready. */
    problemOf: ({ replica, process }: VirtualManager) =>
      sim.wait(new Readiness(replica, process.clock).check()),
  };
}

/**
 * Restores a copy of the disk that was taken while the manager ran, and before it acknowledged the
 * task `later`.
 */
async function restoreSnapshot(sim: VirtualCluster, manager: VirtualManager): Promise<void> {
  const copy = manager.disk.copy();
  await sim.wait(sim.submit(sim.leader, { id: 'later' }));
  await sim.elapse(1000);
  sim.crash(manager);
  manager.disk.restore(copy);
  await sim.wait(sim.boot(manager));
  await sim.until(() => manager.replica.repair !== null, 'the repair begins');
}

t.test('in a healthy cluster every manager is ready and may stop', async (t) => {
  const { sim, mayStop, problemOf } = await open();
  for (const manager of sim.managers)
    t.same([await problemOf(manager), (await mayStop(manager)).ok], [null, true]);
});

t.test('a change of membership returns the manager as it is afterwards', async (t) => {
  const { sim, healthy } = await open();
  const params = { id: healthy.config.name };

  const roles = [];
  for (const route of ['demoteManager', 'promoteManager', 'removeManager'] as const) {
    roles.push((await sim.wait(sim.call(sim.leader, route, { params }))).role);
    await sim.elapse(5000);
  }

  t.strictSame(roles, ['learner', 'follower', 'follower'], 'and a removed one as it was');
});

t.test('the list shows a new follower only when its promotion is complete', async (t) => {
  const { sim, writeMs, healthy } = await open();
  const { leader } = sim;
  const params = { id: healthy.config.name };
  await sim.wait(sim.call(leader, 'demoteManager', { params }));
  await sim.elapse(5000);

  // Slow disks make each phase of the change last.
  for (const { id } of sim.managers) writeMs.set(id, 200);
  const promoted = sim.call(leader, 'promoteManager', { params });
  const phases = new Set<string>();
  for (let elapsedMs = 0; elapsedMs < 5000; elapsedMs += 20) {
    const { configuration, configurationIndex, commit } = leader.replica.status();
    const listed = sim.call(leader, 'listManagers', {});
    await sim.elapse(20);
    if (!configuration.voters.includes(healthy.config.serverId)) continue;

    const isComplete = configuration.outgoing === null && configurationIndex <= commit;
    const phase = configuration.outgoing === null ? 'last entry' : 'joint';
    const { managers } = await sim.wait(listed);
    const role = managers.find(({ name }) => name === params.id)?.role;
    phases.add(`${isComplete ? 'complete' : phase}: ${role}`);
  }

  t.same([...phases], ['joint: learner', 'last entry: learner', 'complete: follower']);
  await sim.wait(promoted);
});

t.test('a leader that demotes itself returns itself as a learner', async (t) => {
  const { sim, writeMs } = await open();
  const { leader } = sim;

  // With slow disks it still leads when the first phase of the change is committed.
  for (const { id } of sim.managers) writeMs.set(id, 200);
  const demoted = sim.call(leader, 'demoteManager', { params: { id: leader.config.name } });
  t.equal((await sim.wait(demoted)).role, 'learner');
});

t.test(
  'a follower whose sync hangs is not ready, and no other manager may stop or leave',
  async (t) => {
    const { sim, writeMs, healthy, faulty, mayStop, problemOf } = await open();

    writeMs.set(faulty.id, 30_000);
    t.match(await problemOf(faulty), /disk has not synced/);
    t.equal(await problemOf(healthy), null);

    for (const manager of [healthy, sim.leader])
      t.match(await mayStop(manager), {
        ok: false,
        code: 'quorumAtRisk',
        reason: containing(`; ${faulty.config.name} `),
      });
    for (const route of ['removeManager', 'demoteManager'] as const)
      t.equal(
        await sim.codeOf(sim.call(sim.leader, route, { params: { id: healthy.config.name } })),
        'quorumAtRisk',
      );
    t.match(await mayStop(faulty), { ok: true });

    writeMs.clear();
    await sim.elapse(30_000);
    t.same([await problemOf(faulty), (await mayStop(healthy)).ok], [null, true]);
  },
);

t.test(
  'a follower that needs long for a few entries is not ready, and no other manager may stop',
  async (t) => {
    const { sim, writeMs, healthy, faulty, mayStop, problemOf } = await open();
    writeMs.set(faulty.id, 200);
    for (let count = 0; count < 200; count++) await sim.wait(sim.submit(sim.leader));

    t.match(await problemOf(faulty), /catching up/);
    t.match(await mayStop(healthy), { ok: false });
  },
);

t.test(
  'a follower restored from a snapshot of its current run votes again in the same term',
  async (t) => {
    const { sim, faulty } = await open();
    const { term } = sim.leader.replica.status();

    await restoreSnapshot(sim, faulty);
    await sim.until(() => faulty.replica.repair === null, 'the repair ends', 1000);
    t.equal(faulty.replica.status().term, term);

    sim.crash(sim.leader);
    await sim.until(() => sim.leading !== null, 'a new leader');
    t.match(await sim.wait(sim.call(sim.leader, 'getTask', { params: { id: 'later' } })), {
      state: 'pending',
    });
  },
);

t.test('a follower under repair does not count, even without lag', async (t) => {
  const { sim, healthy, faulty, mayStop, problemOf } = await open();

  // Drop the leader's responses to the repair, so that the repair never ends.
  const link = sim.network.links.get(sim.leader.config.name);
  if (link === undefined) throw new Error('the leader has no link');
  const send = link.send.bind(link);
  link.send = (message) => {
    if (message.type !== 'repairResponse') send(message);
  };

  await restoreSnapshot(sim, faulty);

  t.match(await mayStop(healthy), { ok: false });
  t.equal(faulty.replica.status().commit, sim.leader.replica.status().commit);
  t.match(await problemOf(faulty), /damaged/);
  t.match(
    (await sim.wait(sim.call(faulty, 'getAlerts', {}))).alerts.map(({ text }) => text).join(),
    containing(`Manager ${faulty.config.name} does not vote`),
  );
});

t.test('the warning about a silent manager gives its name', async (t) => {
  const { sim, faulty } = await open();

  sim.crash(faulty);
  await sim.elapse(3000);

  t.match(
    (await sim.wait(sim.call(sim.leader, 'getAlerts', {}))).alerts.map(({ text }) => text).join(),
    containing(`Manager ${faulty.config.name} is unreachable`),
  );
});

t.test('a manager has the same role in every list', async (t) => {
  const { sim, healthy } = await open();
  const { name } = healthy.config;
  for (const [route, role] of [
    ['demoteManager', 'learner'],
    ['promoteManager', 'follower'],
  ] as const) {
    await sim.wait(sim.call(sim.leader, route, { params: { id: name } }));
    await sim.elapse(5000);

    const membership = await sim.wait(sim.call(sim.leader, 'listManagers', {}));
    const cluster = await sim.wait(sim.call(sim.leader, 'getCluster', {}));
    for (const { managers } of [membership, cluster])
      t.equal(managers.find((manager) => manager.name === name)?.role, role);
    const own = sim.call(healthy, 'getCluster', { query: { consistency: 'stale' } });
    t.equal((await sim.wait(own)).role, role, 'its own view');
  }
});
