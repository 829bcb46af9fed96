/** A delete that takes several commands, and is interrupted or overtaken by a retry. */

import type { Command } from '../../../../src/model/command.ts';
import { taskId } from '../../../../src/model/ids.ts';
import { RetryStory, startChildren } from '../../../support/cluster/retry-story.ts';
import { add, array, cancel, deleteTask, job, retry } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const rejected = (reason: RegExp) => ({ code: 'retryRejected', reason }) as const;

/** The first command of the delete of `rootId`, which removes only this descendant. */
const beginDelete = (cluster: RetryStory, rootId: string, id: string): Command => ({
  type: 'purge',
  upTo: 0,
  seqs: [cluster.task(id).status.finishedSeq],
  rootId: taskId(rootId),
});

/** The parent `a` and its child `w:1` have failed, and the child `w:0` has succeeded. */
function failFamily(): RetryStory {
  const cluster = new RetryStory().start('a');
  cluster.append('a', startChildren('a', 'w', job(':0'), job(':1')));
  cluster.drain('w:1');
  return cluster.end('a', 'failed');
}

t.test('nothing in a family is retried once its delete has begun', async () => {
  const cluster = failFamily();
  cluster.accepts(beginDelete(cluster, 'a', 'w:0'));

  cluster.refuses(retry('a'), rejected(/its delete has begun.*quorate delete a$/));
  cluster.refuses({ ...retry('a'), fresh: true }, rejected(/its delete has begun/));
  for (const id of ['w', 'w:1']) cluster.refuses(retry(id), rejected(/of an ancestor has begun/));
  cluster.accepts(deleteTask('a'));
});

t.test('a saga is not undone without its children', async () => {
  const cluster = new RetryStory().start('a').append('a', { kind: 'undoable', name: 'w' });
  cluster.append('a', startChildren('a', 'w', job(':0'))).drain();
  cluster.accepts({ ...cancel('a'), force: true });

  cluster.accepts(beginDelete(cluster, 'a', 'w:0'));
  cluster.refuses(cancel('a'), rejected(/its delete has begun/));
});

t.test('an array is not retried without its elements', async () => {
  const cluster = new RetryStory().accepts(add(array('w', 2)));
  cluster.drain('w:1');
  cluster.accepts(beginDelete(cluster, 'w', 'w:0'));
  for (const id of ['w', 'w:1']) cluster.refuses(retry(id), rejected(/has begun/));
});

t.test('a delete that a retry has overtaken removes nothing', async () => {
  for (const [retriedId, taskId] of [
    ['a', 'a'],
    ['w:1', 'w'],
  ] as const) {
    const cluster = failFamily();
    const command = beginDelete(cluster, 'a', 'w:0');
    cluster.accepts(retry(retriedId)).refuses(command, { code: 'taskNotFinished', taskId });
  }
});

t.test('a descendant that has run again since the search is not skipped in silence', async () => {
  const cluster = failFamily();
  const command = beginDelete(cluster, 'a', 'w:1');
  cluster.accepts(retry('w:1')).drain();
  cluster.refuses(command, { code: 'taskNotFinished', taskId: 'w:1' });
});
