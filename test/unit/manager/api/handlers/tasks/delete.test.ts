/** A delete removes a task's descendants. Every input, result and error here contains "secret". */

import { findRemains } from '../../../../../../src/cluster/state/tasks/finished.ts';
import { ANONYMOUS } from '../../../../../../src/manager/shared/roles.ts';
import { taskId } from '../../../../../../src/model/ids.ts';
import { NOTHING, VERSION_11 } from '../../../../../support/cluster/replicas.ts';
import { startChildren } from '../../../../../support/cluster/retry-story.ts';
import { children, job, times } from '../../../../../support/cluster/story.ts';
import t from '../../../../../support/exact-tap.ts';
import {
  FAMILY,
  openFamily as open,
  secretRun,
} from '../../../../../support/manager/family-story.ts';
import { DURING_UPGRADE, openStory, run } from '../../../../../support/manager/task-story.ts';

for (const [when, options] of [
  ['', {}],
  [', also during an upgrade', DURING_UPGRADE],
] as const)
  t.test(`a delete removes children and grandchildren${when}`, async (t) => {
    const { remove, listExisting, listStored } = await open(options);
    t.ok(listStored().includes('grandkids:0'));
    await remove();
    t.same([listExisting(), listStored()], [[], []]);
  });

t.test('the children from before a fresh retry go too', async (t) => {
  const { call, report, remove, listExisting, listStored } = await open();
  await call('retryTask', { params: { id: 'parent' }, query: { checkpoints: 'drop' } });
  await report('parent', 'succeeded');
  await remove();
  t.same([listExisting(), listStored()], [[], []]);
});

t.test('a purge keeps to its filter, and a delete finds the tasks behind the gap', async (t) => {
  const { call, remove, listExisting, listStored } = await open();
  await call('purgeTasks', { body: { olderThan: 0, kind: 'workflow' } });
  t.same(listExisting(), ['parent', 'kids:0', 'grandkids:0']);
  await remove();
  t.same([listExisting(), listStored()], [[], []]);
});

t.test('a child that owes an undo stays, with its workflow and its own children', async (t) => {
  const { call, getStatus, remove, listExisting } = await open({}, { owesUndo: true });
  await remove();
  t.same(listExisting(), FAMILY.slice(1));

  await call('cancelTask', { params: { id: 'kids:0' }, body: {} });
  t.equal(getStatus('kids:0').finishedAt, null, 'its undoing can still begin');
});

t.test('the workflow of children is not deleted while a child owes an undo', async (t) => {
  const { remove, listExisting } = await open({}, { owesUndo: true });
  await t.rejects(remove('kids'), { code: 'taskNotFinished', message: /kids:0, whose undo/ });
  t.same(listExisting(), FAMILY);
});

for (const [when, options] of [
  ['', {}],
  [', also during an upgrade', DURING_UPGRADE],
] as const)
  t.test(`a delete finds the children whose workflow is gone${when}`, async (t) => {
    const { call, report, remove, listExisting, listStored } = await open(options);
    // A parent that has succeeded needs nothing of its children, so a purge keeps nothing for it.
    for (const id of ['kids:0', 'parent']) {
      await call('retryTask', { params: { id } });
      await report(id, 'succeeded');
    }
    await call('purgeTasks', { body: { olderThan: 0, kind: 'workflow' } });
    t.same(listExisting(), ['parent', 'kids:0', 'grandkids:0']);

    await remove();
    t.same([listExisting(), listStored()], [[], []]);
  });

t.test('a delete finds a grandchild whose parent is gone with its workflow', async (t) => {
  const { sim, call, getStatus, report, remove, listExisting, listStored } = await open();
  for (const id of ['kids:0', 'parent']) {
    await call('retryTask', { params: { id } });
    await report(id, 'succeeded');
  }
  const seqs = ['kids:0', 'kids'].map((id) => getStatus(id).finishedSeq);
  await sim.wait(sim.leader.replica.propose([{ type: 'purge', upTo: 0, seqs }], 0));
  t.same(listExisting(), ['parent', 'grandkids', 'grandkids:0']);

  await remove();
  t.same([listExisting(), listStored()], [[], []]);
});

