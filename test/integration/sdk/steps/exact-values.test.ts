/** A value arrives as it was sent, or the call fails. values.test.ts explains the helpers. */
import { inspect, isDeepStrictEqual } from 'node:util';
import { runInNewContext } from 'node:vm';
import { type Handler, type HandlerContext, withMiddleware } from '../../../../src/index.ts';
import { RULES } from '../../../../src/model/versions.ts';
import { SecretMask } from '../../../../src/worker/executors/secret-mask.ts';
import { encodeStepValue } from '../../../../src/worker/steps/requests.ts';
import t from '../../../support/exact-tap.ts';
import { containing } from '../../../support/pattern.ts';
import { ONCE, raise, start } from '../../../support/sdk/step-cluster.ts';
import { assignment } from '../../../support/worker/helpers.ts';

const AT = new Date('2001-01-01');

class Id {
  readonly #hex = 'a1';
  toJSON(): string {
    return this.#hex;
  }
  toString(): string {
    return this.#hex;
  }
  equals(): boolean {
    return true;
  }
}

/** Like the dates of luxon. */
class Moment {
  readonly ms = +AT;
  get year(): number {
    return 2001;
  }
  toJSON(): string {
    return AT.toISOString();
  }
  toString(): string {
    return 'New Year';
  }
  valueOf(): number {
    return this.ms;
  }
}

class Coupon {
  readonly secret = 'hidden by toJSON';
  readonly expiresAt = AT;
  toJSON() {
    return { id: new Id(), createdAt: AT, expiresAt: this.expiresAt.toISOString() };
  }
  save(): void {}
}

class Money {
  readonly #cents = 5;
  get cents(): number {
    return this.#cents;
  }
}

class Post {
  readonly title = 'a';
  readonly comments = Promise.resolve([]);
}

t.test('a row keeps its dates, and an id or a moment still prints and compares', async (t) => {
  const { client, log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step, sleep }) => {
    const first = await step('first', () => ({ row: new Coupon(), moment: new Moment() }));
    const { row, moment } = await step('second', () => first);
    await sleep('nap', '1s');
    log.push({ ...row, id: `${row.id}` }, `${moment}`, +moment);
    return { row, moment };
  });

  const at = AT.toISOString();
  const json = { row: { id: 'a1', createdAt: at, expiresAt: at }, moment: at };
  t.same(await outcomeAfter('1m'), json);
  t.same(log, [{ id: 'a1', createdAt: AT, expiresAt: AT }, 'New Year', +AT]);
  t.same((await client.listCheckpoints('main'))[0]?.value, json);
});

t.test('a row keeps its bytes, but a secret in bytes is not stored', async (t) => {
  class Upload {
    readonly files = [{ data: Buffer.from('key') }];
    toJSON() {
      return JSON.parse(JSON.stringify({ files: this.files }));
    }
  }
  const { log, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => void log.push(await step('row', () => new Upload())));
  await outcomeAfter('1s');
  t.strictSame(log, [{ files: [{ data: Buffer.from('key') }] }]);

  const mask = new SecretMask({ KEY: 'a long secret value' });
  const value = { file: Buffer.from('x a long secret value') };
  t.throws(() => encodeStepValue('read', value, mask, assignment(1)), { code: 'secretInResult' });
});

t.test('whatever an instance has lost fails the task when it is used', async (t) => {
  class Counts extends Map {
    total(): void {}
  }
  class Instant extends Moment {
    override valueOf(): never {
      throw new TypeError('use compare');
    }
  }
  const loop = new Set<unknown>();
  loop.add(loop);
  const cases: Record<string, [unknown, Handler]> = {
    save: [new Coupon(), (row) => row.save()],
    secret: [new Coupon(), (row) => row.secret],
    'id.equals': [new Coupon(), (row) => row.id.equals(row.id)],
    year: [new Moment(), (moment) => moment.year],
    ms: [new Moment(), (moment) => moment.ms],
    cents: [new Money(), (money) => money.cents],
    comments: [new Post(), (post) => post.comments],
    total: [new Counts(), (counts) => counts.total()],
    has: [new Map([['a', () => {}]]), (map) => map.has('a')],
    size: [loop, (set) => set.size],
    'at.valueOf': [{ at: new Instant() }, ({ at }) => at < AT],
  };

  const { client, deploy } = await start(t);
  await deploy(async ([path, isUsed], context) => {
    const [original, use] = cases[path] as [unknown, Handler];
    const first = await context.step('first', () => original);
    const second = await context.step('second', () => first);
    try {
      if (isUsed) use(second, context);
    } catch {
      // The task must fail nevertheless.
    }
  });

  for (const path of Object.keys(cases)) {
    t.equal(await client.run('main', [path, false]), null);
    const message = containing(`.${path} of step 'first'`);
    await t.rejects(client.run('main', [path, true]), { code: 'invalidStep', message }, path);
  }
});

