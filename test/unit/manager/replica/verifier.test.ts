/**
 * Managers compare digests of their states. A manager that differs from the majority takes itself
 * out of service. Uses virtual time.
 *
 * `differingKinds` names records by the prefix of their keys: `t` for unfinished tasks, and `f` for
 * finished ones.
 */
import { serverId } from '../../../../raft/ids.ts';
import { verifyState } from '../../../../src/client/managers/verify-state.ts';
import { judgeDigests } from '../../../../src/manager/replica/compare-digests.ts';
import { Readiness } from '../../../../src/manager/replica/readiness.ts';
import { type JsonRoute, routes } from '../../../../src/protocol/routes.ts';
import type { Verification } from '../../../../src/protocol/schemas/managers.ts';
import type { Storage } from '../../../../storage/storage.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../../support/manager/virtual-cluster.ts';
import { containing } from '../../../support/pattern.ts';

/** Plants a nondeterministic rule: `apply` adds a value of this machine to a time of each task. */
function plantRule({ replica }: VirtualManager, localMs: number): void {
  const { recorder } = replica.state;
  const recordTask = recorder.recordTask.bind(recorder);
  recorder.recordTask = (task, before) => {
    Object.assign(task, { submitted: { ...task.submitted, at: task.submitted.at + localMs } });
    recordTask(task, before);
  };
}

/** The SDK's `verify`, which asks whoever leads. */
function verify(sim: VirtualCluster, wait = '20s'): Promise<Verification> {
  const { clock } = sim.scheduler.newProcess('client', {
    clockRate: 1,
    clockStartMs: 0,
    wallStartMs: 0,
  });
  const ask = async (
    name: 'startVerification' | 'getVerification',
    id = 0,
  ): Promise<Verification> => {
    while (sim.leading === null) await sim.scheduler.sleep(10);
    return sim.call(sim.leader, name, { params: { id: String(id) } }).catch((error) => {
      if (error.code === 'noLeader') return ask(name, id);
      throw error;
    });
  };

  const calls = {
    start: () => ask('startVerification'),
    get: (id: number) => ask('getVerification', id),
  };
  return sim.wait(verifyState(calls, clock, { wait }));
}

const getStatus = ({ managers }: Verification, { id }: VirtualManager) => managers[id - 1]?.status;
const getDiverged = (sim: VirtualCluster): number[] =>
  sim.managers.filter(({ replica }) => replica.verifier.divergence !== null).map(({ id }) => id);

/** Calls every route that depends on the state, and returns those that the manager serves. */
async function listServedRoutes(sim: VirtualCluster, manager: VirtualManager): Promise<string[]> {
  const served: string[] = [];
  for (const [name, { where }] of Object.entries(routes)) {
    // Local routes stay available, except for the backup, which would hand out the state.
    if (where === 'local' && name !== 'getBackup') continue;
    for (const query of [{}, { consistency: 'stale', session: 1 }]) {
      const call = async () => sim.call(manager, name as JsonRoute, { params: { id: 'a' }, query });
      if (!['noLeader', 'shuttingDown'].includes(await sim.codeOf(call()))) served.push(name);
    }
  }
  return served;
}

async function dump(storage: Storage): Promise<unknown> {
  const snapshot = await storage.openSnapshot();
  const chunks: string[] = [];
  // The first chunk has the number of the last write, so any write changes the dump.
  for await (const chunk of snapshot.chunks()) chunks.push(Buffer.from(chunk).toString('base64'));
  await snapshot.close();
  return chunks;
}

t.test(
  'a digest is agreed if a majority of the voters has it, and at least two of them',
  async (t) => {
    /** Each letter is the digest of one manager. The first `voters` managers vote. */
    const judge = (hashes: string, voters: number): string | null =>
      judgeDigests(
        new Map([...hashes].map((hash, n) => [serverId(n + 1), { revision: 1, hash, kinds: {} }])),
        Array.from({ length: voters }, (_, n) => serverId(n + 1)),
      ).agreed?.hash ?? null;

    t.same(
      [judge('aab', 3), judge('baa', 3), judge('aa', 3), judge('abaca', 5)],
      ['a', 'a', 'a', 'a'],
    );
    t.same(
      [judge('ab', 3), judge('abc', 3), judge('aab', 5), judge('aabb', 4)],
      [null, null, null, null],
    );
    t.same(
      [judge('ab', 1), judge('abb', 1), judge('abb', 2)],
      [null, null, null],
      'learners decide nothing',
    );
  },
);

