/**
 * In a large backlog, the texts of tasks (such as inputs and labels) are kept only on disk. These
 * tests cover when texts leave memory, and towards which limit they count.
 *
 * Each task here has an input of 2 kB, and the state is limited to 2 MiB. Tasks are stored together
 * in records called *packs*. `replica.take()` starts a write, and `replica.durable()` completes it.
 */
import { randomBytes } from 'node:crypto';
import { encodeUnfinishedPack, splitKey } from '../../../../../src/cluster/codec/records.ts';
import { reconcile } from '../../../../../src/cluster/salvage/reconcile.ts';
import { Records } from '../../../../../src/cluster/salvage/records.ts';
import { hasTexts, readTexts } from '../../../../../src/cluster/state/tasks/inputs-on-disk.ts';
import { residentBytes, stateBytes } from '../../../../../src/cluster/state/usage.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { ClusterSettings } from '../../../../../src/model/settings.ts';
import type { Task } from '../../../../../src/model/task.ts';
import { Cluster, handler, Replica, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const MIB = 1 << 20;
const toInput = (id: string): string => id.padEnd(2000, '.');
const submitReminder = (id: string, options: Parameters<typeof submit>[1] = {}): Command =>
  submit(id, { run: { ...handler, input: toInput(id) }, labels: { id }, delay: 1e9, ...options });

function open(settings: Partial<ClusterSettings>) {
  const replica = new Replica();
  const apply = (...commands: Command[]) => replica.applyUnchecked({ at: 1, commands }).outcomes;
  const find = (id: string) => replica.state.tasks.get(taskId(id)) as Task;
  apply({ type: 'updateSettings', settings: { maxStateBytes: 2 * MIB, ...settings } });

  let next = 0;
  return {
    replica,
    apply,
    find,
    read: (id: string) => JSON.parse(readTexts(replica.state, find(id)).input as string),
    /** Returns the outcome of the last submit. */
    fill: (length: number) =>
      apply(...Array.from({ length }, () => submitReminder(`t${next++}`))).at(-1),
    write(): void {
      replica.take();
      replica.durable();
    },
  };
}

t.test('texts leave memory only in a large backlog, and only once they are on disk', async (t) => {
  const { replica, fill, find, read, write } = open({});
  fill(100);
  write();
  t.ok(hasTexts(find('t0')));

  fill(900);
  replica.take();
  fill(1);
  t.ok(hasTexts(find('t0')));

  replica.durable();
  t.same([hasTexts(find('t0')), hasTexts(find('t1000'))], [false, true]);

  write();
  const { state } = replica;
  t.equal(state.tasks.texts.heldBytes, 0);
  t.ok([...state.tasks.values()].every(({ id }) => read(id) === toInput(id)));
  t.ok(residentBytes(state) <= stateBytes(state), 'what was read back stays within the budget');

  replica.restart();
  t.equal(replica.state.tasks.texts.heldBytes, 0);
  t.equal(stateBytes(replica.state), stateBytes(state));
});

t.test('a task that replaces another does not get its cached texts', async (t) => {
  const { apply, fill, find, read, write } = open({});
  const unique = { key: 'k', ttl: 0, onConflict: 'coalesce' } as const;
  apply(submitReminder('old', { unique }));
  fill(300);
  write();
  t.equal(read('old'), toInput('old'));

  apply(submitReminder('new', { unique }));
  write();
  // The new task has taken over the first place in the queue.
  t.same([find('new').queuedSeq, hasTexts(find('new')), read('new')], [1, false, toInput('new')]);
});

t.test('texts are found while their pack is split, and after it is joined', async (t) => {
  const cluster = new Cluster();
  cluster.register('n', { capacity: { slots: 1 } });
  cluster.apply(submitReminder('large', { delay: 0 }), submitReminder('waiting'));
  cluster.place();

  // A pack above 4 MiB is split into one record for each task, with a key that ends in a minus.
  cluster.report('large', 'failed', { error: 'x'.repeat(4 * MIB) });
  const isSplit = () => [...cluster.restarted.records.keys()].some((key) => key.endsWith('-'));
  t.ok(isSplit());

  cluster.one({ type: 'cancel', taskId: taskId('large'), reason: '' }, 'ok');
  t.notOk(isSplit());
  cluster.one(submitReminder('waiting'), 'existing');
});

t.test('texts are found after a salvage has brought back a part of a split pack', async (t) => {
  const { replica, fill, find, read, write } = open({});
  fill(300);
  write();

  // A salvage rebuilds the state from a damaged disk. Here it finds t3 both in its pack and alone.
  const records = new Records();
  for (const [key, value] of replica.records) records.set(key, value);
  const task = readTexts(replica.state, find('t3'));
  records.set(splitKey(task.queuedSeq), encodeUnfinishedPack([task]));
  reconcile(records, replica.state.revision);
  for (const [key, readRecord] of records.readers) replica.records.set(key, readRecord());
  replica.state = replica.restore();

  t.notOk(hasTexts(find('t3')));
  t.same(['t2', 't3', 't4'].map(read), ['t2', 't3', 't4'].map(toInput));
});

t.test('large inputs at their limit leave a twentieth of it to small ones', async (t) => {
  const { replica, apply, fill } = open({ maxPayloadStorageBytes: MIB });
  const input = randomBytes(MIB - 1000);
  t.match(apply(submit('large', { run: { ...handler, input } })), [{ code: 'submitted' }]);
  t.match(fill(30), { code: 'stateFull', of: 'payloads' });
  // A twentieth of 1 MiB holds the texts of 24 small tasks.
  t.equal(replica.state.tasks.size, 1 + 24);
});
