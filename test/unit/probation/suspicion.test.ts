/** The section "A suspect version" of docs/reference/probation-rules.md, in the order of its rows. */

import t from '../../exact-tap.js';
import { times } from '../cluster/refusals/story.js';
import { NON_RETRYABLE, ONCE, REPORT, Rollout } from './rollout.js';

/** Three trials of `report` succeed only on the old version. The tests then look at `mail`. */
function raiseSuspicion(rollout: Rollout): Rollout {
  times(3, () => rollout.wait(100).compare(REPORT));
  return rollout;
}

t.test('If another handler has not passed, only its trials reach a suspect version', async (t) => {
  const rollout = raiseSuspicion(Rollout.begin().wait(20_000));
  t.equal(rollout.routeNew(), 'preferred');
  t.equal(rollout.wait(29_999).routeNew(ONCE), 'noTrial');
  t.equal(rollout.wait(1).routeNew(ONCE), 'open');
});

t.test('a handler that has passed keeps using a suspect version', async (t) => {
  const rollout = Rollout.begin();
  rollout.succeed(rollout.start('new'));
  t.equal(raiseSuspicion(rollout).route(rollout.submitWoken()), 'preferred');
  t.equal(rollout.routeNew(ONCE), 'open');
});

t.test('If a trial of another handler has failed, its trials pause', async (t) => {
  const rollout = Rollout.begin();
  rollout.fail(rollout.start('new'), NON_RETRYABLE);
  t.equal(rollout.routeNew(), 'preferred');
  t.equal(raiseSuspicion(rollout).routeNew(), 'noTrial');

  rollout.succeed(rollout.start('old', REPORT));
  rollout.succeed(rollout.wait(5000).start('new', REPORT));
  t.equal(rollout.routeNew(), 'preferred', 'the version was only cold');
});

t.test('the trials continue once the old version has saved one of them', async (t) => {
  const rollout = raiseSuspicion(Rollout.begin());
  const id = rollout.submitFailed(['new']);
  t.equal(rollout.routeNew(), 'noTrial');
  t.equal(rollout.route(id), 'preferred', 'a trial that has begun goes on');

  rollout.failOn('new', id);
  rollout.succeed(rollout.run(id, 'old'));
  t.equal(rollout.routeNew(), 'preferred');
});

t.test('If a task of another handler has failed for good, no repair is assumed', async (t) => {
  const rollout = Rollout.begin();
  rollout.fail(rollout.start('old'), NON_RETRYABLE);
  t.equal(rollout.routeNew(ONCE), 'preferred');
  t.equal(raiseSuspicion(rollout).routeNew(ONCE), 'noTrial');
});