t.test('managers agree while writes go on, and a slow disk holds up none of them', async (t) => {
  let slowId = 0;
  const sim = await VirtualCluster.open({
    managers: 3,
    writeMs: (id) => (id === slowId ? 400 : 1),
  });
  const { leader } = sim;
  slowId = leader.id;
  await sim.wait(sim.submit(leader, { id: 'first' }));

  const startedAt = sim.scheduler.nowMs;
  const revisions: number[] = [];
  for (let n = 0; n < 3; n++) {
    revisions.push((await sim.wait(sim.call(leader, 'startVerification', {}))).revision);
    await sim.wait(sim.submit(leader, { id: `t${n}` }));
  }
  t.ok(sim.scheduler.nowMs - startedAt < 200, "no commit has waited for the leader's disk");

  await sim.elapse(3000);
  const results = revisions.map((revision) => leader.replica.verifier.describe(revision));
  t.same(
    results.map((result) => result?.outcome),
    ['consistent', 'consistent', 'consistent'],
  );
  t.equal(new Set(results.map((result) => result?.managers[0]?.digest)).size, 3);

  t.equal(
    await sim.codeOf(sim.call(leader, 'getVerification', { params: { id: '1' } })),
    'verificationNotFound',
  );
});

for (const role of ['leader', 'follower'])
  t.test(
    `a ${role} with a nondeterministic rule leaves service, also after a restart`,
    async (t) => {
      const sim = await VirtualCluster.open({ managers: 3 });
      const faulty = role === 'leader' ? sim.leader : (sim.followers[0] as VirtualManager);
      await sim.wait(sim.submit(sim.leader, { id: 'waiting' }));
      t.equal((await verify(sim)).outcome, 'consistent');

      // The states diverge while a long poll is open at the faulty manager.
      plantRule(faulty, 1);
      await sim.wait(sim.submit(sim.leader, { id: 'a' }));
      await sim.wait(sim.call(sim.leader, 'cancelTask', { params: { id: 'a' }, body: {} }));
      const poll = sim.call(faulty, 'getTask', {
        params: { id: 'waiting' },
        query: { wait: '50s' },
      });
      poll.catch(() => undefined);

      const result = await verify(sim);
      t.match(result, { outcome: 'mismatch', done: true, differingKinds: ['f'] });
      t.equal(getStatus(result, faulty), 'diverged');

      // The poll must end now, long before its 50 s are over.
      await sim.elapse(200);
      await sim.wait(
        poll.catch(() => undefined),
        1000,
      );
      const stored = await sim.wait(dump(faulty.replica.storagePort));

      for (const when of ['at once', 'after a restart']) {
        await sim.until(() => sim.leading !== null && sim.leading !== faulty, 'another one leads');
        await sim.wait(sim.submit(sim.leader));
        await sim.elapse(3000);
        t.same(getDiverged(sim), [faulty.id], when);

        t.same(await listServedRoutes(sim, faulty), [], 'it serves nothing from its state');

        // Its readiness, its role and an alert all show the divergence.
        t.match(
          await sim.wait(new Readiness(faulty.replica, faulty.process.clock).check()),
          /differed/,
        );
        t.match(await sim.wait(sim.call(faulty, 'getCluster', {})), {
          role: 'diverged',
          leader: null,
        });
        const { alerts } = await sim.wait(sim.call(sim.leader, 'getAlerts', {}));
        t.match(alerts[0], {
          code: 'stateDiverged',
          subject: `m${faulty.id}`,
          text: containing(`manager m${faulty.id} differs`),
        });
        t.same(await sim.wait(sim.call(faulty, 'getAlerts', {})), { alerts: alerts.slice(0, 1) });

        // It cannot become the leader, and the quorum now needs both other managers.
        t.notOk(await sim.wait(sim.leader.replica.transferTo(faulty.config.serverId)));
        const other = sim.followers.find((follower) => follower !== faulty) as VirtualManager;
        const okToStop = await sim.wait(
          sim.call(sim.leader, 'okToStopManager', { params: { id: `m${other.id}` } }),
        );
        t.match(okToStop, { ok: false });

        const later = await verify(sim);
        t.same(
          [later.outcome, getStatus(later, faulty), getStatus(later, other)],
          ['mismatch', 'diverged', 'agrees'],
        );
        t.same(
          await sim.wait(dump(faulty.replica.storagePort)),
          stored,
          'its database is unchanged',
        );

        sim.crash(faulty);
        await sim.wait(sim.boot(faulty));
      }

      await sim.wait(faulty.replica.stop());
      t.equal(faulty.fatal, null);
    },
  );

