/**
 * The reasons for which a submit is refused.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed. `refusesAfter` puts other commands before it in the same batch.
 * `start` submits and starts a task. `fill()` lowers the size limit so that the state is full.
 * `job(id, options, ...dependencies)` describes a task. Appending `children('a', 'w')` gives the
 * task `a` the child `w:0`.
 */

import type { Payload } from '../../../../src/model/tasks/payload.ts';
import { withOptions } from '../../../../src/model/tasks/spec.ts';
import { handler, submit } from '../../../support/cluster/replicas.ts';
import {
  add,
  array,
  cancel,
  children,
  deleteTask,
  job,
  PROGRAM,
  STATE_FULL,
  Story,
  setQueue,
  withLinks,
  workflow,
} from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const conflict = (id: string) => ({ code: 'taskConflict', taskId: id }) as const;

t.test('an id is refused to another task, also after a delete', async () => {
  const cluster = new Story();
  const otherInput = submit('a', { run: { ...handler, input: 1 } });
  const { revision } = cluster.submit('a');

  // If only the input differs, `otherInputAt` has the revision of the original submit.
  cluster.refuses(submit('a', { priority: 1 }), { ...conflict('a'), otherInputAt: undefined });
  cluster.refuses(submit('a', { run: PROGRAM }), { ...conflict('a'), otherInputAt: undefined });
  cluster.refuses(otherInput, { ...conflict('a'), otherInputAt: revision });

  cluster.accepts(submit('a'), cancel('a'), deleteTask('a', 1000));
  cluster.refuses(otherInput, { ...conflict('a'), isDeleted: true, otherInputAt: undefined });
});

t.test('a large input is compared by its size, its bytes and its type', async () => {
  const cluster = new Story();
  const withBytes = (...bytes: number[]) =>
    job('a', { run: { ...handler, input: Uint8Array.from(bytes) } });
  const first = withBytes(1);
  const asJson = { ...first, input: { ...(first.input as Payload), type: 'json' } } as const;
  cluster.accepts(add(first), add(withBytes(1)));

  for (const task of [withBytes(1, 1), withBytes(2), asJson])
    cluster.refuses(add(task), { ...conflict('a'), otherInputAt: 2 });
});

t.test('a repeat may have another date only after a correction of the clock', async () => {
  const cluster = new Story();
  const later = submit('a', { runAt: cluster.at + 20 });
  cluster.accepts(submit('a', { runAt: cluster.at + 10 })).refuses(later, conflict('a'));

  cluster.accepts({ type: 'setClock', downtimeMs: 0, aheadMs: 10 }, later);
  cluster.refuses(submit('a'), conflict('a'));
  cluster.refuses(submit('a', { runAt: cluster.at + 20, priority: 1 }), conflict('a'));
});

t.test('no part of a workflow or array is added if the id of a member is taken', async () => {
  const cluster = new Story();
  const both = [add(workflow('w', job(':0'), job(':1'))), add(array('w', 2))];

  for (const change of [submit('w:1'), cancel('w:1'), deleteTask('w:1', 1000)]) {
    cluster.accepts(change);
    for (const command of both) cluster.refuses(command, conflict('w:1'));
  }
});

t.test('an array reserves the ids of the elements that it has yet to create', async () => {
  const cluster = new Story();
  cluster.refusesAfter([add(array('w', 2))], submit('w:1'), conflict('w:1'));
  cluster.refusesAfter([add(array('x:y', 2))], add(workflow('x', job(':y:1'))), conflict('x:y:1'));
});

t.test('nothing is submitted that must miss its deadline', async () => {
  const cluster = new Story();
  const late = { delay: 10, deadline: cluster.at + 10 };
  cluster.submit('before', { ...late, delay: 9 });

  for (const task of [
    job('a', late),
    job('a', late, 'before'),
    workflow('a', job(':0', late)),
    array('a', 1, late),
  ])
    cluster.refuses(add(task), { code: 'deadlineExceeded', deadline: 'deadline' });
});

t.test('a dependency must exist within the scope of the caller', async () => {
  const cluster = new Story();
  const dependent = job('b', {}, 'a');
  const missing = { code: 'dependencyNotFound', taskId: 'b', dependency: 'a' } as const;

  cluster.refuses(add(dependent), missing);
  cluster.accepts(submit('a')).refuses(add(withLinks(dependent, { scope: ['other'] })), missing);

  cluster.accepts(add(withLinks(job('c', {}, 'a'), { scope: ['work'] })), cancel('a'));
  cluster.accepts(deleteTask('a', 1000)).refuses(add(dependent), missing);
});

t.test('a full queue or state takes no task, workflow or array', async () => {
  const cluster = new Story();
  const all = [job('b'), workflow('b', job(':0')), array('b', 1)].map(add);
  const unique = { key: 'k', onConflict: 'replace' } as const;
  cluster.start('parent').accepts(setQueue('work', { maxPending: 1 }), submit('a', { unique }));

  for (const command of all)
    cluster.refuses(command, { code: 'queueFull', queue: 'work', maxPending: 1 });

  // A replacement and a child are exempt from the queue's limit.
  cluster.accepts(submit('replacement', { unique })).append('parent', children('parent', 'w'));
  cluster.accepts({ type: 'resetQueue', name: 'work' }).fill();
  for (const command of all) cluster.refuses(command, STATE_FULL);
});

t.test('a unique key is refused on request, and to another kind of task', async () => {
  const cluster = new Story();
  const reject = { unique: { key: 'k', onConflict: 'reject' } } as const;
  const ignore = { unique: { key: 'k', onConflict: 'ignore' } } as const;
  cluster.submit('a', reject);

  for (const task of [
    job('b', reject),
    job('b', reject, 'a'),
    withOptions(array('b', 1), { unique: job('', ignore).own.unique }),
  ])
    cluster.refuses(add(task), { code: 'uniqueConflict', taskId: 'b', key: 'k', holder: 'a' });
  cluster.one(submit('b', ignore), 'existing');
});
