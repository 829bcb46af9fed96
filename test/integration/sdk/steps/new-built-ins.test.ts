/** The values and errors that Node.js 26 has, and that older releases lacked. */
import { Temporal as Polyfill } from 'temporal-polyfill';
import { restoreParts } from '../../../../src/worker/steps/values/restored-values.ts';
import t from '../../../support/exact-tap.ts';
import { ONCE, raise, start } from '../../../support/sdk/step-cluster.ts';

const TIMES = [
  Temporal.Instant.from('2027-01-31T00:00:00.000000001Z'),
  Temporal.PlainDate.from('2027-01-31'),
  Temporal.PlainDate.from('2027-01-31[u-ca=hebrew]'),
  Temporal.PlainDateTime.from('2027-01-31T09:30'),
  Temporal.PlainMonthDay.from('02-29'),
  Temporal.PlainTime.from('09:30'),
  Temporal.PlainYearMonth.from('2027-01'),
  // This hour comes twice.
  Temporal.ZonedDateTime.from('2027-10-31T02:30+01:00[Europe/Berlin][u-ca=gregory]'),
  // This offset has seconds, which the usual text rounds.
  Temporal.ZonedDateTime.from('1960-01-01T00:00[Africa/Monrovia]'),
  Temporal.Duration.from({ days: -1, milliseconds: -1500 }),
  new Temporal.Duration(),
];

const describe = (time: object) => [
  `${time}`,
  time.constructor,
  Reflect.get(time, 'epochNanoseconds'),
  Reflect.get(time, 'milliseconds'),
];

t.test('values of Temporal arrive from a step as they were, also in a replay', async (t) => {
  const { client, log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, sleep }) => {
    const first = await step('first', () => TIMES);
    const times = await step('second', () => first);
    log.push(times.map(describe));
    await sleep('nap', '1s');
    return (times[1] as Temporal.PlainDate).add({ days: 1 });
  });

  t.equal(await outcomeAfter('1m'), '2027-02-01');
  t.strictSame(log, [TIMES.map(describe), TIMES.map(describe)]);
  t.strictSame(
    (await client.listCheckpoints('main'))[0]?.value,
    [
      '2027-01-31T00:00:00.000000001Z',
      '2027-01-31',
      '2027-01-31[u-ca=hebrew]',
      '2027-01-31T09:30:00',
      '02-29',
      '09:30:00',
      '2027-01',
      '2027-10-31T01:30:00Z[Europe/Berlin][u-ca=gregory]',
      '1960-01-01T00:44:30Z[Africa/Monrovia]',
      { days: -1, milliseconds: -1500 },
      {},
    ],
    'histories have these forms, so they must never change',
  );
});

t.test("a polyfill's value arrives as a value of Temporal", async (t) => {
  const { submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    const day = await step('day', () => Polyfill.PlainDate.from('2027-01-31'));
    return Polyfill.PlainDate.from(day).add({ days: 1 });
  });
  t.equal(await outcomeAfter('1m'), '2027-02-01');
});

t.test("a polyfill's value keeps its text on a build of Node.js without Temporal", async (t) => {
  const native = Object.getOwnPropertyDescriptor(globalThis, 'Temporal') ?? {};
  const day = { [Symbol.toStringTag]: 'Temporal.PlainDate', toJSON: () => '2027-01-31' };
  const { submit, outcomeAfter } = await start(t);

  Reflect.deleteProperty(globalThis, 'Temporal');
  try {
    await submit((_, { step }) => step('day', () => Object.create(day)));
    t.equal(await outcomeAfter('1m'), '2027-01-31');
  } finally {
    Object.defineProperty(globalThis, 'Temporal', native);
  }
});

t.test('a class that only an old polyfill of Temporal has keeps its text', async (t) => {
  const zone = { [Symbol.toStringTag]: 'Temporal.TimeZone', toJSON: () => 'Europe/Berlin' };
  const { submit, outcomeAfter } = await start(t);
  await submit((_, { step }) => step('zone', () => Object.create(zone)));
  t.equal(await outcomeAfter('1m'), 'Europe/Berlin');
});

t.test("a getter of a subclass of Temporal's date fails the task when it is read", async (t) => {
  class DueDate extends Temporal.PlainDate {
    get isLate(): boolean {
      return true;
    }
  }
  const { submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => (await step('due', () => new DueDate(2027, 1, 1))).isLate);
  t.equal(await outcomeAfter('1m'), 'invalidStep');
});

