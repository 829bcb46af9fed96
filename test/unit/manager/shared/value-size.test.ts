/**
 * Values are measured as they will be stored, so that every entry and record fits into a frame.
 *
 * A *frame* is one message between managers. A *pack* is a record that holds several tasks.
 */

import { MAX_FRAME_BYTES } from '../../../../src/manager/peers/frames.ts';
import { MAX_ENTRY_BYTES } from '../../../../src/manager/replica/proposals.ts';
import { measureValue } from '../../../../src/manager/shared/value-size.ts';
import { MAX_TOKEN_BYTES, MAX_TOKENS } from '../../../../src/model/access/credentials.ts';
import { taskId } from '../../../../src/model/ids.ts';
import type { JsonRoute } from '../../../../src/protocol/routes.ts';
import { Replica, submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { requestViolation } from '../../../support/simulated/validation.ts';

/** Each character takes six bytes in JSON. */
const escaped = (length: number): string => '\x01'.repeat(length);
const times = <Item>(length: number, make: (index: number) => Item): Item[] =>
  Array.from({ length }, (_, index) => make(index));
const texts = (count: number, length: number) =>
  Object.fromEntries(times(count, (index) => [`k${index}`, escaped(length)]));
/** A payload that declares one byte, whatever the size of its `data`. */
const withData = (data: string) =>
  ({ type: 'bytes', encoding: 'identity', length: 1, sha256: `${'A'.repeat(43)}=`, data }) as const;
const program = (length: number) => ({ type: 'exec', argv: ['echo', escaped(length)] });

t.test('the limits leave room in a frame', async (t) => {
  t.ok(2 * MAX_ENTRY_BYTES <= MAX_FRAME_BYTES);
  t.ok(2 * MAX_TOKENS * MAX_TOKEN_BYTES <= MAX_FRAME_BYTES);
});

t.test('escapes cannot make a value larger than it was measured', async (t) => {
  for (const text of [escaped(9000), escaped(9), '"'.repeat(2000), '\ud800'.repeat(9), '€€'])
    for (const given of [{ value: text }, { payload: text }, { payload: withData(text) }]) {
      const measured = measureValue(given, 1 << 20);
      t.ok(
        measured.code === 'ok' &&
          Buffer.byteLength(JSON.stringify(measured.payload)) <= measured.bytes,
      );
    }
});

t.test('a request that is too large as stored does not reach the log', async (t) => {
  const cluster = await VirtualCluster.open();
  const { leader } = cluster;
  const { session } = await cluster.wait(cluster.register(leader, 'n1'));
  await cluster.wait(cluster.submit(leader, { id: 'held' }));
  await cluster.elapse(100);
  const { revision } = leader.replica.state;

  const tasks = (count: number) =>
    times(count, (index) => ({ id: `t${index}`, run: program(100_000) }));
  const allows = { mounts: times(200, () => escaped(4000)), networks: [], users: [] };
  const requests: [route: JsonRoute, body: object, code?: string][] = [
    ['signalTask', { name: 's', payload: withData(escaped(1e6)) }, 'invalidRequest'],
    ['signalTask', { name: 's', value: escaped(200_000) }],
    ['submitTask', { run: program(1), headers: texts(32, 8000) }],
    ['submitWorkflow', { tasks: tasks(15) }],
    ['upsertSchedule', { id: 's', every: 1000, workflow: { tasks: tasks(2) } }],
    ['createToken', { name: 'w', role: 'worker', labels: texts(64, 256) }],
    ['apply', { services: { web: { command: [escaped(20_000)] } } }],
    [
      'apply',
      {
        services: { web: { command: ['a'], files: [{ target: '/a', content: escaped(100_000) }] } },
      },
    ],
    [
      'apply',
      {
        services: {
          web: { command: ['a'], healthCheck: { command: times(4, () => escaped(30_000)) } },
        },
      },
    ],
    [
      'registerNode',
      {
        id: 'n2',
        incarnation: 'i',
        held: [],
        capacity: { cpuMillis: 0, memoryMiB: 0, slots: 1 },
        capabilities: { programs: true, handlers: [], allows },
      },
    ],
  ];

  for (const [route, body, code = 'bodyTooLarge'] of requests) {
    const response = cluster.call(leader, route, { params: { id: 't' }, body });
    t.equal(await cluster.codeOf(response), code, route);
  }

  // A worker reports a step of 24 MB, for the assigned task `held` and for an unknown task. Each
  // item gets its own verdict, and the unchanged revision shows that nothing was written.
  const running = { taskId: 'unknown', epoch: 1, state: 'running', progress: null };
  const payload = withData('A'.repeat(24e6));
  const write = { seq: 1, entries: [{ kind: 'step', name: 'a', payload }], values: [] };
  const large = { ...running, taskId: 'held', write };
  const report = (...items: object[]) => cluster.wait(cluster.report(leader, 'n1', session, items));
  t.match(await report(large, { ...running, write }), {
    verdicts: ['tooLarge', 'superseded'],
    revision,
  });
  t.same((await report(large, running, large, running)).verdicts, [
    'tooLarge',
    'unknown',
    'tooLarge',
    'unknown',
  ]);
});

t.test('the names of the labels of a manager are bounded', async (t) => {
  const manager = { clusterId: 'c', name: 'm', key: 'k', peer: 'h:1', api: 'http://h:2' };
  const check = (length: number) =>
    requestViolation('joinCluster', {
      params: {},
      query: {},
      body: { ...manager, labels: { ['k'.repeat(length)]: '' } },
    });

  t.equal(check(128), null);
  t.not(check(129), null);
});

for (const restarts of [false, true])
  t.test(
    `a large pack is split, and joined again${restarts ? ', across restarts' : ''}`,
    async (t) => {
      const replica = new Replica();
      const applyAndCountRecords = (...commands: ReturnType<typeof submit>[]): number => {
        replica.applyUnchecked({ at: 1, commands });

        // Write the changes to the simulated disk, where the keys of tasks begin with `t/`.
        replica.take();
        replica.durable();
        if (restarts) replica.restart();
        return [...replica.records.keys()].filter((key) => key.startsWith('t/')).length;
      };
      const add = (index: number) => submit(`t${index}`, { headers: texts(20, 8000 + index) });
      const cancel = (index: number) =>
        ({ type: 'cancel', taskId: taskId(`t${index}`), reason: '' }) as const;

      // Each task takes about 1 MB. Up to four share one record, and more get a record each.
      t.equal(applyAndCountRecords(...times(4, add)), 1);
      t.equal(applyAndCountRecords(add(4), add(5)), 6);
      t.equal(applyAndCountRecords(cancel(0)), 5);
      t.equal(applyAndCountRecords(cancel(1)), 1);
      t.equal(applyAndCountRecords(add(6)), 5);
      t.equal(replica.state.tasks.size, 5);
      t.equal(applyAndCountRecords(...times(7, cancel)), 0);
    },
  );
