/** A handler gets the dates in the results of its children and dependencies as dates. */
import type { HandlerContext } from '../../../../src/index.ts';
import { RULES } from '../../../../src/model/versions.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { raise, start } from '../../../support/sdk/step-cluster.ts';

const AT = new Date('2001-02-03T04:05:06.007Z');
const TEXT = AT.toISOString();

class Row {
  readonly at = AT;
  readonly text = TEXT;
  toJSON() {
    return { at: this.at.toISOString(), text: this.text };
  }
}

const MIXED = {
  text: TEXT,
  at: AT,
  7: [TEXT, AT, null, { last: new Date(8.64e15) }],
  ['__proto__']: AT,
  id: 2n ** 60n,
};
const MANY = Array.from({ length: 2000 }, (_, index) => (index % 3 ? new Date(index) : TEXT));

/** What a child returns, and what its parent must get. */
const VALUES: readonly (readonly [returned: unknown, received: unknown])[] = [
  [AT, AT],
  [TEXT, TEXT],
  [MIXED, MIXED],
  [MANY, MANY],
  [[new Row()], [{ at: AT, text: TEXT }]],
  [
    [JSON.rawJSON(`"${TEXT}"`), Object.assign(new Error(TEXT), { stack: '' }), AT],
    [TEXT, { name: 'Error', message: TEXT }, AT],
  ],
];

async function startWith(t: Test, main: (context: HandlerContext) => unknown) {
  const story = await start(t);
  await story.cluster.startWorker({
    handlers: {
      main: (_: unknown, context: HandlerContext) => main(context),
      pick: (index: number) => VALUES[index]?.[0],
    },
  });
  return story;
}

const pick = (input: unknown) => ({ name: 'pick', input });

t.test('children give dates to their parent, to its stream and to its undo', async (t) => {
  const seen: unknown[] = [];
  const { client, outcomeAfter } = await startWith(t, async (context) => {
    const children = VALUES.map((_, index) => pick(index));
    seen[0] = await context.runChildren('all', children, {
      undo: (started) => void seen.push(started?.map(({ value }) => value)),
    });
    await context.step('stream', async () => {
      seen[1] = await Array.fromAsync(context.streamResults('all'), ({ value }) => value);
    });
    await context.step('fail', raise(new Error('no')), { maxAttempts: 1 });
  });
  await client.submit('main', null, { id: 'main' });

  t.equal(await outcomeAfter('1m'), 'failed');
  t.strictSame(seen, Array(3).fill(VALUES.map(([, received]) => received)));
});

t.test('a dependency gives dates to a handler, and text to a client', async (t) => {
  let results: unknown;
  const { client, outcomeAfter } = await startWith(t, async (context) => {
    results = await context.results();
  });
  await client.submit('pick', 0, { id: 'coupon' });
  await client.submit('main', null, { id: 'main', dependsOn: ['coupon'] });
  await outcomeAfter('1m');

  const fields = { id: 'coupon', state: 'succeeded', exitCode: null, output: '', error: null };
  t.strictSame(results, [{ ...fields, value: AT }]);
  const { result } = await client.getTask('coupon');
  t.equal(result?.value, TEXT);
  t.notOk('dateRuns' in (result ?? {}));
});

t.test('a date is refused in the input of a further child', async (t) => {
  const { client, outcomeAfter } = await startWith(t, async ({ runChildren }) =>
    runChildren('second', (await runChildren('first', [pick(4)])).map(pick)),
  );
  await client.submit('main', null, { id: 'main' });

  t.equal(await outcomeAfter('1m'), 'invalidStep');
  const { result } = await client.getTask('main');
  t.match(result?.error, containing('input[0].at is an instance of Date'));
});

t.test('a task that began before the rule keeps its strings', async (t) => {
  const { client, outcomeAfter } = await startWith(t, async ({ runChildren }) =>
    (await runChildren('all', [pick(0)])).map((value) => typeof value),
  );
  const { resultDates } = RULES;
  Object.assign(RULES, { resultDates: Number.POSITIVE_INFINITY });
  t.teardown(() => void Object.assign(RULES, { resultDates }));
  await client.submit('main', null, { id: 'main' });

  t.same(await outcomeAfter('1m'), ['string']);
});

t.test('a result has no marks until the upgrade is finished', async (t) => {
  const { client, cluster, outcomeAfter } = await startWith(t, async ({ results }) =>
    (await results()).map(({ value }) => typeof value),
  );
  const { resultDates } = RULES;
  Object.assign(RULES, { resultDates: Number.POSITIVE_INFINITY });
  await client.submit('pick', 0, { id: 'coupon' });
  await cluster.advance('1s');
  Object.assign(RULES, { resultDates });

  await client.submit('main', null, { id: 'main', dependsOn: ['coupon'] });
  t.same(await outcomeAfter('1m'), ['string']);
});