t.test('a Float16Array stays a typed array', async (t) => {
  const { log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    const vector = await step('embed', () => Float16Array.of(1.5, 2));
    log.push(vector.constructor);
    return vector;
  });
  t.same(await outcomeAfter('1m'), [1.5, 2]);
  t.strictSame(log, [Float16Array]);
});

t.test('raw JSON means the same in an input, a step, a checkpoint and a result', async (t) => {
  const price = JSON.rawJSON('1.10');
  const { client, deploy } = await start(t);
  await deploy(async (input, { step, setCheckpoint }) => {
    const stored = await step('price', () => ({ price }));
    await setCheckpoint('last', stored);
    // The date makes the worker convert the result.
    return { input, stored, text: JSON.stringify(stored), at: new Date(0) };
  });

  t.same(await client.run('main', { price }), {
    input: { price: 1.1 },
    stored: { price: 1.1 },
    text: '{"price":1.10}',
    at: '1970-01-01T00:00:00.000Z',
  });
});

function restore(kind: string, json: unknown): unknown {
  const options = { restoreError() {}, onLostPartRead() {}, onClassTested() {} };
  return restoreParts(json, [{ kind, paths: [[]] }], options);
}

// Histories store these names, and no fixture contains them.
t.test('the stored names and forms of the new kinds can be read', async (t) => {
  const stored = [
    ['Instant', '2027-01-31T00:00:00.000000001Z'],
    ['PlainDate', '2027-01-31'],
    ['PlainDate', '2027-01-31[u-ca=hebrew]'],
    ['PlainDateTime', '2027-01-31T09:30:00'],
    ['PlainMonthDay', '02-29'],
    ['PlainTime', '09:30:00'],
    ['PlainYearMonth', '2027-01'],
    ['ZonedDateTime', '2027-10-31T01:30:00Z[Europe/Berlin][u-ca=gregory]'],
    ['ZonedDateTime', '1960-01-01T00:44:30Z[Africa/Monrovia]'],
    ['Duration', { days: -1, milliseconds: -1500 }],
    ['Duration', {}],
  ] as const;
  const times = stored.map(([kind, json]) => restore(kind, json) as object);

  t.strictSame(times.map(describe), TIMES.map(describe));
  t.strictSame(restore('Float16Array', 'AD4AQA=='), Float16Array.of(1.5, 2));
  t.equal(JSON.stringify(restore('RawJSON', '1.10')), '1.10');
});

t.test('a kind that only a later release knows does not become undefined', async (t) => {
  t.throws(() => restore('Decimal128', '1.5'), { message: /does not know the kind Decimal128/ });
});

const failTwice = () => {
  throw new SuppressedError(new RangeError('cannot close'), new TypeError('no such row'), 'both');
};

t.test("a step's SuppressedError keeps its class and both errors", async (t) => {
  const { submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    const error = await step('read', failTwice, ONCE).catch((copy) => copy);
    return [error instanceof SuppressedError, `${error.suppressed}`, `${error.error}`];
  });
  t.same(await outcomeAfter('1m'), [true, 'TypeError: no such row', 'RangeError: cannot close']);
});

t.test('two failed disposals leave all three errors', async (t) => {
  const { submit, outcomeAfter } = await start(t);
  const inner = new SuppressedError(new Error('file'), 'no such row');
  const fail = raise(new SuppressedError(new Error('socket'), inner));
  await submit(async (_, { step }) => {
    const { error, suppressed } = await step('read', fail, ONCE).catch((copy) => copy);
    return [error.message, suppressed.error.message, suppressed.suppressed];
  });
  t.same(await outcomeAfter('1m'), ['socket', 'file', 'no such row']);
});

t.test("the task's error names what a SuppressedError wraps", async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit((_, { step }) => step('read', failTwice), ONCE);
  await outcomeAfter('1m');

  const { result } = await client.getTask('main');
  t.match(result?.error, /including TypeError: no such row/);
  t.same(
    result?.errors[0]?.members?.map(({ message }) => message),
    ['no such row', 'cannot close'],
  );
});

t.test('a cancel stays a cancel if a disposal calls a step', async (t) => {
  const { client, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, sleep }) => {
    await step('reserve', () => {}, { undo() {} });
    await using _room = {
      async [Symbol.asyncDispose]() {
        await step('release', () => {}).catch((cause) => {
          throw new Error('not released', { cause });
        });
      },
    };
    await sleep('stay', '1d');
  });
  await outcomeAfter('1m');

  await client.cancel('main');
  t.equal(await outcomeAfter('1m'), 'cancelled');
});