/** The parent has forgotten its children, and retention has removed the `expired` tasks. */
async function openWithGap(expired: readonly string[], options = {}) {
  const family = await open(options);
  const { sim, call, getStatus, report } = family;
  await call('retryTask', { params: { id: 'kids:0' } });
  await report('kids:0', 'succeeded');
  await call('retryTask', { params: { id: 'parent' }, query: { checkpoints: 'drop' } });
  await report('parent', 'succeeded');

  const seqs = expired.map((id) => getStatus(id).finishedSeq).sort((a, b) => a - b);
  await sim.wait(sim.leader.replica.propose([{ type: 'purge', upTo: 0, seqs }], 0));
  return family;
}

for (const expired of [['kids'], ['kids', 'kids:0'], ['kids', 'kids:0', 'grandkids']])
  t.test(
    `a delete finds the children that a parent has forgotten, without ${expired}`,
    async (t) => {
      const { failOver, remove, listExisting, listStored } = await openWithGap(expired);
      t.ok(listExisting().includes('grandkids:0'));
      await failOver();
      await remove();
      t.same([listExisting(), listStored()], [[], []]);
    },
  );

t.test('a child names its ancestors only once the upgrade is finished', async (t) => {
  const ancestorsIn = async (options: object) =>
    (await open(options)).find('grandkids:0')?.own.links?.ancestors;
  t.strictSame(await ancestorsIn({}), ['parent', 'kids:0']);
  t.equal(await ancestorsIn(DURING_UPGRADE), undefined);
});

t.test('the orphans of an earlier task with the same id stay', async (t) => {
  const { sim, call, append, report, remove, listExisting } = await openWithGap(['kids'], {
    limits: { retryWindowMs: 0 },
  });
  const command = { type: 'deleteTask', taskId: taskId('parent'), retryWindowMs: 0 } as const;
  await sim.wait(sim.leader.replica.propose([command], 0));
  await call('submitTask', { body: { id: 'parent', run } });
  await append('parent', { kind: 'note', name: '', payload: 'null' });
  await report('parent', 'failed');
  await call('retryTask', { params: { id: 'parent' }, query: { checkpoints: 'drop' } });
  await report('parent', 'succeeded');

  await remove();
  t.same(listExisting(), FAMILY.slice(2));
});

t.test('a delete finds a grandchild although nothing is left of its parent', async (t) => {
  const { sim, call, append, report, find, getStatus } = await openStory();
  await call('submitTask', { body: { id: 'parent', run } });
  await append('parent', children('parent', 'kids', job(':0')));
  await append('kids:0', children('kids:0', 'grandkids', job(':0')));
  for (const id of ['grandkids:0', 'kids:0', 'parent']) await report(id, 'succeeded');

  // Only the workflow of the grandchildren still has the id of their parent.
  const seqs = ['kids:0', 'kids'].map((id) => getStatus(id).finishedSeq);
  await sim.wait(sim.leader.replica.propose([{ type: 'purge', upTo: 0, seqs }], 0));
  const listExisting = () => FAMILY.filter((id) => find(id) !== null);
  t.same(listExisting(), ['parent', 'grandkids', 'grandkids:0']);

  await call('deleteTask', { params: { id: 'parent' } });
  t.same(listExisting(), []);
});

t.test('a workflow is not deleted while one of its members owes an undo', async (t) => {
  const { call, append, report, find, remove } = await open();
  const tasks = [
    { id: 'mail', run },
    { id: 'order', run, dependsOn: ['mail'] },
  ];
  await call('submitWorkflow', { body: { id: 'flow', tasks } });
  await report('flow:mail', 'succeeded');
  await append('flow:order', { kind: 'undoable', name: 'charge' });
  await call('cancelTask', { params: { id: 'flow:order' }, body: { force: true } });
  const ids = ['flow', 'flow:mail', 'flow:order'];
  const listLeft = () => ids.filter((id) => find(id) !== null);

  await t.rejects(remove('flow'), { code: 'taskNotFinished', message: /flow:order, whose undo/ });
  t.same(listLeft(), ids);

  await remove('flow:order');
  await remove('flow');
  t.same(listLeft(), []);
});

