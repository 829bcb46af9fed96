/** A promotion is either refused or completed. Uses virtual time. */
import t from '../../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../../support/manager/virtual-cluster.ts';

/**
 * Starts three voters and a demoted learner. The leader would never choose four voters by itself,
 * so only the operator's request can make this learner vote.
 */
async function open() {
  const writeMs = new Map<number, number>();
  const sim = await VirtualCluster.open({
    managers: 4,
    noticesCuts: true,
    writeMs: (id) => writeMs.get(id) ?? 1,
    // Small appends, one at a time, make a learner with a slow disk fall behind.
    raft: { maxAppendBytes: 200, maxInflightCount: 1 },
  });
  const learner = sim.followers[0] as VirtualManager;
  const ask = (route: 'promoteManager' | 'demoteManager') =>
    sim.codeOf(sim.call(sim.leader, route, { params: { id: learner.config.name } }));
  await ask('demoteManager');
  await sim.elapse(5000);

  return {
    sim,
    learner,
    ask,
    /** The learner will need about 40 s to catch up. */
    async fallBehind(): Promise<void> {
      writeMs.set(learner.id, 200);
      for (let count = 0; count < 200; count++) await sim.wait(sim.submit(sim.leader));
    },
    async readRoleAfter(ms: number) {
      await sim.elapse(ms);
      const { managers } = await sim.wait(sim.call(sim.leader, 'listManagers', {}));
      return managers.find(({ name }) => name === learner.config.name)?.role;
    },
  };
}

t.test('the promotion of a learner that is down is refused, and has no effect', async (t) => {
  const { sim, learner, ask, readRoleAfter } = await open();
  sim.crash(learner);
  t.equal(await ask('promoteManager'), 'quorumAtRisk');

  await sim.wait(sim.boot(learner));
  t.equal(await readRoleAfter(10_000), 'learner');
});

t.test('a learner that is far behind votes when it has caught up', async (t) => {
  const { ask, fallBehind, readRoleAfter } = await open();
  await fallBehind();

  t.equal(await ask('promoteManager'), 'ok');
  t.same([await readRoleAfter(3000), await readRoleAfter(60_000)], ['learner', 'follower']);
});

t.test('a promotion survives a failover', async (t) => {
  const { sim, ask, fallBehind, readRoleAfter } = await open();
  await fallBehind();
  await ask('promoteManager');

  sim.crash(sim.leader);
  t.equal(await readRoleAfter(60_000), 'follower');
});

t.test('a promoted learner that dies blocks no restart, and votes after its return', async (t) => {
  const { sim, learner, ask, fallBehind, readRoleAfter } = await open();
  await fallBehind();
  await ask('promoteManager');

  sim.crash(learner);
  t.equal(await readRoleAfter(5000), 'learner');
  const params = { id: sim.leader.config.name };
  t.match(await sim.wait(sim.call(sim.leader, 'okToStopManager', { params })), { ok: true });

  await sim.wait(sim.boot(learner));
  t.equal(await readRoleAfter(60_000), 'follower');
});

t.test('a demotion withdraws an unfinished promotion', async (t) => {
  const { ask, fallBehind, readRoleAfter } = await open();
  await fallBehind();

  t.same([await ask('promoteManager'), await ask('demoteManager')], ['ok', 'ok']);
  t.equal(await readRoleAfter(60_000), 'learner');
});
