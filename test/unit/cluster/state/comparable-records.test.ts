/**
 * The digest by which managers compare their states. It covers the content, not the layout.
 *
 * A *pack* is a record with several tasks or events. The keys of packs begin with t/ for unfinished
 * tasks, f/ for finished ones, and h/ or hp/ for events.
 */

import * as codec from '../../../../src/cluster/codec/records.ts';
import { COMPARED_RANGES } from '../../../../src/cluster/state/comparable-records.ts';
import { RESTORE_RANGES } from '../../../../src/cluster/state/restore.ts';
import { closePack } from '../../../../src/cluster/state/tasks/finished.ts';
import { DigestBuilder } from '../../../../src/manager/replica/digest.ts';
import type { Command } from '../../../../src/model/command.ts';
import { revision, taskId } from '../../../../src/model/ids.ts';
import { NODE_SPEC } from '../../../../src/model/node.ts';
import { versionsOf } from '../../../../src/model/options/option.ts';
import { QUEUE_ROWS } from '../../../../src/model/options/queue.ts';
import { QUEUE_SETTINGS } from '../../../../src/model/queue.ts';
import { NEW_SCHEDULE } from '../../../../src/model/schedule.ts';
import { DEFAULT_SETTINGS } from '../../../../src/model/settings.ts';
import {
  type FullTask,
  NEW_ATTEMPT,
  NEW_STATUS,
  NO_RESULT,
  STORED_OPTIONS,
} from '../../../../src/model/task.ts';
import { createTask, withOptions, withStatus } from '../../../../src/model/tasks/spec.ts';
import { BLANK_SPEC, Replica, submit, VERSION_10 } from '../../../support/cluster/replicas.ts';
import { setQueue } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

type Records = Iterable<readonly [string, Uint8Array]>;

function digestOf(records: Records, clusterVersion = 1): string {
  const builder = new DigestBuilder(clusterVersion);
  for (const [key, value] of records)
    if (COMPARED_RANGES.some(({ gte, lt }) => key >= gte && key < lt)) builder.add(key, value);
  return builder.finish(1).hash;
}

const json = (value: unknown): Uint8Array =>
  Buffer.from(String.fromCharCode(codec.RECORD_VERSION) + JSON.stringify(value));
const pack = (...tasks: FullTask[]): Records => [['t/0', codec.encodeUnfinishedPack(tasks)]];
const SPEC = { ...BLANK_SPEC, id: taskId('a') };
const TASK: FullTask = createTask(SPEC, { at: 0, revision: revision(0) }, 0);

