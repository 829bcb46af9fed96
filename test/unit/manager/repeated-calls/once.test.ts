/** A retry or an `apply` whose response is lost takes effect once, whatever happens meanwhile. */
import {
  CALL_MEMORY_MS,
  Calls,
  MAX_CALL_WEIGHT,
} from '../../../../src/cluster/state/repeated-calls.ts';
import { revision } from '../../../../src/model/ids.ts';
import type { ClusterTime } from '../../../../src/model/time.ts';
import t from '../../../support/exact-tap.ts';
import { callerOf } from '../../../support/services/service-cluster.ts';
import { LossyCluster } from './lossy-cluster.ts';

/** The fake workers fail this program at once. */
const CRASH = { type: 'exec', argv: ['crash'] } as const;
const LEADERS = { 'the same leader': false, 'a new leader': true };

async function open(failedIds: readonly string[] = []): Promise<LossyCluster> {
  const cluster = await LossyCluster.create();
  await cluster.join('w1', 'a');
  for (const id of failedIds)
    await cluster.call('submitTask', { body: { id, run: CRASH, maxAttempts: 1 } });
  await cluster.elapse(500);
  return cluster;
}

/** The task `a` has failed, and only a rerun can run it again. */
async function openWithOverdueTask(): Promise<LossyCluster> {
  const cluster = await open();
  const deadline = Math.ceil(cluster.sim.leader.replica.clusterMs()) + 2000;
  await cluster.call('submitTask', { body: { id: 'a', run: CRASH, maxAttempts: 1, deadline } });
  await cluster.elapse(3000);
  return cluster;
}

async function countRuns(cluster: LossyCluster, id: string): Promise<number> {
  await cluster.elapse(1000);
  return (await cluster.call('getTask', { params: { id } })).attempts.length;
}

const stampOf = (id: string, tryNumber: number) => ({
  stamp: { term: null, call: { id, tryNumber } },
});

