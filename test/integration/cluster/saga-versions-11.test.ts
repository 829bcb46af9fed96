/** The rules for sagas that cluster version 11 has brought, each under the versions 10 and 11. */

import { findTaskOrRemains } from '../../../src/cluster/queries/workflows/workflows.ts';
import { taskId } from '../../../src/model/ids.ts';
import { VERSION_10 } from '../../support/cluster/replicas.ts';
import { RetryStory } from '../../support/cluster/retry-story.ts';
import {
  add,
  cancel,
  children,
  deleteTask,
  type Entry,
  job,
  retry,
  workflow,
} from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

const UNDOABLE: Entry = { kind: 'undoable', name: 'charge' };

const forceAfterCharge = (cluster: RetryStory, id: string): RetryStory =>
  cluster
    .run(id)
    .append(id, UNDOABLE)
    .accepts({ ...cancel(id), force: true });

function failWithLargeResults(cluster: RetryStory, worker: object): string {
  const errors = [{ name: 'NonRetryableError', message: '', code: 'resultsTooLarge' }];
  cluster.start('a').write('a', [UNDOABLE], worker);
  cluster.report('a', 'failed', { error: 'too large', errors, nonRetryable: true });
  return cluster.stateOf('a');
}

/** Each story, followed by its answers under the versions 10 and 11. */
const STORIES: Record<string, [(cluster: RetryStory) => unknown, unknown, unknown]> = {
  'the retry of a parent whose child was cancelled by force': [
    (cluster) => {
      forceAfterCharge(cluster.start('a').append('a', children('a', 'w')), 'w:0');
      return cluster.end('a', 'failed').apply(retry('a'))[0]?.code;
    },
    'ok',
    'retryRejected',
  ],
  'the retry of a workflow whose member was cancelled by force': [
    (cluster) => {
      forceAfterCharge(cluster.accepts(add(workflow('w', job(':a')))), 'w:a');
      return cluster.accepts(retry('w')).stateOf('w:a');
    },
    'pending',
    'cancelled',
  ],
  'the deleted dependency of an outstanding undoing': [
    (cluster) => {
      cluster.start('first').end('first', 'succeeded');
      forceAfterCharge(cluster.accepts(add(job('a', {}, 'first'))), 'a');
      const { state, leader } = cluster.accepts(deleteTask('first'));
      return findTaskOrRemains({ state, lookup: leader.finished }, taskId('first'))?.status.state;
    },
    undefined,
    'succeeded',
  ],
  'too large results on a new worker': [
    (cluster) => failWithLargeResults(cluster, { rulesVersion: 11 }),
    'pending',
    'failed',
  ],
  "an application's own error with that code on an old worker": [
    (cluster) => failWithLargeResults(cluster, {}),
    'pending',
    'pending',
  ],
};

for (const [what, [play, before, since]] of Object.entries(STORIES))
  t.test(what, async (t) => {
    const old = new RetryStory();
    for (const { state } of [old.leader, old.follower, old.restarted]) state.version = VERSION_10;

    t.equal(play(old), before, 'under version 10');
    t.equal(play(new RetryStory()), since, 'under version 11');
  });
