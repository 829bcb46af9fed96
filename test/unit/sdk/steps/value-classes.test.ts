/** What a step's value loses must fail the task when it is used, and do no harm otherwise. */
import { isDeepStrictEqual, types } from 'node:util';
import { z } from 'zod';
import type { Handler } from '../../../../src/index.ts';
import t from '../../../support/exact-tap.ts';
import { ONCE, raise, start } from '../../../support/sdk/step-cluster.ts';

class Verdict {}
class Approved extends Verdict {}
class Declined extends Verdict {
  reason = 'expired';
}
class Money {
  toJSON() {
    return '5 EUR';
  }
}
class Price {
  static from = (value: unknown) => (value instanceof Price ? 'same' : 'converted');
  toJSON() {
    return '5';
  }
}
class Model {}
class Row extends Model {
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
  'instanceof the own class of a row': [
    async (_, { step }) => (await step('load', () => new Row())) instanceof Row,
    /instanceof Row/,
  ],
  'instanceof a class whose JSON is a string, after another step': [
    async (_, { step }) => {
      const prices = await step('load', () => [new Money(), new Money()]);
      return (await step('pick', () => prices[1])) instanceof Money;
    },
    /instanceof Money/,
  ],
  'instanceof the class of an error that only another worker has seen': [
    async (_, { step }) => {
      const thrown = new (class Unseen extends Error {})();
      const error = await step('pay', raise(thrown), ONCE).catch((copy) => copy);
      return error instanceof class Unseen extends Error {};
    },
    /errors: \[Unseen\]/,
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

t.test('other classes, originals and the base class of a row can be tested', async (t) => {
  const { log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    const { declined, row } = await step('pay', () => ({
      approved: new Approved(),
      declined: new Declined(),
      row: new Row(),
    }));
    log.push(declined instanceof Approved, new Declined() instanceof Verdict, row instanceof Model);
    log.push(declined, Price.from(await step('price', () => new Price())));
  });

  await outcomeAfter('1m');
  t.same(log, [false, true, false, { reason: 'expired' }, 'converted']);
});

t.test('a RegExp keeps its position, and a query keeps its symbol keys', async (t) => {
  const [or, gt] = [Symbol.for('or'), Symbol.for('gt')];
  const query = { [or]: [{ at: { [gt]: new Date(0) } }], limit: 1 };
  const words = Object.assign(/\w+/g, { lastIndex: 4 });

  const { log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    const first = await step('first', () => ({
      query: { ...query, [Symbol('private')]: 1, [Symbol.for('code')]: () => {} },
      words,
    }));
    const second = await step('second', () => first);
    log.push(second.query);
    return second.words.exec('one two')?.[0];
  });

  t.equal(await outcomeAfter('1m'), 'two');
  t.ok(isDeepStrictEqual(log, [query]));
});

t.test('a symbol key never replaces a field with the same name', async (t) => {
  const { submit, outcomeAfter } = await start(t);
  await submit((_, { step }) => step('both', () => ({ 'Symbol(a)': 1, [Symbol.for('a')]: 2 })));
  t.equal(await outcomeAfter('1m'), 'invalidStep');
});

t.test("instanceof recognizes zod's error, whose class tests a field", async (t) => {
  const { submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    const first = await step('parse', () => z.string().parse(1), ONCE).catch((copy) => copy);
    const error = await step('again', raise(first), ONCE).catch((copy) => copy);
    return error instanceof z.ZodError && error.issues[0]?.code;
  });
  t.equal(await outcomeAfter('1m'), 'invalid_type');
});

/** These classes have the members by which bson, decimal.js and dayjs recognize their instances. */
class ObjectId {
  get id() {
    return Buffer.from(this.toJSON(), 'hex');
  }
  getTimestamp() {}
  toHexString() {
    return this.toJSON();
  }
  toJSON() {
    return 'a1b2';
  }
}
class Decimal {
  s = -1;
  e = 0;
  d = [1, 5000000];
  get toStringTag() {
    return '[object Decimal]';
  }
  toJSON() {
    return '-1.5';
  }
}
class Day {
  $isDayjsObject = true;
  toISOString() {
    return this.toJSON();
  }
  toJSON() {
    return new Date(+this).toJSON();
  }
  valueOf() {
    return 1234;
  }
}

t.test('a copy has what the constructor of its class reads', async (t) => {
  const { submit, outcomeAfter } = await start(t);
  const main: Handler = async (_, { step }) => {
    const first = await step('first', () => [new ObjectId(), new Decimal(), new Day()]);
    const copies = await step('second', () => first);
    const [id, price, day] = copies as unknown as [ObjectId, Decimal, Day];
    const clone = Reflect.construct(day.constructor, [+day]);

    return {
      id: [id.id.toString('hex'), id.toHexString()],
      price: [price.toStringTag, price.s, price.e, price.d],
      day: [day.$isDayjsObject, types.isDate(day), day instanceof Date, day.toISOString(), clone],
      parameter: Reflect.get(price, 'toPostgres').call(price),
      copies,
    };
  };
  await submit(main);

  const at = new Day().toJSON();
  t.same(await outcomeAfter('1m'), {
    id: ['a1b2', 'a1b2'],
    price: ['[object Decimal]', -1, 0, [1, 5000000]],
    day: [null, true, true, at, at],
    parameter: '-1.5',
    copies: ['a1b2', '-1.5', at],
  });
});
