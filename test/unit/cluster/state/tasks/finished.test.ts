/** The cache of stored packs (src/cluster/state/tasks/finished.ts). */
import {
  findFinished,
  findSlot,
  readPack,
  Slot,
} from '../../../../../src/cluster/state/tasks/finished.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import { Replica, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

function apply(replica: Replica, ...commands: Command[]): void {
  replica.apply({ at: 1000, commands }, replica.state.revision + 1);
}

/** Stores the cancelled tasks `t0`, `t1` and so on. */
function openReplica(count: number, reason = 'no longer needed') {
  const replica = new Replica();
  for (let order = 0; order < count; order++)
    apply(replica, submit(`t${order}`), { type: 'cancel', taskId: taskId(`t${order}`), reason });
  replica.write();

  const reads: string[] = [];
  const lookup = (key: string): Uint8Array | undefined => {
    reads.push(key);
    return replica.finished(key);
  };
  const exists = (id: string): boolean =>
    findFinished(replica.state.finished, taskId(id), lookup) !== null;
  return { replica, reads, exists };
}

t.test('the tasks of one pack share a read, also across log entries', async (t) => {
  const { replica, reads, exists } = openReplica(70);
  t.ok(exists('t0'));
  apply(replica, submit('other'));
  t.ok(exists('t63'));
  t.equal(reads.length, 1);
});

t.test('a pack that has left the cache and then changes is not read in its old form', async (t) => {
  const { replica, exists } = openReplica(70);
  const { finished } = replica.state;
  const slot = findSlot(finished, taskId('t0'), replica.finished) as Slot;
  finished.cache.packs.clear();
  t.ok(exists('t0'), 'the cache has a second copy of the pack');

  Slot.replace(finished, [[slot, { state: 'empty', heldUntil: 0, task: null }]]);
  replica.write();
  t.equal(readPack(finished, 1, replica.finished).header.states[0], 'empty');
});

t.test('the cache keeps only a few megabytes of large tasks', async (t) => {
  const { reads, exists } = openReplica(200, 'x'.repeat(40_000));
  for (let order = 0; order < 200; order++) exists(`t${order}`);
  reads.length = 0;

  t.same([exists('t198'), reads.length], [true, 0]);
  t.same([exists('t0'), reads.length], [true, 1]);
});
