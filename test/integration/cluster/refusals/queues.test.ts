/**
 * Refused pauses and settings of queues.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `start` submits and starts a task. `run` starts a pending task.
 * `fill()` lowers the size limit so that the state is full. `job(id, options, ...dependencies)`
 * describes a task.
 */

import { MAX_PAUSES } from '../../../../src/cluster/commands/queues/pause.ts';
import type { Command } from '../../../../src/model/command.ts';
import { MAX_GROUP_LIMITS } from '../../../../src/model/options/queue.ts';
import { MAX_PAUSED_GROUPS, MAX_QUEUES } from '../../../../src/model/queue.ts';
import { submit } from '../../../support/cluster/replicas.ts';
import {
  A,
  add,
  job,
  STATE_FULL,
  Story,
  setQueue,
  times,
  withLinks,
  workflow,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

t.test('the number of pauses is limited', async () => {
  const cluster = new Story();
  cluster.accepts(...times(MAX_PAUSES, (i): Command => ({ type: 'pause', queue: `q${i}` })));

  cluster.refuses({ type: 'pause', queue: 'more' }, { code: 'tooManyPauses' });
  cluster.accepts({ type: 'pause', queue: 'q0' }, { type: 'resume', queue: 'q0' });
});

const pauseGroup = (queue: string, group: string): Command => ({
  type: 'pauseGroup',
  queue,
  group,
});

t.test('the number of paused groups is limited for each queue', async () => {
  const cluster = new Story();
  cluster.accepts(...times(MAX_PAUSED_GROUPS, (i) => pauseGroup('q', `g${i}`)));

  cluster.refuses(pauseGroup('q', 'more'), { code: 'tooManyPausedGroups', queue: 'q' });
  cluster.accepts(pauseGroup('q', 'g0'), pauseGroup('other', 'more'));
  cluster.accepts({ type: 'resumeGroup', queue: 'q', group: 'g0' }, pauseGroup('q', 'more'));
});

t.test('in a full state, only a group that has tasks can be paused', async () => {
  const cluster = new Story();
  cluster.accepts(submit('a', { queue: 'q', group: 'acme' })).fill();

  cluster.refuses(pauseGroup('q', 'unknown'), STATE_FULL);
  cluster.accepts(pauseGroup('q', 'acme'));
});

t.test('the settings of a queue are limited in size', async () => {
  const cluster = new Story();
  const limit = { concurrency: 1, rateLimit: null };
  const groupLimits = Object.fromEntries(times(MAX_GROUP_LIMITS, (i) => [`g${i}`, limit]));
  cluster.accepts(setQueue('q', { groupLimits }));

  cluster.refuses(setQueue('q', { groupLimits: { more: limit } }), {
    code: 'tooManyGroupLimits',
    queue: 'q',
  });
  cluster.fill().refuses(setQueue('new', { ordered: true }), STATE_FULL);
});

slow.test('the number of queues is limited, also for children', async () => {
  const cluster = new Story();
  cluster.start('a');
  cluster.accepts(...times(MAX_QUEUES - 1, (i) => setQueue(`q${i}`, { ordered: true })));

  cluster.refuses(setQueue('more', { ordered: true }), { code: 'tooManyQueues', queue: 'more' });
  cluster.refuses(pauseGroup('more', 'acme'), { code: 'tooManyQueues', queue: 'more' });
  cluster.refuses(add(withLinks(workflow('w', job(':0', { queue: 'more' })), { owner: A })), {
    code: 'tooManyQueues',
    queue: 'more',
  });
});

t.test('a queue does not become ordered while a grouped task waits for another', async () => {
  const cluster = new Story();
  cluster.accepts(submit('a'), add(job('b', { group: 'g' }, 'a')));

  cluster.refuses(setQueue('work', { ordered: true }), {
    code: 'orderConflict',
    queue: 'work',
    waiting: 1,
  });

  cluster
    .run('a')
    .end('a', 'succeeded')
    .accepts(setQueue('work', { ordered: true }));
});