t.test('values of another realm, and objects without a prototype, arrive too', async (t) => {
  const { log, submit, outcomeAfter } = await start(t);
  const foreign = '({ at: new Date(0), ids: new Map([[1, new Set([2])]]), list: [/a/g, 1n] })';
  const dictionary = Object.assign(Object.create(null), { a: undefined });
  await submit(async (_, { step }) => {
    log.push(await step('foreign', () => runInNewContext(foreign)));
    log.push(await step('dictionary', () => dictionary));
    return runInNewContext('({ list: [{ a: 1 }], at: new Date(0) })');
  });

  t.same(await outcomeAfter('1s'), { list: [{ a: 1 }], at: new Date(0).toISOString() });
  t.strictSame(log, [
    { at: new Date(0), ids: new Map([[1, new Set([2])]]), list: [/a/g, 1n] },
    dictionary,
  ]);
});

t.test('an empty step is undefined, but its undo can tell it from a failed step', async (t) => {
  const { log, submit, outcomeAfter } = await start(t);
  const undo = (value: unknown) => log.push(value);
  await submit(async (_, { step }) => {
    log.push(await step('empty', () => {}, { undo }));
    await step('failed', raise(new Error('no')), { ...ONCE, undo });
  });

  await outcomeAfter('1m');
  // The first run, the replay, and then the two undos.
  t.strictSame(log, [undefined, undefined, undefined, null]);
});

t.test('a result is converted where its meaning is clear, and else refused', async (t) => {
  const loop: unknown[] = [];
  loop.push(loop, loop);
  const error = Object.assign(new TypeError('down'), { status: 503, password: 'private' });
  const converted: [unknown, unknown][] = [
    [
      [undefined, { a: undefined, format() {} }],
      [null, {}],
    ],
    [{ reason: error }, { reason: { name: 'TypeError', message: 'down', status: 503 } }],
    [new Response('sent'), {}],
    [new Post(), { title: 'a' }],
  ];
  const refused: [unknown, string][] = [
    [[Promise.resolve()], 'value.0 is a promise'],
    [{ mean: Number.NaN }, 'value.mean is NaN'],
    [{ toJSON: () => [1 / 0] }, 'value[0] is Infinity'],
    [{ row: Float32Array.of(Number.NaN) }, 'value.row[0] is NaN'],
    [{ file: Buffer.of(1) }, 'value.file is a Buffer'],
    [{ at: new Date(Number.NaN) }, 'value.at is an invalid Date'],
    [{ price: new Money() }, "value.price is an instance of Money, whose property 'cents'"],
    [{ pattern: /a/ }, 'value.pattern is an instance of RegExp'],
    [{ loop }, 'value.loop.0'],
  ];

  const { client, deploy } = await start(t);
  let value: unknown;
  await deploy((isInStep, { step }) => (isInStep ? step('work', () => value) : value));

  for (const isInStep of [false, true]) {
    for (const [given, expected] of converted) {
      value = given;
      t.same(await client.run('main', isInStep), expected);
    }
    for (const [given, part] of refused.slice(0, isInStep ? -1 : undefined)) {
      value = given;
      const expected = { code: 'invalidValue', message: containing(part) };
      await t.rejects(client.run('main', isInStep), expected, part);
    }
  }
});

t.test('an invalid result neither repeats nor undoes a saga, and a retry ends it', async (t) => {
  const { client, log, effect, submit, outcomeAfter } = await start(t);
  let total = Number.NaN;
  await submit(async (_, { step }) => {
    await step('check', raise(new Error('ignored')), ONCE).catch(() => {});
    await step('charge', effect('charge'), { undo: effect('refund') });
    return total;
  });

  t.same([await outcomeAfter('1h'), log], ['invalidValue', ['charge']]);
  total = 5;
  await client.retry('main');
  t.same([await outcomeAfter('1m'), log], [5, ['charge']]);
});

t.test("an application's own invalidValue still undoes its saga", async (t) => {
  const { log, effect, submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    await step('charge', effect('charge'), { undo: effect('refund') });
    throw Object.assign(new Error('no'), { code: 'invalidValue' });
  }, ONCE);
  t.same([await outcomeAfter('1h'), log], ['invalidValue', ['charge', 'refund']]);
});