t.test('the managers compare by themselves, and a failover does not postpone that', async (t) => {
  const sim = await VirtualCluster.open({ managers: 5, timing: { verifyIntervalMs: 10_000 } });
  const first = sim.leader;
  const faulty = sim.followers[0] as VirtualManager;
  plantRule(faulty, 1);
  await sim.wait(sim.submit(first));

  // The comparison is due 3 s after the crash. A new interval of 10 s would miss the wait below.
  await sim.elapse(7000);
  sim.crash(first);
  t.same(getDiverged(sim), []);

  await sim.until(() => getDiverged(sim).length > 0, 'it is found', 4000);
  t.same(getDiverged(sim), [faulty.id]);
});

t.test('without a majority there is an alert, and all keep serving', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  t.equal((await verify(sim)).outcome, 'consistent');

  for (const manager of sim.managers) plantRule(manager, manager.id);
  await sim.wait(sim.submit(sim.leader, { id: 'a' }));
  const result = await verify(sim);
  await sim.elapse(1500);

  t.match(result, { outcome: 'mismatch', differingKinds: ['t'] });
  t.same(getDiverged(sim), []);
  for (const manager of sim.managers) {
    t.equal(getStatus(result, manager), 'disputed');
    t.ok(manager.replica.verifier.hasMismatch);
    t.equal(await sim.codeOf(sim.call(manager, 'getTask', { params: { id: 'a' } })), 'ok');
  }
});

t.test('a follower that lags is judged when it reaches the revision', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const late = sim.followers[0] as VirtualManager;
  plantRule(late, 1);
  for (const { id } of sim.managers) sim.network.cutBoth(`m${id}`, `m${late.id}`);
  await sim.wait(sim.submit(sim.leader));

  const result = await verify(sim);
  t.same([result.outcome, getStatus(result, late)], ['incomplete', 'unreachable']);

  await sim.wait(sim.submit(sim.leader));
  sim.network.heal();
  await sim.until(() => late.replica.verifier.divergence !== null, 'it finds out');
  t.equal(late.replica.verifier.divergence?.revision, result.revision);
});

t.test(
  'a follower that gets a snapshot skips the revision, and takes part in the next',
  async (t) => {
    const sim = await VirtualCluster.open({
      managers: 3,
      limits: { logRetentionBytes: 1000 },
      timing: { flushIntervalMs: 10 },
    });
    const late = sim.followers[0] as VirtualManager;
    sim.crash(late);
    const { revision } = await verify(sim);
    for (let n = 0; n < 100; n++) await sim.wait(sim.submit(sim.leader));
    await sim.elapse(1000);

    await sim.wait(sim.boot(late));
    await sim.until(() => late.replica.stats.snapshots.installed > 0, 'it has a snapshot');
    await sim.elapse(1500);

    const result = sim.leader.replica.verifier.describe(revision) as Verification;
    t.same([result.outcome, getStatus(result, late)], ['incomplete', 'skipped']);
    t.equal((await verify(sim)).outcome, 'consistent');
  },
);

t.test('verify waits for the first report of a manager that has just restarted', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const restarted = sim.followers[0] as VirtualManager;
  sim.crash(restarted);
  await sim.elapse(10_000);

  // The manager is running again, but needs a second to connect to the leader.
  sim.network.cutBoth(`m${sim.leader.id}`, `m${restarted.id}`);
  await sim.wait(sim.boot(restarted));
  void sim.scheduler.sleep(1000).then(() => sim.network.heal());
  t.equal((await verify(sim)).outcome, 'consistent');
});

t.test('each of two overlapping verifications waits 3 s for a silent manager', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const silent = sim.followers[0] as VirtualManager;
  sim.crash(silent);
  await sim.elapse(10_000);

  const start = () => sim.wait(sim.call(sim.leader, 'startVerification', {}));
  const readStatus = async ({ revision }: Verification) => {
    const params = { id: String(revision) };
    return getStatus(await sim.wait(sim.call(sim.leader, 'getVerification', { params })), silent);
  };

  const first = await start();
  await sim.elapse(2000);
  const second = await start();
  t.same([await readStatus(first), await readStatus(second)], ['pending', 'pending']);

  await sim.elapse(2000);
  t.same([await readStatus(first), await readStatus(second)], ['unreachable', 'pending']);
});

t.test('a single manager does not claim to be verified', async (t) => {
  const sim = await VirtualCluster.open();
  t.match(await verify(sim), { outcome: 'notCompared', managers: [{ status: 'unconfirmed' }] });
  t.equal(sim.leader.replica.verifier.confirmedAt, 0);
});