t.test('nothing is deleted if a descendant is unfinished, or beyond the token', async (t) => {
  const { call, remove, listExisting } = await open();
  const caller = { ...ANONYMOUS, name: 'team', role: 'submit', queues: ['work'] };
  await t.rejects(remove('parent', { caller }), { code: 'permissionDenied' });

  await call('retryTask', { params: { id: 'kids:0' } });
  await t.rejects(remove(), { code: 'taskNotFinished', message: /descendant kids:0/ });
  t.same(listExisting(), FAMILY);
});

t.test('a repeated call finishes a delete that a failover has interrupted', async (t) => {
  const { sim, find, failOver, remove, listExisting, listStored } = await open();
  sim.call(sim.leader, 'deleteTask', { params: { id: 'parent' } }).catch(() => {});
  const propose = sim.leader.replica.propose.bind(sim.leader.replica);
  sim.leader.replica.propose = (...input) =>
    find('grandkids') === null ? new Promise(() => {}) : propose(...input);
  await sim.until(() => find('grandkids') === null, 'the first descendants are gone');

  await failOver();
  t.same(listExisting(), ['parent', 'kids', 'kids:0']);
  await remove();
  t.same([listExisting(), listStored()], [[], []]);
});

t.test('the children of an earlier task with the same id stay', async (t) => {
  const { sim, call, append, report, remove, listExisting } = await open({
    limits: { retryWindowMs: 0 },
  });
  const command = { type: 'deleteTask', taskId: taskId('parent'), retryWindowMs: 0 } as const;
  await sim.wait(sim.leader.replica.propose([command], 0));
  await call('submitTask', { body: { id: 'parent', run } });
  await append('parent', { kind: 'note', name: '', payload: 'null' });
  await report('parent', 'succeeded');

  await remove();
  t.same(listExisting(), FAMILY.slice(1));
});

t.test('the members of a workflow keep only the results that a dependent needs', async (t) => {
  const { call, report, remove, listStored } = await open();
  for (const id of ['needed', 'unneeded']) {
    await call('submitWorkflow', { body: { id, tasks: [{ id: 'a', run: secretRun }] } });
    await report(`${id}:a`, 'succeeded');
  }
  await call('submitTask', { body: { run, dependsOn: ['needed'], delay: '1h' } });

  for (const id of ['needed', 'unneeded']) await remove(id);
  t.same(listStored(['needed:a', 'unneeded:a']), ['needed:a']);
});

t.test('a node shows the error of a task until a user removes the task', async (t) => {
  const { call, report, remove } = await open();
  const listErrors = async () => {
    const { lastFailures = [] } = await call('getNode', { params: { id: 'n' } });
    return lastFailures.flatMap(({ error }) => error ?? []);
  };
  await call('submitTask', { body: { id: 'stranger', run } });
  await report('stranger', 'failed');
  t.equal((await listErrors()).length, 3);

  await remove();
  t.same(await listErrors(), ['secret error of stranger']);
  await call('purgeTasks', { body: { olderThan: 0 } });
  t.same(await listErrors(), []);
});

t.test('a delete counts the descendants, but no workflows and nothing that was gone', async (t) => {
  t.equal((await (await open()).remove()).descendants, 2);

  const { remove } = await open();
  t.equal((await remove('grandkids:0')).descendants, 0);
  t.equal((await remove()).descendants, 1);
});

