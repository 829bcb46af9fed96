/**
 * The event log: what it contains, what it never contains, and how much of it is kept.
 *
 * The recorder has two logs: `all`, and `users` for what people did. A log is stored in packs of
 * events, numbered from `first` to `last`. An event's position is the revision of its batch and its
 * index in that batch. `changesIn` reads a whole log, an `EventTail` reads on from a position, and
 * both look up written packs with `replica.finished`.
 */

import { EventReader } from '../../../../../src/cluster/codec/event-reader.ts';
import {
  ALL_EVENTS_PREFIX,
  eventPackKey,
  USER_EVENTS_PREFIX,
} from '../../../../../src/cluster/codec/records.ts';
import { EventTail } from '../../../../../src/cluster/queries/events.ts';
import { StateRestorer } from '../../../../../src/cluster/state/restore.ts';
import { createState } from '../../../../../src/cluster/state/state.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { type Event, getEventType } from '../../../../../src/model/event.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import { withOptions } from '../../../../../src/model/tasks/spec.ts';
import {
  Cluster,
  changesIn,
  handler,
  Replica,
  submit,
} from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const lineOf = (change: Event): string =>
  [
    change.revision,
    change.index,
    change.actor ?? '-',
    change.action,
    getEventType(change),
    change.id,
    change.before ?? '-',
    change.node ?? '-',
  ].join(' ');
const eventLines = ({ leader }: Cluster): string[] =>
  changesIn(leader.state.recorder.all, leader.finished).map(lineOf);

/** Writes the replica's changes to its records. */
function flush(replica: Replica): void {
  replica.take();
  replica.durable();
}

const token = {
  id: 'k1',
  role: 'submit',
  name: 'ci',
  hash: 'x',
  createdAt: 1,
  expiresAt: null,
} as const;

t.test(
  'each change records the actor, the action, the object and its previous state',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', { maxAttempts: 2, backoff: { delay: 0 } });
    cluster.apply(submit('b'), {
      ...submit('c'),
      task: withOptions((submit('c') as Extract<Command, { type: 'submit' }>).task, {
        submittedBy: 'ci',
      }),
    } as Command);

    cluster.register('n');
    cluster.place(1);
    cluster.report('a', 'running');
    cluster.report('a', 'running');
    cluster.report('a', 'failed', { error: 'no' });

    cluster.apply({ type: 'cancel', taskId: taskId('b'), reason: '', actor: 'alice' });
    cluster.place(1);
    cluster.apply(
      { type: 'cancel', taskId: taskId('a'), reason: '', actor: 'alice' },
      { type: 'setDraining', nodeId: nodeId('n'), draining: true, actor: 'alice' },
    );

    cluster.apply({
      type: 'loseNode',
      nodeId: nodeId('n'),
      session: cluster.node('n').session,
      reason: 'silent',
    });
    cluster.apply(
      { type: 'removeNode', nodeId: nodeId('n'), actor: 'alice' },
      { type: 'removeNode', nodeId: nodeId('n'), actor: 'alice' },
    );

    cluster.apply(
      { type: 'putToken', token, actor: 'root' },
      { type: 'removeToken', id: 'k1', actor: 'root' },
      { type: 'pruneCa', actor: 'root' },
    );
    cluster.apply(
      { type: 'note', action: 'removeManager', kind: 'manager', id: 'm3', actor: 'root' },
      { type: 'tick' },
    );

    // Each call above is one revision. The repeated report (6) and removal (12) record nothing.
    t.same(eventLines(cluster), [
      '1 0 anybody submit task.pending a - -',
      '2 0 anybody submit task.pending b - -',
      '2 1 ci submit task.pending c - -',
      '3 0 worker n registerNode node.ready n - -',
      '4 0 - assign task.assigned a pending n',
      '5 0 worker n report task.running a assigned n',
      '7 0 worker n report task.pending a running n',
      '8 0 alice cancel task.cancelled b pending -',
      '9 0 - assign task.assigned a pending n',
      '10 0 alice cancel task.changed a assigned n',
      '10 1 alice setDraining node.draining n ready -',
      '11 0 - loseNode task.cancelled a assigned n',
      '11 1 - loseNode node.lost n draining -',
      '12 0 alice removeNode node.removed n lost -',
      '13 0 root putToken token.submit ci - -',
      '13 1 root removeToken token.removed ci submit -',
      '13 2 root pruneCa ca.changed  - -',
      '14 0 root removeManager manager.changed m3 - -',
    ]);

    const { recorder } = cluster.leader.state;
    t.same(
      changesIn(recorder.users, cluster.leader.finished).map(lineOf),
      eventLines(cluster).filter((line) => /alice|root/.test(line)),
      'changes by people are also in a separate record, at the same positions',
    );
  },
);

