/** The details of how probation judges a `stepMismatch`. probation.test.ts has the rule itself. */

import { OLDEST_DATA_VERSION } from '../../../../../src/model/versions.ts';
import { describeProbationWait } from '../../../../../src/protocol/text/probation.ts';
import { NEWEST_VERSION } from '../../../../support/cluster/replicas.ts';
import { times } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';
import { MISMATCH, ONCE, REPORT, Rollout } from '../../../../support/probation/rollout.ts';

const beginAndPass = (): Rollout => Rollout.begin().passWoken();

const confirm = (rollout: Rollout, ...options: Parameters<Rollout['mismatch']>) =>
  rollout.succeed(rollout.run(rollout.mismatch(...options), 'old'));

t.test('the two tasks may belong to different handlers', async (t) => {
  const rollout = Rollout.begin();
  confirm(rollout);
  confirm(rollout, REPORT);
  t.match(rollout.plan().failure, /handler report/);
});

t.test('a task that wakes twice counts once, and leaves a warning', async (t) => {
  const rollout = beginAndPass();
  const id = rollout.mismatch();
  times(2, () => rollout.suspend(rollout.run(id, 'old')));
  t.equal(rollout.plan().failure, null);
  t.equal(rollout.wait(60_000).mailState, 'inconclusive');
});

t.test('a task that continues on another new worker proves nothing', async (t) => {
  const rollout = beginAndPass().startWorker('second new');
  const ids = [rollout.mismatch(), rollout.mismatch()];
  rollout.loseNode('old');
  for (const id of ids) rollout.succeed(rollout.run(id, 'second new'));
  t.equal(rollout.plan().failure, null);
});

t.test('a task that has mismatched on an abandoned version proves nothing', async (t) => {
  const rollout = Rollout.begin();
  const ids = [rollout.mismatch(), rollout.mismatch()];
  rollout.update().startWorker('third');
  for (const id of ids) rollout.succeed(rollout.run(id, 'old'));
  t.equal(rollout.plan().failure, null);
});

t.test('an old worker that is stopping still confirms a mismatch', async (t) => {
  const rollout = beginAndPass();
  const ids = [rollout.run(rollout.mismatch(), 'old'), rollout.run(rollout.mismatch(), 'old')];
  rollout.stopInstance('old');
  for (const id of ids) rollout.succeed(id);
  t.not(rollout.plan().failure, null);
});

t.test('after a pass, the task prefers the old version, and the rollout waits 60 s', async (t) => {
  const rollout = beginAndPass();
  t.equal(rollout.route(rollout.mismatch(), 'old'), 'preferred');
  t.match(describeProbationWait(rollout.describe() ?? undefined), /mail \(a stepMismatch after/);
  t.same([rollout.wait(59_999).keeps(), rollout.wait(1).keeps()], [true, false]);
});

t.test('after a pass, a workflow from before the rollout prefers the new version', async (t) => {
  const rollout = new Rollout();
  const [earlier, once] = [rollout.submitWoken(), rollout.submitWoken('old', ONCE)];
  rollout.wait(1).update().startWorker('new').passWoken();

  const routes = [earlier, once, rollout.submitWoken()].map((id) => rollout.route(id));
  t.same(routes, ['preferred', 'open', 'open']);
});

t.test('mismatches delay a rollout by 300 s at most, and only beside an old worker', async (t) => {
  const late = beginAndPass().wait(290_000);
  late.mismatch();
  t.same([late.wait(9999).keeps(), late.wait(1).keeps()], [true, false]);

  const alone = beginAndPass();
  const id = alone.submitWoken();
  alone.stopInstance('old').failOn('new', id, MISMATCH);
  t.notOk(alone.keeps());
});

t.test('the wait ends if the task mismatches on the old version too', async (t) => {
  const rollout = beginAndPass();
  const id = rollout.mismatch();
  rollout.failOn('old', rollout.submitWoken('new'), MISMATCH);
  t.ok(rollout.keeps(), 'a workflow of the new version does not end the wait');

  rollout.failOn('old', id, MISMATCH);
  t.notOk(rollout.keeps());

  confirm(rollout);
  rollout.failOn('old', rollout.mismatch(), MISMATCH);
  t.ok(rollout.keeps(), 'the wait for a second confirmed mismatch goes on');
});

t.test('a mismatch does not shorten the wait after the first failure', async (t) => {
  const rollout = Rollout.begin();
  rollout.failOn('old', rollout.mismatch(), MISMATCH);
  rollout.failOn('new', rollout.submitWoken());
  t.ok(rollout.wait(59_000).keeps());
});

t.test('at cluster version 9, a mismatch is a strike, even in the warm-up', async (t) => {
  const rollout = Rollout.begin();
  rollout.state.version = OLDEST_DATA_VERSION;
  times(6, () => rollout.strike(MISMATCH));
  t.not(rollout.plan().failure, null);
});

t.test('mismatches after a pass count only once the upgrade is finished', async (t) => {
  const rollout = beginAndPass();
  rollout.state.version = OLDEST_DATA_VERSION;
  const { probation } = rollout.service;
  times(2, () => confirm(rollout));
  t.same(rollout.service.probation, probation);

  const moved = rollout.mismatch();
  rollout.apply({ type: 'setVersion', ...NEWEST_VERSION });
  rollout.succeed(rollout.run(moved, 'old'));
  confirm(rollout);
  t.not(rollout.plan().failure, null);
});