t.test('a delete counts the results that a failed workflow has kept', async (t) => {
  const { sim, call, report, remove, getStatus } = await open();
  const tasks = ['a', 'b', 'c'].map((id) => ({ id, run: secretRun, maxAttempts: 1 }));
  await call('submitWorkflow', { body: { id: 'flow', tasks } });
  for (const id of ['flow:a', 'flow:b']) await report(id, 'succeeded');
  await report('flow:c', 'failed');

  const seqs = [getStatus('flow:a').finishedSeq];
  await sim.wait(sim.leader.replica.propose([{ type: 'purge', upTo: 0, seqs }], 0));
  await remove('flow:b');
  t.equal((await remove('flow')).descendants, 2, 'the kept result counts, but not the deleted one');
});

for (const [when, options] of [
  ['', {}],
  [', also during an upgrade', { version: VERSION_11 }],
] as const)
  t.test(`a workflow shows only the code of a deleted member's error${when}`, async (t) => {
    const { sim, call, report, remove } = await open(options);
    await call('submitWorkflow', { body: { id: 'flow', tasks: [{ id: 'a', run: secretRun }] } });
    const errors = [{ name: 'Error', message: 'secret', code: 'noMailbox' }];
    const result = { ...NOTHING, error: 'secret', output: 'secret', errors, nonRetryable: true };
    await report('flow:a', 'failed', { result });
    await remove('flow:a');

    const { tasks } = await call('listWorkflowTasks', { params: { id: 'flow' }, query: {} });
    t.match(tasks, [{ state: 'failed', error: 'noMailbox: the error was deleted with its task' }]);

    const { state, finished: lookup } = sim.leader.replica;
    const stored = JSON.stringify(findRemains({ state, lookup }, taskId('flow:a')));
    t.equal(stored.includes('"secret"'), when !== '');
  });

for (const goneId of ['kids:0', 'kids'])
  t.test(`a parent gets an error for its children if ${goneId} is gone`, async (t) => {
    // Before the upgrade is finished, an interrupted delete does not forbid the retry.
    const { sim, call, append, report, getStatus } = await openStory({ version: VERSION_11 });
    await call('submitTask', { body: { id: 'parent', run } });
    await append('parent', startChildren('parent', 'kids', job(':0'), job(':1')));
    for (const id of ['kids:0', 'kids:1']) await report(id, 'succeeded');
    await report('parent', 'failed');

    const seqs = [getStatus(goneId).finishedSeq];
    const command = { type: 'purge', upTo: 0, seqs, rootId: taskId('parent') } as const;
    await sim.wait(sim.leader.replica.propose([command], 0));
    await call('retryTask', { params: { id: 'parent' } });
    await report('parent', 'running');

    const attempt = { task: 'parent', epoch: getStatus('parent').epoch };
    for (const query of [{ children: 'kids' }, { failedChildren: 0 }])
      await t.rejects(
        call('listResults', { params: { id: 'n' }, query: { ...attempt, ...query } }),
        {
          code: 'dependencyNotFound',
          message: new RegExp(`because ${goneId} was deleted`),
        },
      );
  });

/** An id such as a manager gives to a workflow of children. */
const flowId = (index: number): string =>
  `01a2fb4a-84ec-70e5-8b50-${String(index).padStart(12, '0')}`;

t.test('a delete names an old child that it cannot trace', async (t) => {
  const { sim, call, append, report, find, getStatus } = await openStory(DURING_UPGRADE);
  const [child, grandchild] = [`${flowId(0)}:0`, `${flowId(1)}:0`];
  const family = ['parent', child, flowId(1), grandchild];
  await call('submitTask', { body: { id: 'parent', run } });
  await append('parent', children('parent', flowId(0)));
  await append(child, children(child, flowId(1)));
  for (const id of [grandchild, child]) await report(id, 'succeeded');
  await report('parent', 'failed');
  await call('retryTask', { params: { id: 'parent' }, query: { checkpoints: 'drop' } });
  await report('parent', 'succeeded');

  const seqs = [getStatus(flowId(0)).finishedSeq];
  await sim.wait(sim.leader.replica.propose([{ type: 'purge', upTo: 0, seqs }], 0));
  await t.rejects(call('deleteTask', { params: { id: 'parent' } }), {
    code: 'descendantsUnknown',
    message: new RegExp(`quorate delete ${child}$`),
  });
  t.same(family.filter(find), family.slice(1));

  await call('deleteTask', { params: { id: child } });
  t.same(family.filter(find), []);
});

