/**
 * Payloads from honest and lying senders, through real managers, workers and clients.
 *
 * A *payload* is a serialized input or result: either JSON text, or base64 data with a *header*
 * that declares its type, encoding, length and SHA-256. The tests share one cluster and run in
 * order, because some read the tasks of earlier tests. No worker has the handler `nobody`.
 */
import { createHash, randomBytes } from 'node:crypto';
import { get } from 'node:http';
import { brotliCompressSync, crc32 } from 'node:zlib';
import { QuorateClient } from '../../../../src/client/index.ts';
import type { EncodedPayload, SerializedValue } from '../../../../src/model/tasks/payload.ts';
import type { SubmitResult } from '../../../../src/protocol/schemas/task-requests.ts';
import { encodeValue } from '../../../../src/shared/payload.ts';
import { defineHandlers, Worker } from '../../../../src/worker/index.ts';
import { cli } from '../../../support/e2e/cluster.ts';
import t from '../../../support/exact-tap.ts';
import { InProcessCluster } from '../../../support/manager/in-process-cluster.ts';
import { waitUntil } from '../../../support/wait.ts';

t.setTimeout(120_000);

const LARGE = { first: 1, rows: Array.from({ length: 500 }, (_, n) => `row ${n} é`) };
const TEXT = JSON.stringify(LARGE);
const BYTES = randomBytes(5000);

/** Encodes a payload as a sender would. `changes` overrides fields, for example to make it lie. */
function toPayload(plain: string | Uint8Array, changes: Partial<EncodedPayload> = {}) {
  const bytes = Buffer.from(plain);
  return {
    type: 'json',
    encoding: 'br',
    length: bytes.length,
    sha256: createHash('sha256').update(bytes).digest('base64'),
    data: (changes.encoding === 'identity' ? bytes : brotliCompressSync(bytes)).toString('base64'),
    ...changes,
  } satisfies EncodedPayload;
}

/** Each payload, with the reason why it cannot be read. */
const LIES: readonly [SerializedValue, RegExp][] = [
  [toPayload(Buffer.alloc(20 << 20), { length: 100 }), /not Brotli of 100 bytes/],
  [toPayload(TEXT, { length: 100_000 }), /declares 100000/],
  [toPayload(TEXT, { data: Buffer.from(TEXT).toString('base64') }), /not Brotli/],
  [{ ...toPayload(TEXT), encoding: 'identity' }, /and declares/],
  [toPayload(TEXT, { sha256: toPayload('other').sha256 }), /another SHA-256/],
  [toPayload(TEXT, { data: '\t\n\0"#é' }), /not Brotli/],
  [toPayload('1},"id":"injected","x":{"y":1'), /not JSON/],
  [toPayload(Buffer.of(0x22, 0xff, 0x22)), /not JSON in UTF-8/],
  ['1},"id":"injected","x":{"y":1', /not JSON/],
  ['#1,5000,0,json,br,10,a reference to the record of another task', /not JSON/],
  ['1\t2\n3\0', /not JSON/],
  ['', /not JSON/],
  ['1e999', /too large/],
  [toPayload('{"a":[-1e999]}'), /too large/],
];

const handlers = defineHandlers({
  echo: async (input: unknown) => input,
  reverse: async (input: Uint8Array) => Buffer.from(input).reverse(),
  text: async () => Buffer.from('é\0"'),
  gather: async (_input: null, { results }) => {
    const [bytes, large] = await results();
    return [bytes?.value instanceof Uint8Array && bytes.value.length, large?.value];
  },
});

const cluster = await InProcessCluster.open(t, 3);
await cluster.leads();
const managers = [1, 2, 3].map((id) => cluster.addressOf(id));
const client = cluster.closing(new QuorateClient<typeof handlers>({ managers }));
const worker = new Worker({ managers, handlers, nodeId: 'w', dataDir: null, exec: false });
await worker.start();
cluster.closing(worker);

/**
 * Sends plain JSON through a follower, as a user of curl would, and returns the parsed response.
 */
// biome-ignore lint/suspicious/noExplicitAny: the tests say what they expect of the JSON
async function curl(path: string, body?: unknown): Promise<any> {
  const headers = { 'content-type': 'application/json' };
  const request = body === undefined ? {} : { method: 'POST', headers, body: JSON.stringify(body) };
  return (await fetch(`${cluster.addressOf(cluster.follower)}/v1${path}`, request)).json();
}

/** Follows the cursor, because a page ends after 40 ms of searching, even if it has found nothing. */
async function listTasks(query: string): Promise<unknown[]> {
  let page = await curl(`/tasks?${query}`);
  const tasks = [...page.tasks];
  while (page.cursor !== null) {
    page = await curl(`/tasks?${query}&cursor=${encodeURIComponent(page.cursor)}`);
    tasks.push(...page.tasks);
  }
  return tasks;
}