t.test('the digest does not depend on when and how a replica writes', async (t) => {
  const ids = Array.from({ length: 150 }, (_, n) => taskId(`t${n}`));
  const commands: Command[] = [
    ...ids.map((id, n) =>
      submit(id, { run: { type: 'handler', name: 'w', input: 'x'.repeat(n * 20) } }),
    ),
    ...ids.slice(0, 100).map((id): Command => ({ type: 'cancel', taskId: id, reason: 'no' })),
    { type: 'retry', taskId: taskId('t50') },
    { type: 'deleteTask', taskId: taskId('t60'), retryWindowMs: 60_000 },
    { type: 'purge', upTo: 10, seqs: [20, 21, 22, 23, 24, 25, 26, 27] },
  ];

  const replicas = [1, 7, commands.length].map((writeEvery) => {
    const replica = new Replica();
    for (const [n, command] of commands.entries()) {
      replica.apply({ at: 1000 + n, commands: [command] }, n + 1);
      if (n % writeEvery !== 0) continue;
      // Start a write of the changed records, and complete it.
      replica.take();
      replica.durable();
      if (writeEvery === 7) replica.restart();
      closePack(replica.state.finished);
    }
    replica.restart();
    return replica.records;
  });

  t.equal(new Set(replicas.map(({ size }) => size)).size, 3, 'their records differ');
  t.equal(new Set(replicas.map((records) => digestOf(records))).size, 1);

  const records = replicas[0] as Map<string, Uint8Array>;
  const whole = digestOf(records);
  const ignored = [...records.keys()].filter(
    (key) => digestOf([[key, records.get(key) as Uint8Array]]) === digestOf([]),
  );
  t.same(
    ignored.filter((key) => !/^hp?\//.test(key)),
    [],
    'all records but event packs count',
  );

  /** The records, with one text replaced in each pack of finished tasks. */
  const edit = (from: string, to: string): Records =>
    Array.from(records, ([key, value]) => [
      key,
      key.startsWith('f/') ? Buffer.from(Buffer.from(value).toString().replace(from, to)) : value,
    ]);
  t.equal(digestOf(edit('', '')), whole);
  t.not(
    digestOf(edit('"error":"no"', '"error":"on"')),
    whole,
    'the results of finished tasks count',
  );
});

t.test('every kind of entity counts, also one that this build does not know', async (t) => {
  for (const { gte, lt } of [...RESTORE_RANGES, { gte: 'new/', lt: 'new0' }]) {
    t.ok(
      COMPARED_RANGES.some((range) => range.gte <= gte && lt <= range.lt),
      `${gte} is scanned`,
    );
    t.not(digestOf([[gte, Uint8Array.of(1)]]), digestOf([[gte, Uint8Array.of(2)]]), gte);
  }
});

t.test('the key and values of an unknown record count, but not the order of fields', async (t) => {
  const digestOfRecord = (key: string, value: unknown): string => digestOf([[key, json(value)]]);
  t.equal(digestOfRecord('new/1', { a: 1, b: [2] }), digestOfRecord('new/1', { b: [2], a: 1 }));
  t.not(digestOfRecord('new/1', { a: 1, b: [2] }), digestOfRecord('new/1', { a: 1, b: [3] }));
  t.not(digestOfRecord('new/1', { a: 1 }), digestOfRecord('new/2', { a: 1 }));
});

t.test('every field of every table counts, unless it has its default', async (t) => {
  const schedule = { id: 's', task: BLANK_SPEC };
  // A table maps fields to their defaults. `toRecords` stores an entity with the given fields.
  const tables: Record<string, [table: object, toRecords: (fields: object) => Records]> = {
    option: [STORED_OPTIONS, (fields) => pack({ ...TASK, ...withOptions(SPEC, fields) })],
    status: [NEW_STATUS, (fields) => pack(withStatus(TASK, fields))],
    attempt: [
      NEW_ATTEMPT,
      (fields) => pack(withStatus(TASK, { attempts: [{ ...NEW_ATTEMPT, ...fields }] })),
    ],
    result: [
      NO_RESULT,
      (fields) => pack(withStatus(TASK, { result: { ...NO_RESULT, ...fields } })),
    ],
    node: [NODE_SPEC, (fields) => [['n/a', json({ id: 'a', ...fields })]]],
    queue: [QUEUE_SETTINGS, (settings) => [['q/a', json({ name: 'a', settings })]]],
    schedule: [NEW_SCHEDULE, (fields) => [['s/s', json({ ...schedule, ...fields })]]],
    template: [
      STORED_OPTIONS,
      (fields) => [['s/s', json({ ...schedule, task: withOptions(BLANK_SPEC, fields) })]],
    ],
    setting: [DEFAULT_SETTINGS, (settings) => [['m', json({ revision: 1, settings })]]],
  };

  for (const [label, [table, toRecords]] of Object.entries(tables)) {
    const plain = digestOf(toRecords({}));
    t.equal(digestOf(toRecords(table)), plain, `${label}: as an older build has written it`);
    const getOther = (name: string): unknown => {
      if (name === 'attempts') return [NEW_ATTEMPT];
      return name === 'result' ? NO_RESULT : 'other';
    };
    t.same(
      Object.keys(table).filter(
        (name) => digestOf(toRecords({ [name]: getOther(name) })) === plain,
      ),
      [],
      label,
    );
  }
});

t.test('during an upgrade, the record of a queue names no newer setting', async (t) => {
  const newer = Object.entries(versionsOf(QUEUE_ROWS))
    .filter(([, since]) => since > VERSION_10.number)
    .map(([path]) => path.split('.').at(-1) as string);
  const replica = new Replica();
  replica.state.version = VERSION_10;
  const commands = [setQueue('mail', { concurrency: 5 }), setQueue('plain', { limitedBy: null })];
  replica.apply({ at: 1000, commands }, 1);
  replica.restart();

  for (const key of ['q/mail', 'q/plain']) {
    const text = Buffer.from(replica.records.get(key) as Uint8Array).toString();
    const named = newer.filter((name) => text.includes(`"${name}"`));
    t.same(named, [], 'after a rollback, such a name would change the digest');
  }
  t.same(replica.state.queues.byName.get('mail')?.settings, { ...QUEUE_SETTINGS, concurrency: 5 });
});

t.test('results that differ beyond the precision of a double have different digests', async (t) => {
  const withValue = (text: string): string =>
    digestOf(pack(withStatus(TASK, { result: { ...NO_RESULT, payload: text } })));
  t.not(withValue('9007199254740993'), withValue('9007199254740992'), 'numbers are exact');
});

t.test(
  'the digest of given records is fixed, as managers of two releases compare it',
  async (t) => {
    const records: Records = [
      ...pack({
        ...withStatus(TASK, { attempts: [{ ...NEW_ATTEMPT, attempt: 1 }] }),
        ...withOptions(SPEC, { priority: 5 }),
      }),
      ['n/a', json({ ...NODE_SPEC, id: 'a', state: 'ready' })],
      ['p', json([['mail', 7]])],
      ['x/1', Uint8Array.of(1, 2, 3)],
    ];

    t.equal(digestOf(records), '4f1154ec760d24802771e4fac328d9e3');
    t.not(digestOf(records, 2), digestOf(records));
  },
);