t.test(
  'a delete finds a descendant below 8 removed generations, and names a deeper one',
  async (t) => {
    for (const depth of [9, 10]) {
      const { sim, call, append, report, find, getStatus } = await openStory(
        { managers: 1 },
        { slots: 16 },
      );
      const line = ['root', ...times(depth, (index) => `${flowId(index)}:0`)];
      await call('submitTask', { body: { id: 'root', run } });
      for (let index = 0; index < depth; index++)
        await append(line[index] as string, children(line[index] as string, flowId(index)));
      for (const id of line.toReversed()) await report(id, 'succeeded');

      // Everything between the root and the deepest child expires.
      const deepest = line.at(-1) as string;
      const seqs = times(2 * depth - 1, (index) => getStatus(deepest).finishedSeq + 1 + index);
      await sim.wait(sim.leader.replica.propose([{ type: 'purge', upTo: 0, seqs }], 0));

      const deleted = call('deleteTask', { params: { id: 'root' } });
      if (depth === 9) t.match([await deleted, find(deepest)], [{ descendants: 1 }, null]);
      else
        await t.rejects(deleted, {
          code: 'descendantsUnknown',
          message: new RegExp(`delete ${deepest}$`),
        });
    }
  },
);

t.test('the delete of a deep child does not suspect the children of its sibling', async (t) => {
  const { sim, call, append, report, find, getStatus } = await openStory({}, { slots: 16 });
  const line = ['root', ...times(9, (index) => `${flowId(index)}:0`)];
  await call('submitTask', { body: { id: 'root', run } });
  for (const [index, id] of line.slice(0, -1).entries())
    await append(id, children(id, flowId(index)));
  await append(`${flowId(8)}:0`, startChildren(`${flowId(8)}:0`, 'last', job(':0'), job(':1')));
  for (const index of [0, 1]) await append(`last:${index}`, children(`last:${index}`, `k${index}`));
  for (const id of ['k0:0', 'k1:0', 'last:0', 'last:1', ...line.toReversed()])
    await report(id, 'succeeded');

  // The workflow of its own children expires, and so does the whole line above it.
  const above = times(2 * line.length, (index) => getStatus('last').finishedSeq + index);
  const seqs = [getStatus('k0').finishedSeq, ...above];
  await sim.wait(sim.leader.replica.propose([{ type: 'purge', upTo: 0, seqs }], 0));

  t.match(await call('deleteTask', { params: { id: 'last:0' } }), { descendants: 1 });
  t.ok(find('k1:0'));
});

for (const depth of [1, 9])
  t.test(`a stranger with an id like that of a child is no stray (depth ${depth})`, async (t) => {
    const { sim, call, append, report, find } = await openStory(DURING_UPGRADE, { slots: 16 });
    await call('finishUpgrade', { body: {} });
    await sim.until(() => sim.leader.replica.state.removals.incompleteUntil > 0, 'the upgrade');

    const line = ['order:17', ...times(depth, (index) => `${flowId(index)}:0`)];
    for (const id of ['root', 'order:17']) await call('submitTask', { body: { id, run } });
    for (const [index, id] of line.slice(0, -1).entries())
      await append(id, children(id, flowId(index)));
    for (const id of line.toReversed()) await report(id, 'succeeded');

    // A fresh retry makes the delete search for the children of the forgotten history.
    await append('root', startChildren('root', 'kids', job(':0')));
    await report('kids:0', 'succeeded');
    await report('root', 'failed');
    await call('retryTask', { params: { id: 'root' }, query: { checkpoints: 'drop' } });
    await report('root', 'succeeded');

    t.match(await call('deleteTask', { params: { id: 'root' } }), { descendants: 1 });
    t.ok(find(`${flowId(0)}:0`));
  });
