/** What a step's value loses must fail the task when it is used, and do no harm otherwise. */
import type { Handler } from '../../../../src/index.js';
import t from '../../../support/exact-tap.js';
import { start } from '../../../support/sdk/step-cluster.js';

class Verdict {}
class Approved extends Verdict {}
class Declined extends Verdict {
  reason = 'expired';
}
class Row {
  toJSON() {
    return { id: 1 };
  }
}

const createRows = () => Object.assign(new Array(2000).fill(1), { columns: ['id'] });

const FAILING: Record<string, [Handler, RegExp]> = {
  'instanceof its class': [
    async (_, { step }) => (await step('pay', () => new Declined())) instanceof Declined,
    /step 'pay' is tested with instanceof Declined/,
  ],
  'instanceof its base class, after another step': [
    async (_, { step }) => {
      const verdicts = await step('pay', () => [new Declined()]);
      return (await step('pick', () => verdicts[0])) instanceof Verdict;
    },
    /instanceof Verdict/,
  ],
  'a named property of a long array': [
    async (_, { step }) => Reflect.get(await step('parse', createRows), 'columns'),
    /reads value.columns of step 'parse'/,
  ],
};
for (const [use, [main, message]] of Object.entries(FAILING))
  t.test(`${use} fails the task`, async (t) => {
    const { client, submit, outcomeAfter } = await start(t);
    await submit(main);
    t.equal(await outcomeAfter('1m'), 'invalidStep');
    t.match((await client.getTask('main')).result?.error, message);
  });

t.test('other classes, originals and the rows of an ORM can be tested', async (t) => {
  const { log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    const { declined, row } = await step('pay', () => ({
      approved: new Approved(),
      declined: new Declined(),
      row: new Row(),
    }));
    log.push(declined instanceof Approved, new Declined() instanceof Verdict, row instanceof Row);
    log.push(declined);
  });

  await outcomeAfter('1m');
  t.same(log, [false, true, false, { reason: 'expired' }]);
});