const runOf = (fields: object, name = 'echo') => ({ type: 'handler', name, ...fields }) as const;

t.test('large values and bytes reach handlers, callers and dependents', async (t) => {
  const seen: unknown[] = [];
  worker.on('succeeded', ({ taskId, input, value }) => {
    if (taskId === 'b') seen.push(input, value);
  });

  t.same(await client.run('echo', LARGE, { id: 'l' }), LARGE);
  const reversed: Uint8Array = await client.run('reverse', BYTES, { id: 'b' });
  t.same(reversed, Buffer.from(BYTES).reverse());
  t.same(await client.run('reverse', new Uint8Array()), Buffer.alloc(0));
  t.same((await client.getTask('b')).run, runOf({ input: BYTES }, 'reverse'));

  await waitUntil('the worker emits its event', () => seen.length > 0);
  t.same(seen, [BYTES, reversed]);

  const flow = client.workflow('f');
  const dependsOn = [flow.add('reverse', BYTES), flow.add('echo', LARGE)];
  const last = flow.add('gather', null, { dependsOn });
  await flow.submit();
  t.same(await last.result(), [BYTES.length, LARGE]);

  await client.schedules.upsert('s', { every: '1h', task: { name: 'reverse', input: BYTES } });
  t.same((await client.schedules.get('s')).task.run, runOf({ input: BYTES }, 'reverse'));
  const { id: taskId } = await client.schedules.run('s');
  t.same((await client.waitFor(taskId)).result?.value, reversed);
});

t.test('each element of an array has its own input, of any size or of bytes', async (t) => {
  const inputs = [1, null, LARGE, BYTES];
  await (client as QuorateClient).submit({ id: 'each', run: runOf({}), array: { inputs } });
  for (const [index, input] of inputs.entries())
    t.same((await client.waitFor(`each:${index}`)).result?.value, input);

  const submit = (id: string, array: object) => curl('/tasks', { id, run: runOf({}), array });
  t.equal((await submit('plain-each', { inputs: [1, LARGE] })).existing, false);
  t.equal((await submit('plain-each', { payloads: ['1', toPayload(TEXT)] })).existing, true);
  t.equal((await submit('plain-each', { payloads: ['2', toPayload(TEXT)] })).code, 'taskConflict');

  // The inputs of an array share the limit of 8 MiB.
  const payloads = Array(16).fill(toPayload(TEXT, { length: 600_000 }));
  t.equal((await submit('large-each', { payloads })).code, 'bodyTooLarge');
  const empty = await submit('empty-each', { payloads: Array(60_000).fill('') });
  t.equal(empty.code, 'bodyTooLarge', 'their headers count');
});

t.test('a text that the log cannot hold verbatim is the same on all managers', async (t) => {
  for (const [index, [payload, value]] of [
    ['{\n\t"a": 1\n}', { a: 1 }],
    ['"\ud800"', '\ufffd'],
    [TEXT, LARGE],
  ].entries()) {
    const id = `text-${index}`;
    t.same((await curl('/tasks?wait=60s', { id, run: runOf({ payload }) })).error, null);
    t.same((await client.waitFor(id)).result?.value, value);
    t.same((await curl(`/tasks/${id}`)).run, runOf({ input: value }));
  }
});

t.test('callers of JSON send and get plain values, and bytes in base64', async (t) => {
  const { result } = await curl('/tasks?wait=60s', { id: 'j', run: runOf({ input: LARGE }) });
  t.same([result.value, result.payload], [LARGE, undefined]);

  // The tasks `l` and `b` are from the first test.
  t.same((await curl('/tasks/l')).run, runOf({ input: LARGE }));

  const payload = toPayload(BYTES, { type: 'bytes', encoding: 'identity' });
  t.same((await curl('/tasks/b')).run, runOf({ input: null, payload }, 'reverse'));

  const both = await curl('/tasks', { run: runOf({ input: 1, payload }) });
  t.match(both, { code: 'invalidRequest', path: ['run', 'payload'] });
  const large = await curl('/tasks', { run: runOf({ payload: { ...payload, length: 2 ** 21 } }) });
  t.equal(large.code, 'bodyTooLarge');
});

t.test('quorate run writes a result of bytes as it is', async (t) => {
  const { code, stdout } = await cli(t, ['run', '--handler', 'text'], { managers });
  t.same([code, stdout], [0, 'é\0"']);
});

/** Two texts that differ, and have the same length and CRC-32. */
function findCollision(): [string, string] {
  const seen = new Map<number, string>();
  for (;;) {
    const text = `"${randomBytes(8).toString('hex')}"`;
    const other = seen.get(crc32(text));
    if (other !== undefined) return [other, text];
    seen.set(crc32(text), text);
  }
}

