/**
 * A replica that restarts must reach the same state as one that keeps running. `run.finish()` makes
 * that comparison. The first test makes random calls, and the others are specific cases.
 *
 * `Run.open(seed)` starts a manager in virtual time. `run.watch` collects a node's assignments in
 * `run.attempts`, by epoch: the cluster numbers all attempts from 1. `cluster.wait` lets time pass
 * until a promise settles.
 */
import t from '../../support/exact-tap.ts';
import { running } from '../../support/manager/virtual-cluster.ts';
import { CALLS } from './calls.ts';
import { Coverage, Run, runSeed } from './run.ts';

t.setTimeout(300_000);

t.test('after random calls, replicas that restart equal one that does not', async (t) => {
  const coverage = new Coverage();
  // A change of the calls changes what each seed reaches, so seeds run until all commands are covered.
  for (let seed = 1; seed <= 3 || (seed <= 20 && coverage.missingCommands.length > 0); seed++)
    await t.resolves(runSeed(seed, 100, coverage), `seed ${seed}`);
  t.same(coverage.missingCommands, [], 'every command was applied');
  t.ok(coverage.routes.size > Object.keys(CALLS).length / 2, 'most routes have accepted a call');
});

t.test(
  'cancelled parents and their children are purged alike, however they are packed',
  async (t) => {
    const run = await Run.open(1);
    const { cluster } = run;
    const { leader } = cluster;
    const { session } = await cluster.wait(cluster.register(leader, 'n1', { reads: false }));
    run.watch('n1', session);

    const report = async (epoch: number, fields: object) => {
      await cluster.until(() => run.attempts.has(epoch), 'the task is assigned');
      const item = { taskId: run.attempts.get(epoch)?.taskId, epoch, ...fields };
      await cluster.wait(cluster.report(leader, 'n1', session, [item]));
    };

    const children = [{ run: { type: 'handler', name: 'child' } }];
    // Each parent's attempt gets an odd epoch, and the attempt of its child gets the next one.
    for (const epoch of [1, 3, 5]) {
      const id = `parent${epoch}`;
      await cluster.wait(cluster.submit(leader, { id }));
      const write = { seq: 1, entries: [{ kind: 'children', name: 'c', children }], values: [] };
      await report(epoch, { state: 'running', progress: null, write });
      await report(epoch + 1, { state: 'running', progress: null });
      await cluster.wait(cluster.call(leader, 'cancelTask', { params: { id }, body: {} }));
      await report(epoch + 1, { state: 'cancelled' });
      await report(epoch, { state: 'cancelled' });
    }

    const { replica } = leader;
    // Finished records are numbered in order, and the purge takes all of them.
    t.equal(replica.state.finishedSeq, 9);
    await cluster.wait(replica.propose([{ type: 'purge', upTo: 9 }], 0));
    await t.resolves(run.finish());
  },
);

t.test('loading keeps an expired hold of a queue whose rate limit is still closed', async (t) => {
  const run = await Run.open(1);
  const { cluster } = run;
  const { leader } = cluster;
  const body = { rateLimit: { max: 1, per: '1h' } };
  await cluster.wait(cluster.call(leader, 'upsertQueue', { params: { id: 'work' }, body }));
  const { session } = await cluster.wait(cluster.register(leader, 'n1', { reads: false }));
  run.watch('n1', session);

  await cluster.wait(cluster.submit(leader, { id: 't1' }));
  await cluster.until(() => run.attempts.has(1), 'the task is assigned');
  // The task holds its queue for 1 s. That hold expires below, while the rate limit lasts an hour.
  const postpone = { delay: 1000, queue: true };
  const items = [running('t1', 1), { taskId: 't1', epoch: 1, state: 'released', postpone }];
  const { verdicts } = await cluster.wait(cluster.report(leader, 'n1', session, items));
  t.strictSame(verdicts, ['accepted', 'accepted']);

  await cluster.elapse(2000);
  await cluster.wait(cluster.submit(leader, { id: 't2' }));
  await t.resolves(run.finish());
});

t.test('a postponed group stays so without tasks and settings, until its time', async (t) => {
  const run = await Run.open(1);
  const { cluster } = run;
  const { leader } = cluster;
  const { session } = await cluster.wait(cluster.register(leader, 'n1', { reads: false }));
  run.watch('n1', session);

  await cluster.wait(cluster.submit(leader, { id: 't1', group: 'g', maxAttempts: 1 }));
  await cluster.until(() => run.attempts.has(1), 'the task is assigned');
  const postpone = { delay: 2000, queue: false, group: true };
  const items = [{ taskId: 't1', epoch: 1, state: 'failed', postpone }];
  await cluster.wait(cluster.report(leader, 'n1', session, items));

  await cluster.wait(cluster.submit(leader, { id: 't2', group: 'g' }));
  await cluster.elapse(1500);
  // The group is postponed for 2 s, so t2 has not been assigned yet.
  t.equal(run.attempts.has(2), false);

  await cluster.until(() => run.attempts.has(2), 'the next task is assigned');
  await t.resolves(run.finish());
});

t.test('expired tokens that a rejected createToken deletes are deleted on disk too', async (t) => {
  const run = await Run.open(1);
  const { cluster } = run;
  const create = (body: object) =>
    cluster.codeOf(
      cluster.call(cluster.leader, 'createToken', { body: { role: 'read', ...body } }),
    );

  t.equal(await create({ name: 'ann', ttl: '1s' }), 'ok');
  t.equal(await create({ name: 'bob' }), 'ok');

  await cluster.elapse(2000);
  // The token of ann has expired, so this call deletes it before it is rejected.
  t.equal(await create({ name: 'bob' }), 'nameConflict');
  await t.resolves(run.finish());
});