t.test(
  'retries, pauses, replacements by key and deadlines are recorded under their own names',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', { maxAttempts: 1 });
    cluster.register('n');
    cluster.place(1);
    cluster.report('a', 'failed', { error: 'no' });

    cluster.apply({ type: 'retry', taskId: taskId('a'), actor: 'alice' }, submit('b'));
    cluster.apply(
      { type: 'pause', queue: 'noop', actor: 'alice' },
      { type: 'pause', queue: null, actor: 'alice' },
      { type: 'resume', queue: null, actor: 'alice' },
    );

    const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } as const;
    cluster.submit('c', { unique });
    cluster.submit('d', { unique });

    cluster.submit('e', { startDeadline: cluster.at + 10 });
    cluster.wait(20).one({ type: 'tick' }, 'ok');

    t.same(eventLines(cluster).slice(4), [
      '5 0 alice retry task.pending a failed -',
      '5 1 anybody submit task.pending b - -',
      '6 0 alice pause queue.paused noop active -',
      '6 1 alice pause cluster.paused  active -',
      '6 2 alice resume cluster.active  paused -',
      '7 0 anybody submit task.pending c - -',
      '8 0 anybody submit task.cancelled c pending -',
      '8 1 anybody submit task.pending d - -',
      '9 0 anybody submit task.pending e - -',
      '10 0 - deadline task.failed e pending -',
    ]);
  },
);

t.test('the record contains no inputs, outputs or env values', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { run: { ...handler, input: { card: 'SECRET-1' } } });
  cluster.submit('b', { run: { type: 'exec', argv: ['SECRET-2'], env: { KEY: 'SECRET-3' } } });
  cluster.place();
  cluster.report('a', 'succeeded', { value: 'SECRET-4', output: 'SECRET-5' });
  cluster.report('b', 'failed', { error: 'SECRET-6' });
  cluster.apply({ type: 'cancel', taskId: taskId('b'), reason: 'SECRET-7', actor: 'alice' });

  flush(cluster.leader);

  const packs = [...cluster.leader.records].filter(
    ([key]) => key.startsWith(ALL_EVENTS_PREFIX) || key.startsWith(USER_EVENTS_PREFIX),
  );
  t.ok(packs.length > 0);
  for (const [key, value] of packs)
    t.notMatch(Buffer.from(value).toString('latin1'), /SECRET/, key);
});

/** Produces about 200 bytes of changes per call. PERF: it does not scan the unfinished tasks. */
const submitEight = (replica: Replica, index: number, atMs: number): void => {
  const commands: Command[] = Array.from({ length: 8 }, (_, at) => submit(`task-${index}-${at}`));
  replica.applyUnchecked({ at: atMs, commands }, index);
};

t.test(
  'changes beyond the age or size limit are dropped pack by pack, but changes by users are kept',
  async (t) => {
    // First only the size is limited, and then only the age. Batch n has the time n.
    for (const retention of [
      { ageMs: 1e12, maxBytes: 20_000 },
      { ageMs: 500, maxBytes: 1e12 },
    ]) {
      const replica = new Replica();
      replica.state = createState(retention);
      replica.apply(
        {
          at: 1,
          commands: [
            { type: 'note', action: 'promoteManager', kind: 'manager', id: 'm', actor: 'alice' },
          ],
        },
        1,
      );

      for (let index = 2; index < 1500; index++) {
        submitEight(replica, index, index);
        if (index % 10 === 0) flush(replica);
      }

      const { all, users } = replica.state.recorder;
      const packs = [...replica.records.keys()].filter((key) => key.startsWith(ALL_EVENTS_PREFIX));
      t.ok(
        packs.length > 3 && packs.length <= all.last - all.first + 1,
        `dropped packs are deleted: ${packs.length} packs`,
      );
      t.ok(all.first > 10, `${all.first}`);
      t.equal(
        packs.reduce((sum, key) => sum + (replica.records.get(key) as Uint8Array).length, 0) <=
          all.bytes,
        true,
      );

      const changes = changesIn(all, replica.finished);
      const first = changes[0] as Event;
      t.ok(all.begin.revision < first.revision, 'the record begins after the dropped changes');
      t.equal(changes.length, (1500 - first.revision) * 8, 'and has no gap');
      // Only whole packs are dropped, so somewhat more than the limit may remain.
      if (retention.maxBytes < 1e12) t.ok(all.bytes < retention.maxBytes + 20_000, `${all.bytes}`);
      else
        t.ok(
          first.at > 1500 - retention.ageMs - 400 && first.at <= 1500 - retention.ageMs,
          `${first.at}`,
        );
      t.equal(changesIn(users, replica.finished)[0]?.action, 'promoteManager');
    }
  },
);

