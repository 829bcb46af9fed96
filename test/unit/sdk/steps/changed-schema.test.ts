/** The rules of docs/guides/steps.md#versioning-changing-code-while-tasks-run. */
import { z } from 'zod';
import t, { type Test } from '../../../support/exact-tap.ts';
import { raise, start } from '../../../support/sdk/step-cluster.ts';

/** Deploys each schema for one run of the same task, and returns the input that each run has got. */
async function listInputs(t: Test, input: unknown, ...schemas: z.ZodType[]): Promise<unknown[]> {
  const { cluster, client, deploy, log, outcomeAfter } = await start(t);
  await client.submit('main', input, { id: 'main' });

  for (const schema of schemas) {
    const worker = await deploy({
      input: schema,
      async run(parsed, { step, sleep }) {
        log.push(parsed);
        for (let nap = 1; nap < schemas.length; nap++) await sleep(`nap ${nap}`, '10m');
        return step('last', () => 'done');
      },
    });
    await cluster.advance('5m');
    await worker.close();
    await cluster.advance('6m');
  }

  t.equal(await outcomeAfter('1s'), 'done');
  return log;
}

const OLD = z.object({ net: z.number() });
const NEW = OLD.extend({ discount: z.number().default(0) });
const ORDER = { net: 100, discount: 30 };

const CASES: Record<string, [input: unknown, before: z.ZodType, after: z.ZodType, seen: unknown]> =
  {
    'a new default is added': [{ net: 100 }, OLD, NEW, { net: 100, discount: 0 }],
    'a stripped field returns': [ORDER, OLD, NEW, ORDER],
    'an asynchronous schema adds fields': [ORDER, OLD, NEW.refine(async () => true), ORDER],
    'a removed field stays': [ORDER, NEW, OLD, ORDER],
    'fields are added inside objects and lists': [
      { lines: [ORDER, { net: 5 }] },
      z.object({ lines: z.array(OLD) }),
      z.object({ lines: z.array(NEW) }),
      { lines: [ORDER, { net: 5, discount: 0 }] },
    ],
    'an item never gets the fields of another item': [
      [ORDER, { net: 5 }],
      z.array(OLD),
      z.array(NEW).transform((lines) => lines.toReversed()),
      [{ net: 100 }, { net: 5 }],
    ],
    'a new order is also noticed by a nested field': [
      [{ price: ORDER }, { price: { net: 5 } }],
      z.array(z.object({ price: OLD })),
      z.array(z.object({ price: NEW })).transform((lines) => lines.toReversed()),
      [{ price: { net: 100 } }, { price: { net: 5 } }],
    ],
    'a schema that rejects adds nothing': [
      ORDER,
      OLD,
      NEW.extend({ tax: z.number() }),
      { net: 100 },
    ],
    'a schema that throws adds nothing': [
      ORDER,
      OLD,
      NEW.transform(raise(new Error())),
      { net: 100 },
    ],
    'a schema that changes its argument changes no value': [
      ORDER,
      NEW,
      z.preprocess((order) => Object.assign(order as object, { net: 1 }), NEW),
      ORDER,
    ],
  };

for (const [title, [input, before, after, seen]] of Object.entries(CASES))
  t.test(title, async (t) => {
    t.same((await listInputs(t, input, before, after))[1], seen);
  });

t.test(
  'a generated default never changes, also if it was added, and after a rollback',
  async (t) => {
    let count = 0;
    const generated = z
      .unknown()
      .optional()
      .transform(() => ++count);
    const before = z.object({ id: generated });
    const after = before.extend({
      added: generated,
      format: z
        .unknown()
        .optional()
        .transform(() => String),
    });

    const [first, second, third, fourth] = await listInputs(t, {}, before, after, after, before);
    t.same(first, { id: 1 });
    t.same([second, third], Array(2).fill({ id: 1, added: 3, format: String }));
    t.same(fourth, { id: 1, added: 3 }, 'only the function could not be stored');
  },
);

t.test('an object whose keys the schema generates does not grow with each run', async (t) => {
  let count = 0;
  const before = z.object({ lines: OLD.transform((line) => ({ [`id${++count}`]: line })) });
  const after = before.extend({ tax: z.number().default(0) });

  const lines = { id1: { net: 100 } };
  t.same(await listInputs(t, { lines: ORDER }, before, before, after), [
    { lines },
    { lines },
    { lines, tax: 0 },
  ]);
});
