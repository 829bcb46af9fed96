/** A waiting task whose steps hold values that JSON lacks. */
import { inspect } from 'node:util';
import { QuorateClient } from '../../../src/client/index.ts';
import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/index.ts';
import type { Test } from '../../support/exact-tap.ts';

export const VALUES_TASK = 'exact-values';

class Money {
  toJSON = () => '12.50';
}

/** Has the members by which decimal.js recognizes its instances. */
class Decimal {
  s = 1;
  e = 0;
  d = [7];
  get toStringTag(): string {
    return '[object Decimal]';
  }
  toJSON(): string {
    return '7';
  }
}

class Row {
  at = new Date(1);
  price = new Money();
  tax = new Decimal();
  words = Object.assign(/\w+/g, { lastIndex: 4 });
}

/** By the names of their steps. The sets of released builds have these, so none may change. */
const VALUES: Readonly<Record<string, unknown>> = {
  date: new Date('2027-01-05T12:34:56.789Z'),
  buffer: Buffer.of(0, 255),
  bytes: Uint8Array.of(0, 255),
  nothing: undefined,
  nested: [{ at: new Date(0), file: Buffer.of(0, 255), missing: undefined }],
  arrays: [Int16Array.of(-1, 2), Float64Array.of(0.5), Uint8Array.of(7).buffer],
  collections: new Map([[new Date(2), new Set([Buffer.of(1)])]]),
  numbers: [2n, 2n ** 64n + 1n, -0, Number.NaN],
  texts: [new URL('https://shop.example/a?b'), /a\/b/gi],
  condition: { [Symbol.for('gt')]: 5 },
  dictionary: Object.assign(Object.create(null), { a: 1 }),
  [`a long name ${'x'.repeat(200)}`]: new Date(3),
};

const describe = (value: unknown): string => inspect(value, { depth: null });

/** `produce` is the body of each step. After a signal, the handler describes the steps' values. */
const createHandler = (produce: (value: unknown) => unknown) =>
  async function remember(_: null, { step, waitForSignal }: HandlerContext) {
    const values = [];
    for (const [name, value] of Object.entries(VALUES))
      values.push(await step(name, () => produce(value)));
    const row = (await step('row', () => produce(new Row()))) as Row;

    await waitForSignal('recall');
    return [...values, row.at, row.price.toJSON(), row.tax.d, row.words.lastIndex].map(describe);
  };

export const remember = createHandler((value) => value);

/** Lets the task end on a worker whose steps have nothing to give, so all values are stored ones. */
export async function checkExactValues(t: Test, address: string, token: string): Promise<void> {
  const access = { managers: [address], token };
  const client = new QuorateClient(access);
  const worker = new Worker({
    ...access,
    nodeId: 'reader',
    handlers: { remember: createHandler(() => 'the step has run again') },
    exec: false,
    containers: false,
    logger: silentLogger,
  });

  try {
    await worker.start();
    await client.signal(VALUES_TASK, 'recall', null);
    const { result } = await client.waitFor(VALUES_TASK, { timeout: '2m' });
    const value = [...Object.values(VALUES), new Date(1), '12.50', [7], 4].map(describe);
    t.match(result, { error: null, value });
  } finally {
    await worker.close();
    await client.close();
  }
}