t.test('an input whose getters or defaults would be lost is refused', async (t) => {
  const { client, deploy } = await start(t);
  await deploy(() => {});
  await t.rejects(client.submit('main', [new Money()]), { message: /input\[0\].*'cents'/ });
  await t.rejects(client.submit('main', Object.create({ limit: 5 })), { message: /'limit'/ });
});

t.test('an instance is refused if its private fields would be lost', async (t) => {
  class Price {
    readonly #cents = 5;
    getCents(): number {
      return this.#cents;
    }
  }
  class Offer extends Price {
    readonly item = 'tea';
  }
  class Filter {
    #check(): void {}
    apply(): void {
      this.#check();
    }
  }
  const { client, deploy } = await start(t);
  await deploy((input) => (input === 'price' ? new Price() : new Offer()));

  await t.rejects(client.submit('main', [new Offer()]), { message: /input\[0\].*'#cents'/ });
  await t.rejects(client.run('main', 'price'), { code: 'invalidValue', message: /'#cents'/ });
  t.same(await client.run('main', new Filter()), { item: 'tea' }, 'a result keeps its fields');

  const other = await start(t);
  await other.submit(async (_, { step, setCheckpoint }) =>
    setCheckpoint('price', await step('price', () => new Price())),
  );
  t.equal(await other.outcomeAfter('1m'), 'invalidStep', "a step's copy is refused too");
});

t.test('a result can contain an error whose fields are no plain data', async (t) => {
  const { client, deploy } = await start(t);
  const error = Object.assign(new AggregateError([new TypeError('a'), 'b'], 'all'), {
    sockets: [new Money()],
  });
  await deploy(() => error);
  t.same(await client.run('main', null), {
    name: 'AggregateError',
    message: 'all',
    errors: [{ name: 'TypeError', message: 'a' }, 'b'],
    sockets: [null],
  });
});

t.test('a stored id can be logged, cloned and compared deeply', async (t) => {
  class Sku {
    readonly #text: string;
    constructor(text: string) {
      this.#text = text;
    }
    toJSON(): string {
      return this.#text;
    }
  }
  const { submit, outcomeAfter } = await start(t);
  await submit(async (_, { step }) => {
    const [a, same, other] = await step('ids', () => ['a1', 'a1', 'b2'].map((id) => new Sku(id)));
    // This is how lodash clones an instance.
    const clone = Object.assign(Object.create(Object.getPrototypeOf(a)), a);
    return [
      isDeepStrictEqual(a, same),
      isDeepStrictEqual(a, other),
      inspect(a).includes('a1'),
      JSON.stringify(structuredClone(a)).includes('a1'),
      clone,
    ];
  });
  t.same(await outcomeAfter('1m'), [true, false, true, true, 'a1']);
});

t.test("a field that an error's copy has lost fails the task only if it is read", async (t) => {
  const thrown = Object.assign(new Error('no'), {
    response: new Response(null, { status: 404 }),
    details: { ids: new Set([1]), count: 1 },
    errors: new Map(),
  });
  type Copy = typeof thrown;

  for (const [use, outcome, message] of [
    [(copy: Copy) => copy.response?.status === 404, 'invalidStep', /error\.response .* Response/],
    [(copy: Copy) => copy.details.ids?.has(1), 'invalidStep', /error\.details\.ids .* Set/],
    [(copy: Copy) => [inspect(copy), { ...copy }.details.count][1], 1, null],
    [(copy: Copy) => Object.assign(copy, { response: 2 }).response, 2, null],
  ] as const) {
    const { client, submit, outcomeAfter } = await start(t);
    await submit(async (_, { step }) => {
      const first = await step('first', raise(thrown), ONCE).catch((copy) => copy);
      return use(await step('second', raise(first), ONCE).catch((copy) => copy));
    });
    t.equal(await outcomeAfter('1m'), outcome);
    if (message) t.match((await client.getTask('main')).result?.error, message);
  }

  const { client, submit, outcomeAfter } = await start(t);
  await submit((_, { step }) => step('uncaught', raise(thrown), ONCE));
  t.not(await outcomeAfter('1m'), 'invalidStep');
  t.match((await client.getTask('main')).result?.error, /no$/);
});

t.test("a middleware that returns nothing passes the handler's result on", async (t) => {
  const { cluster, client } = await start(t);
  const handlers = withMiddleware(async (input, _, next) => {
    if (input !== 'skip') await next().catch(() => {});
  }).defineHandlers({
    plain: (input: string) => (input === 'fail' ? Promise.reject(new Error('no')) : 7),
    *generator() {},
  });
  await cluster.startWorker({ handlers });

  t.equal(await client.run('plain', 'run'), 7);
  t.equal(await client.run('plain', 'fail'), null, 'the middleware has caught the error');
  t.equal(await client.run('plain', 'skip'), null);
  await t.rejects(client.run('generator', ''), { code: 'invalidValue' });
});