t.test(
  'a reader in the dropped part of the record is told so, and a reader after it continues',
  async (t) => {
    const replica = new Replica();
    replica.state = createState({ ageMs: 1e12, maxBytes: 10_000 });
    const { all } = replica.state.recorder;
    submitEight(replica, 1, 1);

    // This reader stops within the first pack, which is dropped below.
    const lost = new EventTail(all, { revision: 1, index: 3 }, {}, replica.finished);
    t.equal(lost.next(5).length, 2);
    const early = new EventTail(all, { revision: 1, index: 0 }, {}, replica.finished);
    t.equal(early.next(100).length, 8);
    t.ok(early.atEnd);

    let next = 2;
    const submitUntil = (until: () => boolean): void => {
      for (; !until(); next++) {
        submitEight(replica, next, next);
        if (next % 10 === 0) flush(replica);
      }
    };

    submitUntil(() => all.first > 1);
    t.ok(lost.isTruncated);

    const edge = new EventTail(all, all.begin, {}, replica.finished);
    t.notOk(edge.isTruncated, 'a reader at the new beginning has missed nothing');
    const [change] = edge.next(1);
    t.equal(change?.revision, all.begin.revision + 1);
  },
);

t.test(
  'readers at the end share the same objects, and one that stops inside a pack can resume there later',
  async (t) => {
    const replica = new Replica();
    const { all } = replica.state.recorder;
    const begin = { revision: 0, index: 0 };
    const [one, other, slow] = [0, 1, 2].map(
      () => new EventTail(all, begin, {}, replica.finished),
    ) as [EventTail, EventTail, EventTail];
    const read: Event[] = [];
    const readSlowly: Event[] = [];

    for (let index = 1; index <= 200; index++) {
      submitEight(replica, index, index);
      const found = one.next(100);
      read.push(...found);
      t.ok(other.next(100).every((change, at) => change === found[at]));
      if (index <= 5) readSlowly.push(...slow.next(7));
      if (index % 20 === 0) flush(replica);
    }

    t.ok(all.last > 3, `${all.last}`);
    while (!slow.atEnd) readSlowly.push(...slow.next(7));
    t.same(read, changesIn(all, replica.finished));
    t.same(readSlowly, read);
  },
);

t.test('a search skips packs that do not mention the search term', async (t) => {
  const replica = new Replica();
  for (let index = 1; index < 400; index++) {
    submitEight(replica, index, index);
    if (index % 20 === 0) flush(replica);
  }

  const { all } = replica.state.recorder;
  const found = changesIn(all, replica.finished, { task: 'task-250-3' });
  t.same(found.map(lineOf), ['250 3 anybody submit task.pending task-250-3 - -']);
  t.same(changesIn(all, replica.finished, { task: 'task-999-3' }), []);
  t.same(changesIn(all, replica.finished, { types: ['node'] }), []);
  t.equal(changesIn(all, replica.finished, { types: ['node', 'task.pending'] }).length, 399 * 8);
});

t.test(
  'a state from before the event log existed starts the record at its current revision',
  async (t) => {
    const replica = new Replica();
    submitEight(replica, 7, 7);
    flush(replica);

    // Only the metadata (m) and the tasks (t/) are loaded, without any events.
    const restore = new StateRestorer();
    for (const key of ['m', ...[...replica.records.keys()].filter((each) => each.startsWith('t/'))])
      restore.add(key, replica.records.get(key) as Uint8Array);
    t.same(restore.finish().recorder.all.begin, { revision: 8, index: 0 });
  },
);

t.test('reading a damaged pack throws', async (t) => {
  const replica = new Replica();
  submitEight(replica, 1, 1);
  flush(replica);

  const pack = replica.records.get(eventPackKey(ALL_EVENTS_PREFIX, 1)) as Uint8Array;
  t.throws(() => new EventReader().read(pack.subarray(0, pack.length - 1)), { code: 'damaged' });
  t.throws(() => new EventReader().read(Uint8Array.from([9, 0, 0])), { code: 'unknownVersion' });
});

t.test('an undrain and a drain in one revision are read as one postponement', async (t) => {
  const cluster = new Cluster();
  const set = (id: string, draining: boolean, actor = 'ann'): Command => ({
    type: 'setDraining',
    nodeId: nodeId(id),
    draining,
    actor,
  });
  for (const id of ['n', 'o']) cluster.register(id);
  cluster.apply(set('n', true));
  cluster.apply(set('n', false), set('n', true));
  cluster.apply(set('n', false), set('n', true, 'bob'));
  cluster.apply(set('n', false), set('o', true));
  cluster.apply(set('o', false));
  cluster.apply(set('o', true));

  const { state, finished } = cluster.leader;
  const { all } = state.recorder;
  const lines = [
    'node.draining n ready',
    'node.draining n draining',
    ...['node.ready n draining', 'node.draining n ready'],
    ...['node.ready n draining', 'node.draining o ready'],
    ...['node.ready o draining', 'node.draining o ready'],
  ];
  for (const max of [1, 2, 3, 100]) {
    const tail = new EventTail(all, all.begin, { action: 'setDraining' }, finished);
    const read: Event[] = [];
    while (!tail.atEnd) read.push(...tail.next(max));
    t.same(
      read.map((event) => `${getEventType(event)} ${event.id} ${event.before}`),
      lines,
      `${max} at a time`,
    );
  }
  t.equal(changesIn(all, finished, { action: 'setDraining', types: ['node.ready'] }).length, 3);
});
