/** Typed handlers with the schemas of four libraries: their results, validation and errors. */
import { type } from 'arktype';
import {
  defineHandlers,
  InvalidInputError,
  NonRetryableError,
  QuorateClient,
  type StandardSchema,
  TaskFailedError,
  Worker,
} from 'quorate-cluster';
import { type Static, type TSchema, Type } from 'typebox';
import { Value } from 'typebox/value';
import * as v from 'valibot';
import { z } from 'zod';
import { silentLogger } from '../../../src/shared/logger.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';

t.setTimeout(300_000);

/** The adapter shown in docs/guides/sdk.md. */
const checked = <Schema extends TSchema>(schema: Schema): StandardSchema<Static<Schema>> => ({
  '~standard': {
    version: 1,
    vendor: 'typebox',
    validate: (value) =>
      Value.Check(schema, value)
        ? { value: value as Static<Schema> }
        : {
            issues: Value.Errors(schema, value).map(({ instancePath, message }) => ({
              message,
              path: instancePath.split('/').slice(1),
            })),
          },
  },
});

let rejectedCalls = 0;
const jobs = defineHandlers({
  zod: {
    input: z.object({ path: z.string(), width: z.number().default(640) }),
    run: ({ path, width }) => `${path} at ${width}`,
  },
  valibot: {
    input: v.object({ at: v.pipe(v.string(), v.isoTimestamp()) }),
    run: async ({ at }) => ({ year: new Date(at).getUTCFullYear() }),
  },
  arktype: { input: type({ size: 'number > 0' }), run: ({ size }) => size * 2 },
  typebox: { input: checked(Type.Object({ size: Type.Number() })), run: ({ size }) => size + 1 },
  late: {
    input: z.string().refine(async (text) => text !== 'no', 'said no'),
    run: (text) => text.length,
  },
  plain: (input: readonly number[], { attempt }) => ({
    sum: input.reduce((sum, term) => sum + term, 0),
    attempt,
  }),
  nothing: () => {},
  never: {
    input: z.never(),
    run: () => {
      rejectedCalls++;
    },
  },
  breaks: function openTheFile({ nonRetryable }: { readonly nonRetryable: boolean }) {
    const cause = Object.assign(new Error('no such disk'), { code: 'ENOENT' });
    if (nonRetryable) throw new NonRetryableError('this file will never open', { cause });
    throw Object.assign(new Error('the file did not open', { cause }), { code: 'E_FILE' });
  },
});

t.test('typed handlers, over a real manager', async (t) => {
  const cluster = await InProcessCluster.open(t);
  const managers = [cluster.addressOf(1)];
  const worker = new Worker({ nodeId: 'w', managers, handlers: jobs, logger: silentLogger });
  await worker.start();
  const client = new QuorateClient<typeof jobs>({ managers });
  const validatingClient = new QuorateClient({ managers, handlers: jobs });
  t.teardown(async () => {
    await Promise.all([client.close(), validatingClient.close()]);
    await worker.close();
  });

  await t.test('results come back as values, from every library', async (t) => {
    t.equal(
      await client.run('zod', { path: 'a.jpg' }),
      'a.jpg at 640',
      'the worker applies the defaults of the schema',
    );
    t.same(await client.run('valibot', { at: '2027-03-28T01:00:00Z' }), { year: 2027 });
    t.equal(await client.run('arktype', { size: 21 }), 42);
    t.equal(await client.run('typebox', { size: 1 }), 2);
    t.equal(await client.run('late', 'yes'), 3, 'a schema may be asynchronous');
    t.same(await client.run('plain', [1, 2, 3]), { sum: 6, attempt: 1 });
    t.equal(await client.run('nothing'), null);
  });

  await t.test(
    'input that a schema rejects fails as invalidInput, without a retry or a call of the handler',
    async (t) => {
      const ended: [unknown, unknown, number][] = [];
      for (const run of [
        () => client.run('zod', { path: 7 } as never),
        () => client.run('valibot', { at: 'yesterday' }),
        () => client.run('arktype', { size: -1 }),
        () => client.run('typebox', { size: '1' } as never),
        () => client.run('late', 'no'),
        () => client.run('never', undefined as never, { maxAttempts: 5 }),
      ]) {
        const error = (await run().catch((thrown: unknown) => thrown)) as TaskFailedError;
        t.type(error, TaskFailedError);
        ended.push([error.code, error.task.state, error.task.attempt]);
        t.match(error.message, /^the input of '\w+' is not valid: ./);
      }

      t.same(ended, new Array(6).fill(['invalidInput', 'failed', 1]));
      t.equal(rejectedCalls, 0);
    },
  );

  await t.test('a client that has the job definitions validates before it sends', async (t) => {
    await t.rejects(validatingClient.run('zod', { path: 7 } as never, { id: 'unsent' }), {
      name: 'InvalidInputError',
      code: 'invalidInput',
      message: /^the input of 'zod' is not valid: path: /,
    });
    await t.rejects(validatingClient.submit('late', 'no', { id: 'unsent' }), InvalidInputError);
    await t.rejects(validatingClient.getTask('unsent'), { code: 'taskNotFound' });
    t.equal(await validatingClient.run('arktype', { size: 2 }), 4);
  });

  await t.test(
    "run rethrows the handler's error with its message, code, cause and stack",
    async (t) => {
      const error = (await client
        .run('breaks', { nonRetryable: false }, { maxAttempts: 2, backoff: { delay: 0 } })
        .catch((thrown: unknown) => thrown)) as TaskFailedError;
      t.match(error, {
        message: 'the file did not open',
        code: 'E_FILE',
        cause: { message: 'no such disk', code: 'ENOENT' },
        task: { attempt: 2 },
      });

      const lines = (error.stack ?? '').split('\n');
      t.equal(lines[0], 'Error: the file did not open');
      t.match(lines[1], /openTheFile .*jobs\.test/);
      t.ok(
        lines.findIndex((line) => line.includes('on node w')) >
          lines.findIndex((line) => line.includes('openTheFile')),
        `the caller's stack follows: ${error.stack}`,
      );

      t.match(
        await client
          .run('breaks', { nonRetryable: true }, { maxAttempts: 5, backoff: { delay: 0 } })
          .catch((thrown: unknown) => thrown),
        {
          message: 'this file will never open',
          code: 'failed',
          task: { attempt: 1 },
        },
      );
    },
  );
});