t.test('instanceof is right, or fails the task until the class is declared', async (t) => {
  class PaymentError extends Error {}
  class Declined extends PaymentError {
    readonly retry = { at: AT, ids: [7n] };
  }
  class Expired extends PaymentError {}
  class Refusal {
    readonly reason = 'funds';
  }

  for (const [thrown, Class] of [
    [new Declined(), Declined],
    [new Declined(), PaymentError],
    [new Refusal(), Refusal],
  ] as const) {
    const { cluster, client, log, effect, deploy, outcomeAfter } = await start(t);
    const run = async (_: unknown, { step }: HandlerContext) => {
      await step('reserve', () => {}, { undo: effect('release') });
      const error = await step('charge', raise(thrown), ONCE).catch((copy) => copy);
      if (error instanceof Expired || error instanceof TypeError) return 'wrong class';
      if (!(error instanceof Class)) return step('ship', effect('ship'));
      t.strictSame({ ...error }, { ...thrown });
      return 'declined';
    };

    const worker = await deploy(run);
    await client.submit('main', null, { id: 'main' });
    t.same([await outcomeAfter('1m'), log], ['invalidStep', []]);
    t.match((await client.getTask('main')).result?.error, containing(`errors: [${Class.name}]`));
    t.ok(thrown instanceof Class, 'the original is not affected');

    await worker.close();
    await cluster.startWorker({ handlers: { main: { errors: [Class as never], run } } });
    await client.retry('main');
    t.same([await outcomeAfter('1m'), log], ['declined', []]);
  }
  t.same([new Declined() instanceof Error, new Error() instanceof Declined], [true, false]);
});

t.test("instanceof guards a child's error, and is harmless after the run", async (t) => {
  class Declined extends Error {}
  const { log, submit, outcomeAfter } = await start(t);
  await submit(async (input, { runChildren, getFailedChildren }) => {
    if (input === 'child') throw new Declined();
    await runChildren('pay', [{ name: 'main', input: 'child', allowFailure: true, ...ONCE }]);
    log.push((await getFailedChildren('pay'))[0]?.error);
    return log[0] instanceof Declined;
  });

  t.equal(await outcomeAfter('1m'), 'invalidStep');
  t.notOk(log[0] instanceof Declined);
});

t.test('a task that began before the upgrade keeps its strings and nulls', async (t) => {
  class Declined extends Error {}
  const { cluster, client, log, outcomeAfter } = await start(t);
  const { main } = withMiddleware(async (input, _, next) => {
    const result = await next();
    return input === 'drop' ? undefined : result;
  }).defineHandlers({
    async main(_: unknown, context) {
      const { step, sleep, setCheckpoint, getCheckpoint, runChildren } = context;
      await step('begin', () => {});
      await sleep('upgrade', '1h');

      await setCheckpoint('at', [AT, new TypeError('down')]);
      const children = [0, 1].map((input) => ({ name: 'pick', input }));
      log.push([
        await step('date', () => AT),
        await step('empty', () => {}),
        (await step('error', raise(new Declined()), ONCE).catch((copy) => copy)) instanceof
          Declined,
        getCheckpoint('at'),
        ...(await runChildren('children', children)),
      ]);
      return { mean: Number.NaN };
    },
  });
  const pick = (index: number) => [Buffer.of(1), 10n ** 18n][index];
  await cluster.startWorker({ handlers: { main, pick } });

  // The test cluster has the newest version, so move the rule beyond that version for a while.
  const { taskRules } = RULES;
  Object.assign(RULES, { taskRules: Number.POSITIVE_INFINITY });
  for (const id of ['main', 'drop']) await client.submit('main', id, { id });
  await cluster.advance('1m');
  Object.assign(RULES, { taskRules });
  await client.submit('main', 'new', { id: 'new' });

  t.same(await outcomeAfter('2h'), { mean: null });
  t.equal((await client.getTask('drop')).result?.value, null);
  const at = AT.toISOString();
  const checkpoint = [at, { name: 'TypeError', message: 'down' }];
  t.strictSame(log, Array(2).fill([at, null, false, checkpoint, Uint8Array.of(1), 1e18]));
  t.match((await client.getTask('new')).result?.error, /'at'.*value\[0\] is an instance of Date/);
});