for (const [leader, failsOver] of Object.entries(LEADERS)) {
  t.test(`a task that fails again at once gets one more run, with ${leader}`, async (t) => {
    const cluster = await open(['a']);
    const repeat = await cluster.loseResponse('retryTask', () => cluster.client.retry('a'));
    t.equal(await countRuns(cluster, 'a'), 2);
    if (failsOver) await cluster.failOver();

    t.match(await repeat(), { state: 'failed' });
    t.equal(await countRuns(cluster, 'a'), 2);

    await cluster.sim.wait(cluster.client.retry('a'));
    t.equal(await countRuns(cluster, 'a'), 3, 'the next call is a new retry');
  });

  t.test(`a rerun makes one copy, even if the copy fails at once, with ${leader}`, async (t) => {
    const cluster = await openWithOverdueTask();
    const repeat = await cluster.loseResponse('rerunTask', () => cluster.client.rerun('a'));
    await cluster.elapse(1000);
    if (failsOver) await cluster.failOver();

    t.match(await repeat(), { existing: true });
    t.equal(cluster.state.counts.failed + cluster.state.tasks.size, 2);
  });

  t.test(`a bulk retry gives each task one more run, with ${leader}`, async (t) => {
    const cluster = await open(['a', 'b']);
    const send = () => cluster.client.retryTasks({ state: 'failed' });
    const isChanged = () => cluster.state.queuedSeq > 2;
    const repeat = await cluster.loseResponse('retryTasks', send, { when: isChanged });
    await cluster.elapse(1000);
    if (failsOver) await cluster.failOver();

    t.match(await repeat(), { total: 2, changed: 2 });
    t.same([await countRuns(cluster, 'a'), await countRuns(cluster, 'b')], [2, 2]);
  });

  t.test(`a bulk delete spares a task that has failed later, with ${leader}`, async (t) => {
    const cluster = await open(['a', 'b']);
    const send = () => cluster.client.deleteTasks({ state: 'failed' });
    const isChanged = () => cluster.state.counts.failed === 0;
    const repeat = await cluster.loseResponse('deleteTasks', send, { when: isChanged });
    await cluster.call('submitTask', { body: { id: 'later', run: CRASH, maxAttempts: 1 } });
    await cluster.elapse(1000);
    if (failsOver) await cluster.failOver();

    t.match(await repeat(), { total: 2, changed: 2, rejectedCount: 0 });
    t.equal(cluster.state.counts.failed, 1);
  });

  t.test(`a bulk update counts a task that has run meanwhile, with ${leader}`, async (t) => {
    const cluster = await open();
    await cluster.call('submitTask', {
      body: { id: 'a', run: CRASH, maxAttempts: 1, delay: '1h' },
    });
    const send = () => cluster.client.updateTasks({ ids: ['a'] }, { runAt: 'now' });
    const isChanged = () => [...cluster.state.tasks.values()][0]?.status.original !== null;
    const repeat = await cluster.loseResponse('updateTasks', send, { when: isChanged });
    t.equal(await countRuns(cluster, 'a'), 1);
    if (failsOver) await cluster.failOver();

    t.match(await repeat(), { total: 1, changed: 1, rejectedCount: 0 });
  });

  for (const name of ['shop', undefined]) {
    const file = name === undefined ? 'a file without a name' : 'an application';
    t.test(`the failing migration of ${file} runs once, with ${leader}`, async (t) => {
      const cluster = await open();
      const id = name === undefined ? 'web' : 'shop.web';
      const toFile = (web: object) => ({
        ...(name && { name }),
        services: { web: { command: ['serve'], update: { minHealthyTime: 500 }, ...web } },
      });
      await cluster.call('apply', { body: toFile({}) });
      await cluster.settle(id);

      const bad = toFile({
        env: { A: 'b' },
        beforeRollout: { command: ['crash'], maxAttempts: 1 },
      });
      const repeat = await cluster.loseResponse('apply', () => cluster.client.apply(bad));
      await cluster.elapse(5000);
      if (failsOver) await cluster.failOver();

      const result = await repeat();
      t.match(result.changes, [{ kind: 'service', id, action: 'update', version: 2 }]);
      t.equal(result.deployment, name && 2, 'the caller can wait for the failed deployment');
      await cluster.elapse(5000);
      const { tasks } = await cluster.call('listTasks', { query: { kind: 'rollout' } });
      t.equal(tasks.flatMap(({ attempts }) => attempts).length, 1, 'one migration');
      t.equal(cluster.state.deployments.byApplication.get('shop')?.deployments.length, name && 2);
    });
  }
}

t.test('a bulk change with a long search reports its total after a lost response', async (t) => {
  const cluster = await open(['a', 'b']);
  // The search is cut into pieces by the time, so let each of its steps take long.
  const { replica, process } = cluster.sim.leader;
  const resume = replica.work.resume.bind(replica.work);
  replica.work.resume = async (...args) => {
    await new Promise<void>((resolve) => process.clock.after(600, resolve));
    return resume(...args);
  };

  const isChanged = () => cluster.state.queuedSeq > 2;
  const send = () => cluster.client.retryTasks({ state: 'failed' });
  const repeat = await cluster.loseResponse('retryTasks', send, { when: isChanged });
  t.match(await repeat(), { total: 2, changed: 2 });
});

t.test('a repeat does not retry the task again after a retry by somebody else', async (t) => {
  const cluster = await open(['a']);
  const repeat = await cluster.loseResponse('retryTask', () => cluster.client.retry('a'));
  await cluster.elapse(1000);
  await cluster.call('retryTask', { params: { id: 'a' } }, stampOf('other', 1));
  await cluster.elapse(1000);

  await repeat();
  t.equal(await countRuns(cluster, 'a'), 3);
});

t.test('an id counts only for one caller and one task', async (t) => {
  const cluster = await open(['a', 'b']);
  await cluster.call('retryTask', { params: { id: 'a' } }, stampOf('x', 1));
  await cluster.call('retryTask', { params: { id: 'b' } }, stampOf('x', 2));
  t.equal(await countRuns(cluster, 'b'), 2);

  const asOperator = { ...stampOf('x', 3), ...callerOf('operate') };
  await cluster.call('retryTask', { params: { id: 'a' } }, asOperator);
  t.equal(await countRuns(cluster, 'a'), 3);
});

