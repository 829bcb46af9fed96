/**
 * One queue cannot take the whole state from the others.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `start` submits and starts a task. `fill(factor = 1)` limits the
 * state to that multiple of its present size. Appending `children('a', 'w')` gives the task `a` the
 * child `w:0`.
 */

import { bare, submit } from '../../../support/cluster/replicas.ts';
import {
  add,
  array,
  cancel,
  children,
  job,
  putSchedule,
  STATE_FULL,
  Story,
  times,
  trigger,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const QUEUE_TOO_LARGE = { ...STATE_FULL, queue: 'work' };
const MAIL = { queue: 'mail' };
const backlog = (prefix: string, options = {}) =>
  times(150, (i) => submit(`${prefix}${i}`, options));

t.test('the last tenth is closed to a large queue while another one has work', async () => {
  const cluster = new Story()
    .start('a')
    .accepts(...backlog('t'))
    // The state is now just over nine tenths full.
    .fill(1.11);

  cluster.accepts(submit('alone'), submit('mail', MAIL));
  cluster.refuses(submit('b'), QUEUE_TOO_LARGE);
  cluster.refuses(add(array('b', 1)), QUEUE_TOO_LARGE);
  cluster.one(submit('t0'), 'existing');

  // Without other work, the large queue may grow again. A schedule counts as other work.
  cluster.accepts(submit('more', MAIL), cancel('mail'), cancel('more'), submit('b'));
  cluster.accepts(putSchedule({ task: job('', MAIL) })).refuses(submit('c'), QUEUE_TOO_LARGE);
  cluster.accepts(trigger('run')).append('a', children('a', 'w'));
});

t.test('a queue with less than half may fill the state', async () => {
  new Story()
    .accepts(...backlog('t'), ...backlog('m', MAIL))
    .fill(1.05)
    .accepts(submit('a'), submit('b', MAIL));
});

t.test('elements count before they are tasks', async (t) => {
  const { state, apply } = bare();
  const limit = { type: 'updateSettings', settings: { maxStateBytes: 10 << 20 } } as const;
  const arrays = times(30, (i) => add(array(`a${i}`, 400)));

  const { outcomes } = apply(limit, submit('mail', MAIL), ...arrays);
  t.ok(state.graph.reservedBytes > 5 << 20);
  t.match(outcomes.at(-1), QUEUE_TOO_LARGE);
});