t.test('a repeated submit is compared by value, whatever its sender declares', async (t) => {
  /** Returns the error code, or else whether the task existed already. */
  const submit = async (id: string, fields: object, more = {}) => {
    const response = await curl('/tasks', { id, run: runOf(fields, 'nobody'), ...more });
    return response.code ?? response.existing;
  };
  const forms = [
    { payload: toPayload(TEXT) },
    { payload: toPayload(TEXT, { encoding: 'identity' }) },
    { input: LARGE },
  ];
  const other = { ...LARGE, first: 2 };
  const forged = toPayload(JSON.stringify(other), { sha256: toPayload(TEXT).sha256 });

  // The first form creates the task, and the other forms count as repeats.
  for (const [id, more] of [
    ['one', {}],
    ['array', { array: { from: 1, to: 2 } }],
  ] as const) {
    for (const [index, form] of forms.entries()) t.equal(await submit(id, form, more), index > 0);
    t.equal(await submit(id, { input: other }, more), 'taskConflict');
  }

  // The order of keys does not matter, but the type and the real content do.
  t.equal(await submit('one', { input: { rows: LARGE.rows, first: 1 } }), true);
  t.equal(await submit('one', { payload: toPayload(TEXT, { type: 'bytes' }) }), 'taskConflict');
  t.equal(await submit('one', { payload: forged }), 'taskConflict');

  t.equal(await submit('first', { payload: forged }), false);
  t.equal(await submit('first', { payload: forged }), true);
  t.equal(
    await submit('first', { input: LARGE }),
    'taskConflict',
    'a forged hash does not match the real input',
  );

  // An equal header and checksum do not make two values equal.
  const [a, b] = findCollision();
  const payload = toPayload(a, { encoding: 'identity' });
  t.equal(await submit('crc', { payload }), false);
  const data = Buffer.from(b).toString('base64');
  t.equal(await submit('crc', { payload: { ...payload, data } }), 'taskConflict');
  t.equal(await submit('crc', { input: JSON.parse(a) }), true);

  // An earlier test has submitted `j` with LARGE. Repeats are recognized even after its deletion.
  await client.deleteTask('j');
  for (const form of forms)
    t.equal((await curl('/tasks', { id: 'j', run: runOf(form) })).existing, true);
  t.equal((await curl('/tasks', { id: 'j', run: runOf({ input: other }) })).code, 'taskConflict');
});

t.test('a short input of an array or workflow is the same in every form', async (t) => {
  const forms = [toPayload('[1]'), toPayload('[1]', { encoding: 'identity' }), '[1]', '[2]'];
  const requests = (payload: SerializedValue): [string, object][] => [
    ['/tasks', { id: 'short-each', run: runOf({}), array: { payloads: [payload] } }],
    ['/tasks', { id: 'short-all', run: runOf({ payload }), array: { from: 1, to: 2 } }],
    ['/workflows', { id: 'short-flow', tasks: [{ id: 'a', run: runOf({ payload }) }] }],
  ];

  const seen = [];
  for (const request of forms.flatMap(requests)) {
    const response = await curl(...request);
    seen.push(response.code ?? response.existing);
  }

  // For all three requests, the first form is new, two are repeats, and the last is a conflict.
  t.strictSame(
    seen,
    [false, true, true, 'taskConflict'].flatMap((outcome) => [outcome, outcome, outcome]),
  );
});

t.test('the signals of a task, and a page of them, expand to a bounded size', async (t) => {
  await curl('/tasks', { id: 'signalled', run: runOf({}, 'nobody') });
  const value = 'x'.repeat(1e6);
  const payload = encodeValue(value);

  const codes = [];
  // Seventeen signals of 1 MB each, of which sixteen fit.
  for (const name of 'abcdefghijklmnopq')
    codes.push((await curl('/tasks/signalled/signal', { name, payload })).detail ?? null);
  t.strictSame(codes.slice(0, 16), Array(16).fill(null));
  t.match(codes[16], /unused signals, with 16777216 bytes/);

  // The page ends with the fifth megabyte.
  const { checkpoints } = await curl('/tasks/signalled/checkpoints');
  t.strictSame(
    checkpoints.map((checkpoint: { value: unknown }) => checkpoint.value === value),
    [true, true, true, true, true],
  );
});

t.test('the diff of a new schedule shows an input that cannot be read as null', async (t) => {
  const payloads = ['1', '['.repeat(100_000) + ']'.repeat(100_000), '1,"id":"x"'];
  const schedules = { deep: { every: '1h', task: { run: runOf({}), array: { payloads } } } };

  const { code, changes } = await curl('/apply?dryRun=true', { schedules });
  t.equal(code, undefined);
  t.strictSame(changes?.[0].fields.at(-1), {
    field: 'task.array.inputs',
    before: null,
    after: [1, null, null],
  });
});

