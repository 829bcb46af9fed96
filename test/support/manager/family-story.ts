/** A task with a child and a grandchild. Every input, result and error here contains "secret". */

import { findRemains } from '../../../src/cluster/state/tasks/finished.ts';
import { taskId } from '../../../src/model/ids.ts';
import { children, job } from '../cluster/story.ts';
import { openStory, run } from './task-story.ts';

export const FAMILY = ['parent', 'kids', 'kids:0', 'grandkids', 'grandkids:0'];
export const secretRun = { ...run, input: 'secret input' };

/** The parent and its child have failed, and the grandchild in the queue `other` has succeeded. */
export async function openFamily(options = {}, { owesUndo = false } = {}) {
  const story = await openStory(options);
  const { sim, call, append, report, find } = story;

  await call('submitTask', { body: { id: 'parent', run: secretRun } });
  await append('parent', children('parent', 'kids', job(':0', { run: secretRun })));
  await append(
    'kids:0',
    children('kids:0', 'grandkids', job(':0', { run: secretRun, queue: 'other' })),
  );
  await report('grandkids:0', 'succeeded');
  if (owesUndo) {
    await append('kids:0', { kind: 'undoable', name: 'charge' }, 2);
    await call('cancelTask', { params: { id: 'kids:0' }, body: { force: true } });
  } else await report('kids:0', 'failed');
  await report('parent', 'failed');

  const remove = (id = 'parent', context = {}) => call('deleteTask', { params: { id } }, context);
  const listExisting = () => FAMILY.filter((id) => find(id) !== null);
  /** The tasks of which the state still has an input, a result or an error. */
  const listStored = (ids = FAMILY) => {
    const reader = { state: sim.leader.replica.state, lookup: sim.leader.replica.finished };
    return ids.filter((id) => JSON.stringify(findRemains(reader, taskId(id))).includes('secret'));
  };
  return { ...story, remove, listExisting, listStored };
}
