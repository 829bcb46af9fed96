/** On every path, a generated value either arrives equal or is refused. */
import { inspect, isDeepStrictEqual } from 'node:util';
import * as fc from 'fast-check';
import type { HandlerContext } from '../../../src/index.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import t from '../../support/exact-tap.ts';

class Money {
  readonly #cents = 5;
  get cents(): number {
    return this.#cents;
  }
}

const key = fc.oneof(fc.string({ maxLength: 3 }), fc.constantFrom('__proto__', '0', '42', 'then'));
/** JSON has only one zero. */
const withoutMinusZero = (number: number) => number + 0;

const JSON_LEAVES = [
  fc.constantFrom(null, true, 2 ** 53, 1234567890123456300n, 10n ** 18n, 1.7e18, 5e-324),
  fc.string({ unit: 'binary', maxLength: 5 }),
  fc.double({ noNaN: true, noDefaultInfinity: true }).map(withoutMinusZero),
  fc.bigInt({ min: 2n ** 53n, max: 2n ** 80n }),
  fc.bigInt({ min: 2n ** 53n, max: 2n ** 64n }).map(Number),
];
const BUILT_IN_LEAVES = [
  fc.constantFrom(Number.NaN, -1 / 0, 0n, -7n, /a\/[/]b/giu, new URL('https://a.example/ü?b')),
  fc.date({ noInvalidDate: true }),
  fc.uint8Array({ maxLength: 4 }).map((bytes) => Buffer.from(bytes)),
];
/** A result turns these into JSON, or else JSON's own conventions make them equal to something. */
const STEP_LEAVES = [
  fc.constantFrom(undefined, -0),
  fc.uint8Array({ maxLength: 4 }).map((bytes) => bytes.subarray(1)),
  fc.float64Array({ maxLength: 2 }),
  fc.bigInt64Array({ maxLength: 2 }),
  fc.uint8Array({ maxLength: 4 }).map(({ buffer }) => buffer),
];

function nest(leaves: fc.Arbitrary<unknown>[], hasCollections: boolean): fc.Arbitrary<unknown> {
  return fc.letrec((tie) => {
    const list = fc.array(tie('value'), { maxLength: 3 });
    const collections = [
      list.map((items) => new Set(items)),
      fc.array(fc.tuple(tie('value'), tie('value')), { maxLength: 2 }).map((all) => new Map(all)),
    ];
    const containers = [
      list,
      fc.array(fc.tuple(key, tie('value')), { maxLength: 3 }).map(Object.fromEntries),
      ...(hasCollections ? collections : []),
    ];
    return { value: fc.oneof({ maxDepth: 3 }, fc.oneof(...leaves), ...containers) };
  }).value;
}

const sample = (values: fc.Arbitrary<unknown>) => fc.sample(values, { seed: 1, numRuns: 40 });
const JSON_VALUES = await sample(nest(JSON_LEAVES, false));
const OTHER_VALUES = await sample(
  nest([...JSON_LEAVES, ...BUILT_IN_LEAVES, fc.constant(new Money())], true),
);

let sent: unknown;
let arrived: unknown;
const receive = (value: unknown): void => {
  arrived = value;
};

const handlers = {
  receive,
  send: () => sent,
  signal: async (_: unknown, { waitForSignal }: HandlerContext) =>
    receive(await waitForSignal('go')),
  chunk: (_: unknown, { emit }: HandlerContext) => emit(sent),
  async checkpoint(_: unknown, { setCheckpoint, getCheckpoint }: HandlerContext) {
    await setCheckpoint('value', sent);
    receive(getCheckpoint('value'));
  },
  async childInput(_: unknown, { runChildren }: HandlerContext) {
    await runChildren('child', [{ name: 'receive', input: sent }]);
  },
  async childResult(_: unknown, { runChildren }: HandlerContext) {
    receive((await runChildren('child', [{ name: 'send' }]))[0]);
  },
  nextInput: (input: unknown, { continueAsNew }: HandlerContext) =>
    input === 'first run' ? continueAsNew(sent) : receive(input),
  async step(_: unknown, { step, runChildren }: HandlerContext) {
    const first = await step('first', () => sent);
    const second = await step('second', () => first);
    // The task is suspended here, so the value comes from a replay.
    await runChildren('child', [{ name: 'receive' }]);
    receive(second);
  },
};

const cluster = await createTestCluster();
await cluster.startWorker({ handlers });
t.teardown(() => cluster.close());
const { client } = cluster;
const run = (name: string, input?: unknown) => client.run(name, input, { maxAttempts: 1 });

const PATHS: Record<string, () => Promise<unknown>> = {
  input: () => run('receive', sent),
  result: () => run('send').then(receive),
  checkpoint: () => run('checkpoint'),
  "child's input": () => run('childInput'),
  "child's result": () => run('childResult'),
  continueAsNew: () => run('nextInput', 'first run'),
  async signal() {
    const { id } = await client.submit('signal', null);
    await client.signal(id, 'go', sent);
    await client.waitFor(id);
  },
  async chunk() {
    const { id } = await client.submit('chunk', null, { maxAttempts: 1 });
    for await (const event of client.stream(id)) {
      if (event.type === 'chunk') receive(event.value);
      if (event.type === 'end' && event.task.state === 'failed') throw event.task.result?.errors[0];
    }
  },
};

/** A result sends an object with `toJSON` as that JSON. */
function applyToJson(value: unknown): unknown {
  if (value instanceof Date || value instanceof URL) return value.toJSON();
  if (Array.isArray(value)) return value.map(applyToJson);
  if (value === null || Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value as object).map(([k, v]) => [k, applyToJson(v)]));
}

/** Returns `equal`, `refused`, or a description of the wrong value. */
async function send(value: unknown, path: () => Promise<unknown>, expected = value) {
  sent = value;
  arrived = 'nothing has arrived';
  try {
    await path();
  } catch (error) {
    const { message } = error as Error;
    return /(input|value|chunk)\b[\s\S]* is /.test(message) ? 'refused' : message;
  }
  return isDeepStrictEqual(arrived, expected) ? 'equal' : inspect({ sent, arrived }, { depth: 9 });
}

for (const [name, path] of Object.entries(PATHS))
  t.test(`${name}: JSON arrives, and any other value arrives or is refused`, async (t) => {
    for (const value of JSON_VALUES) t.equal(await send(value, path), 'equal');

    const verdicts = new Set<string>();
    for (const value of OTHER_VALUES)
      verdicts.add(await send(value, path, name.endsWith('result') ? applyToJson(value) : value));
    t.same([...verdicts].sort(), ['equal', 'refused']);

    t.equal(await send(Buffer.from('hello'), path), name === 'chunk' ? 'refused' : 'equal');
  });

t.test('step: every built-in value arrives, also through a second step and a replay', async (t) => {
  const values = nest([...JSON_LEAVES, ...BUILT_IN_LEAVES, ...STEP_LEAVES], true);
  for (const value of await fc.sample(values, { seed: 1, numRuns: 200 }))
    t.equal(await send(value, () => run('step')), 'equal');
});