t.test('a batch compares values until its budget is spent, and then headers', async (t) => {
  const text = 'x'.repeat(1e6);
  const task = (payload: unknown) => ({ id: 'budget', run: runOf({ payload }, 'nobody') });
  await curl('/tasks', task(toPayload(JSON.stringify({ a: 1, text }))));
  const reordered = task(toPayload(JSON.stringify({ text, a: 1 })));
  const recompressed = task(encodeValue({ a: 1, text }));

  // The budget suffices for three comparisons. After that, only an equal hash proves a repeat.
  const { results } = await curl('/tasks/batch', [...Array(5).fill(reordered), recompressed]);
  t.same(
    results.map(({ error, existing }: SubmitResult) => error?.code ?? existing),
    [true, true, true, 'taskConflict', 'taskConflict', true],
  );
});

t.test('an input that is not what it declares fails its task, and nothing else', async (t) => {
  for (const [index, [payload, reason]] of LIES.entries()) {
    const body = { id: `lie-${index}`, run: runOf({ payload }), maxAttempts: 3, group: 'lies' };
    await curl('/tasks', body);
    const task = await client.waitFor(body.id);

    t.match(task, {
      state: 'failed',
      attempt: 1,
      result: { errors: [{ code: 'invalidPayload' }] },
    });
    t.match(task.result?.error, reason);
    t.throws(() => (task.run as { input: unknown }).input, { code: 'invalidPayload' });
    t.match((await curl(`/tasks/${body.id}`)).run, { input: null, payloadError: reason });
  }

  t.equal((await listTasks('group=lies')).length, LIES.length);
  t.same(await listTasks('group=lies&text=row'), []);
  t.equal((await curl('/failures')).code, undefined);

  const deep = toPayload('['.repeat(100_000) + ']'.repeat(100_000));
  await curl('/tasks', { id: 'deep', run: runOf({ payload: deep }) });
  t.match(await curl('/tasks/deep?wait=60s'), { state: 'failed', run: { payloadError: /nests/ } });
  t.same(await client.run('echo', LARGE), LARGE);
});

t.test('a result that is not what it declares is the error of its reader', async (t) => {
  // The test plays a worker, which speaks plain JSON.
  const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 1 };
  const capabilities = { programs: false, handlers: ['remote'] };
  const node = { id: 'liar', capacity, incarnation: 'i', held: [], capabilities };
  const { session } = await curl('/nodes', node);

  const url = `${cluster.addressOf(await cluster.leads())}/v1/nodes/liar/assignments`;
  let lines = '';
  const stream = get(`${url}?session=${session}`, (response) => {
    response
      .setEncoding('utf8')
      .on('error', () => {})
      .on('data', (text) => {
        lines += text;
      });
  });
  t.teardown(() => void stream.destroy());

  const untyped = client as QuorateClient;
  /** Runs a task, reports `result` for it, and returns what the caller receives. */
  async function finish(id: string, result: object): Promise<unknown> {
    const running = untyped.run('remote', null, { id });
    running.catch(() => {});
    await waitUntil('it is assigned', () => lines.includes(`"taskId":"${id}"`));

    const task = await curl(`/tasks/${id}`);
    const items = [{ taskId: id, epoch: task.epoch, state: 'succeeded', result }];
    t.same((await curl('/nodes/liar/reports', { session, items })).verdicts, ['accepted']);
    return running;
  }

  for (const [index, [payload, reason]] of LIES.entries()) {
    await t.rejects(finish(`r${index}`, { payload }), { code: 'invalidPayload', message: reason });
    t.match((await curl(`/tasks/r${index}`)).result, { value: null, payloadError: reason });
  }

  // A result that declares too large a size is dropped.
  t.equal(await finish('huge', { payload: toPayload(TEXT, { length: 2 ** 40 }) }), null);
  t.same(await finish('plain', { value: LARGE }), LARGE);

  await untyped.submit('remote', LARGE, { id: 'assigned' });
  await waitUntil('it is assigned', () => /"taskId":"assigned".*\n/.test(lines));
  t.ok(lines.includes(`"input":${TEXT}`), 'a worker that speaks JSON gets the plain input');

  // A search skips the unreadable results, but a task that needs such a result fails.
  const tasks = await listTasks('state=succeeded&handler=remote&text=row 499');
  t.match(tasks, [{ id: 'plain' }]);
  await t.rejects(client.run('gather', null, { dependsOn: ['r0'] }), {
    message: /the value cannot be read/,
  });
});
