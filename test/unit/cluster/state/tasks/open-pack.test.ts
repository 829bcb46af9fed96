/**
 * The newest record of finished tasks, called the *open pack*, takes further tasks after it has been
 * written (src/cluster/state/tasks/finished.ts).
 */
import type { Entry } from '../../../../../raft/entry.ts';
import { logIndex, NO_TERM } from '../../../../../raft/ids.ts';
import { decodeFinishedHeader, finishedKey } from '../../../../../src/cluster/codec/records.ts';
import { encodeBatch } from '../../../../../src/cluster/commands/command-batch.ts';
import { FinishedSearch } from '../../../../../src/cluster/queries/tasks/finished-search.ts';
import { ANY_TASK } from '../../../../../src/cluster/queries/tasks/list.ts';
import { findTask } from '../../../../../src/cluster/queries/views.ts';
import { takeChanges } from '../../../../../src/cluster/state/dirty-set.ts';
import { FinishedPreload } from '../../../../../src/cluster/state/restore.ts';
import { readRecord } from '../../../../../src/cluster/state/tasks/finished.ts';
import { salvageState } from '../../../../../src/manager/bootstrap/salvage-state.ts';
import { DigestBuilder } from '../../../../../src/manager/replica/digest.ts';
import { EVERYTHING } from '../../../../../src/model/access/scope.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { Head } from '../../../../../storage/head.ts';
import { Replica, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const finish = (id: string): Command[] => [
  submit(id, { labels: { order: id } }),
  { type: 'cancel', taskId: taskId(id), reason: `the secret of ${id}` },
];
const remove = (id: string): Command => ({
  type: 'deleteTask',
  taskId: taskId(id),
  retryWindowMs: 60_000,
});

function apply(replica: Replica, ...commands: Command[]): void {
  replica.apply({ at: 1000, commands }, replica.state.revision + 1);
}

const findState = ({ state, finished }: Replica, id: string): string | null =>
  findTask(state, taskId(id), finished)?.status.state ?? null;

const listPacks = ({ records }: Replica) => [...records].filter(([key]) => key.startsWith('f/'));

const countTasksInPacks = (replica: Replica): number[] =>
  listPacks(replica).map(([, value]) => decodeFinishedHeader(value).ids.length);

function digestPacks(replica: Replica): string {
  const builder = new DigestBuilder(replica.state.version.number);
  for (const [key, value] of listPacks(replica)) builder.add(key, value);
  return builder.finish(1).hash;
}

/** Loads the state as a start does. `Replica.restart` loads it as after a snapshot. */
function start(replica: Replica): void {
  replica.write();
  const records = [...replica.records].sort(([a], [b]) => (a < b ? -1 : 1));
  const preload = new FinishedPreload();
  const visit = preload.begin();
  for (const [key, value] of records) visit(key, value);
  replica.state = replica.restore(preload.take());
}

const PAUSES: Record<string, (replica: Replica) => void> = {
  write: (replica) => replica.write(),
  snapshot: (replica) => replica.restart(),
  start,
};

for (const [name, pause] of Object.entries(PAUSES)) {
  t.test(`a pack becomes full, although a ${name} follows each task`, async (t) => {
    const replica = new Replica();
    for (let order = 0; order < 70; order++) {
      apply(replica, ...finish(`t${order}`));
      pause(replica);
    }
    t.same(countTasksInPacks(replica), [64, 6]);
  });

  t.test(`a search finds the label of a task that joins the pack after a ${name}`, async (t) => {
    const replica = new Replica();
    // A summary with this many labels is compacted when its pack is closed.
    for (let order = 0; order < 40; order++) apply(replica, ...finish(`t${order}`));
    pause(replica);
    apply(replica, ...finish('late'));

    const { finished } = replica.state;
    const label = { name: 'order', value: 'late' };
    const search = new FinishedSearch({ ...ANY_TASK, scope: EVERYTHING, label });
    const packs = finished.heads.map((head) => search.readPack(finished, head, replica.finished));
    t.same(
      packs.map((pack) => pack?.header.ids.at(-1)),
      ['late'],
    );
  });

  t.test(`a task that is deleted or retried after a ${name} does not come back`, async (t) => {
    const steps: Command[][] = [
      [...finish('deleted'), ...finish('retried'), ...finish('kept')],
      [remove('deleted')],
      finish('later'),
      [{ type: 'retry', taskId: taskId('retried') }],
      finish('last'),
    ];
    const [replica, neverPaused] = [new Replica(), new Replica()];
    for (const commands of steps) {
      apply(replica, ...commands);
      pause(replica);
      apply(neverPaused, ...commands);
    }
    replica.restart();
    neverPaused.write();

    t.same(
      ['deleted', 'retried', 'kept', 'last'].map((id) => findState(replica, id)),
      [null, 'pending', 'cancelled', 'cancelled'],
    );
    t.notMatch(
      Buffer.from(readRecord(1, replica.finished)).toString(),
      /secret of (deleted|retried)/,
    );
    t.equal(digestPacks(replica), digestPacks(neverPaused));
  });
}

t.test('an older pack is not continued after the newest pack has been purged', async (t) => {
  const replica = new Replica();
  const large = { run: { type: 'exec', argv: ['x'.repeat(40_000)] } } as const;
  apply(replica, ...finish('old'), submit('large', large), ...finish('large').slice(1));
  apply(replica, ...finish('newest'));
  // Without the large task, the first pack has room again.
  apply(replica, { type: 'purge', upTo: 0, seqs: [2, 3] });
  replica.restart();

  apply(replica, ...finish('next'));
  replica.restart();
  t.same(
    listPacks(replica).map(([key]) => key),
    [finishedKey(1), finishedKey(4)],
  );
});

t.test('salvage keeps every task if a write in the middle of a pack is lost', async (t) => {
  const replica = new Replica();
  apply(replica, ...finish('a'));
  replica.write();
  const records = new Map([...replica.records].map(([key, value]) => [key, () => value]));

  const toHead = (index: number) => ({ sequence: index, applied: { index } }) as unknown as Head;
  const entries = new Map<number, () => Entry>();
  const batches = [finish('b'), [...finish('c'), ...finish('d'), remove('b')]].map((commands) => {
    apply(replica, ...commands);
    const index = logIndex(replica.state.revision);
    const data = encodeBatch({ at: 1000, commands });
    entries.set(index, () => ({ index, term: NO_TERM, kind: 'command', data }));
    return { head: toHead(index), changes: takeChanges(replica.state).changes };
  });

  const salvaged = await salvageState({
    identity: null,
    records,
    head: toHead(1),
    batches: batches.slice(1),
    entries,
    lastIndex: 3,
    hasUnknownEnd: false,
    term: 1,
    hasLostRecords: () => false,
    findings: [],
  });
  t.same(
    ['a', 'b', 'c', 'd'].map(
      (id) => findTask(salvaged.state, taskId(id), salvaged.records.get)?.status.state ?? null,
    ),
    ['cancelled', null, 'cancelled', 'cancelled'],
  );
  t.equal(salvaged.isComplete, true);
});
