/** When a follower applies committed entries, in virtual time. */
import { createHash } from 'node:crypto';
import type { Entry } from '../../../../raft/entry.ts';
import { ApplyDelay } from '../../../../src/manager/replica/apply-delay.ts';
import { taskId } from '../../../../src/model/ids.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../../support/manager/virtual-cluster.ts';

const TICK_MS = 50;
const HOUR_MS = 3_600_000;

/** The number of entries that a manager knows to be committed, and has not applied. */
const countUnapplied = ({ replica }: VirtualManager): number =>
  replica.status().commit - replica.stats.appliedIndex;

async function openCluster() {
  const sim = await VirtualCluster.open({ managers: 3 });
  await sim.wait(sim.submit(sim.leader, { id: 'first' }));
  await sim.elapse(1000);
  const follower = sim.followers[0] as VirtualManager;

  /** Submits one task after another, and returns the most entries that were left unapplied. */
  async function submitInTurn(count: number, input = ''): Promise<number> {
    let most = 0;
    for (let index = 0; index < count; index += 1) {
      await sim.wait(sim.submit(sim.leader, { run: { type: 'handler', name: 'work', input } }));
      most = Math.max(most, countUnapplied(follower));
    }
    return most;
  }

  /** Afterwards the follower has just ticked, and has collected a few entries since. */
  async function collectEntries(): Promise<void> {
    while (countUnapplied(follower) === 0) await submitInTurn(1);
    await sim.until(() => countUnapplied(follower) === 0, 'the follower has ticked');
    await submitInTurn(4);
    if (countUnapplied(follower) < 3) throw new Error('the follower has not collected the entries');
  }

  return { sim, follower, submitInTurn, collectEntries };
}

t.test('a follower applies small entries together, at its next tick', async (t) => {
  const { sim, follower, collectEntries } = await openCluster();
  await collectEntries();
  const { commit } = follower.replica.status();
  t.equal(countUnapplied(sim.leader), 0, 'the leader delays nothing');

  const collectedAt = sim.scheduler.nowMs;
  await sim.until(() => follower.replica.stats.appliedIndex >= commit, 'the entries are applied');
  t.ok(sim.scheduler.nowMs - collectedAt <= TICK_MS, 'although the follower had been idle');
});

t.test('a follower collects no more than 32 KiB', async (t) => {
  const { submitInTurn } = await openCluster();
  // The input cannot be compressed, and only one such entry fits into the limit.
  const input = createHash('shake256', { outputLength: 17_000 }).digest('base64');
  t.equal(await submitInTurn(30, input), 1);

  t.ok((await submitInTurn(10)) > 3, 'the bytes that were applied no longer count');
});

t.test('a linearizable read on a follower does not wait for the tick', async (t) => {
  const { sim, follower, collectEntries } = await openCluster();
  await collectEntries();

  const askedAt = sim.scheduler.nowMs;
  await sim.wait(follower.replica.read());
  t.ok(sim.scheduler.nowMs - askedAt < TICK_MS / 5);
  t.equal(follower.replica.state.revision, sim.leader.replica.state.revision);
});

for (const kind of ['finished', 'attempts', 'progress', 'streams', 'events'] as const) {
  t.test(`a follower delays nothing while a caller waits: ${kind}`, async (t) => {
    const { follower, submitInTurn } = await openCluster();
    const { waiters } = follower.replica;
    const { signal } = new AbortController();

    for (let round = 0; round < 10; round += 1) {
      if (kind === 'events') void waiters.events.wait(HOUR_MS, signal);
      else void waiters[kind].wait(taskId('first'), HOUR_MS, signal);
      t.equal(await submitInTurn(1), 0);
    }
  });
}

t.test('a follower that stops writes the collected entries to its state', async (t) => {
  const { sim, follower, collectEntries } = await openCluster();
  await collectEntries();
  await sim.wait(follower.replica.flush());
  const { commit } = follower.replica.status();

  await sim.wait(follower.replica.stop());
  sim.crash(follower);
  await sim.wait(sim.boot(follower));
  t.ok(follower.replica.storagePort.recovered.applied.index >= commit);
});

t.test('a change of the membership is due at once, with the entries before it', async (t) => {
  const delay = new ApplyDelay(() => false);
  const commit = (kind: Entry['kind']): void =>
    delay.onCommitted({ kind, data: new Uint8Array(100) } as Entry);

  commit('command');
  t.equal(delay.isDelaying, true);
  commit('configuration');
  commit('command');
  t.equal(delay.isDelaying, false);
  delay.onAllApplied();
  t.equal(delay.isDelaying, true);
});