t.test('a try that was refused does not keep its repeat from taking effect', async (t) => {
  const cluster = await open(['a']);
  const retry = (tryNumber: number) =>
    cluster.call('retryTask', { params: { id: 'a' } }, stampOf('x', tryNumber));
  const limitQueue = (maxPending: number | null) =>
    cluster.call('updateQueue', { params: { id: 'default' }, body: { maxPending } });
  await limitQueue(1);
  await cluster.call('submitTask', { body: { run: CRASH, delay: '1h' } });
  await t.rejects(retry(1), { code: 'queueFull' });

  await limitQueue(null);
  await retry(2);
  t.equal(await countRuns(cluster, 'a'), 2);
});

/** The task a has failed, and so has ended its dependents b and c. */
async function openWithDependents(): Promise<LossyCluster> {
  const cluster = await open();
  const tasks = [{ id: 'a' }, { id: 'b', dependsOn: ['a'] }, { id: 'c', dependsOn: ['a'] }];
  const body = tasks.map((task) => ({ ...task, run: CRASH, maxAttempts: 1 }));
  await cluster.call('submitTasks', { body });
  await cluster.elapse(1000);
  return cluster;
}

t.test('a repeat leaves out the dependents that the first try has retried', async (t) => {
  const cluster = await openWithDependents();
  const send = () => cluster.client.retry('a', { dependents: true });
  const repeat = await cluster.loseResponse('retryTask', send);
  t.equal(await countRuns(cluster, 'a'), 2);

  const { queuedSeq } = cluster.state;
  await repeat();
  t.equal(cluster.state.queuedSeq, queuedSeq, 'nothing is queued again');
});

t.test('a repeat retries the dependents that a failover has kept from the first try', async (t) => {
  const cluster = await openWithDependents();
  const input = { params: { id: 'b' }, query: { dependents: 'retry' } };
  // Without `dependents`, the first try does what it would have done up to the failover.
  await cluster.call('retryTask', { params: input.params }, stampOf('x', 1));
  await cluster.failOver();

  t.same((await cluster.call('retryTask', input, stampOf('x', 2))).dependents, ['c']);
});

t.test('two tries at the same time retry each dependent once', async (t) => {
  const cluster = await openWithDependents();
  const { sim } = cluster;
  const input = { params: { id: 'a' }, query: { dependents: 'retry' } };
  const tries = [1, 2].map((number) =>
    sim.call(sim.leader, 'retryTask', input, stampOf('x', number)),
  );
  await sim.wait(Promise.all(tries));

  const { events } = await cluster.call('listAuditEvents', { query: { of: 'users' } });
  const retried = events.filter(({ action }) => action === 'retry').map(({ id }) => id);
  t.same(retried.sort(), ['a', 'b', 'c']);
});

t.test('the oldest calls are forgotten by their age and by their number', async (t) => {
  const calls = new Calls();
  const add = (key: string, at: number, changeCount = 0) => {
    const changes = new Array(changeCount).fill({ kind: 'queue', id: 'q', action: 'none' });
    calls.add({ key, changes, at: at as ClusterTime, revision: revision(1), finishedSeq: 0 });
    return [...calls.byKey.keys()];
  };

  add('a', 0);
  t.same(add('b', CALL_MEMORY_MS), ['a', 'b']);
  t.same(add('c', CALL_MEMORY_MS + 1), ['b', 'c']);
  t.same(add('d', CALL_MEMORY_MS + 1, MAX_CALL_WEIGHT - 2), ['c', 'd']);
  t.same(add('e', CALL_MEMORY_MS + 1, MAX_CALL_WEIGHT), ['e'], 'the newest call always stays');
  t.same(
    [...calls.dirty].flatMap(([seq, call]) => (call === null ? seq : [])),
    [1, 2, 3, 4],
  );
});

t.test(
  'a rerun whose task is deleted before the repeat does not claim that nothing has run',
  async (t) => {
    const cluster = await openWithOverdueTask();
    const repeat = await cluster.loseResponse('rerunTask', () =>
      cluster.client.rerun('a', { id: 'copy' }),
    );
    await cluster.call('deleteTask', { params: { id: 'a' } });
    await t.rejects(repeat(), { code: 'outcomeUnknown', taskId: 'copy' });
  },
);
