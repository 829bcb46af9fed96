import { withMiddleware } from '../../../../../src/index.ts';
import { createTestCluster } from '../../../../../src/testing/index.ts';
import t from '../../../../support/exact-tap.ts';

t.test('a generator that middleware has read is no result, but an unread one fails', async (t) => {
  const chunks: unknown[] = [];
  const logging = withMiddleware(async (_input, _context, next) => void (await next()));
  const reading = logging.use(async (_input, _context, next) => {
    for await (const chunk of (await next()) as AsyncIterable<unknown>) chunks.push(chunk);
  });
  const generators = {
    *plain() {
      yield 1;
    },
    async *streaming() {
      yield 2;
    },
  };
  const handlers = {
    ...reading.defineHandlers(generators),
    ...logging.defineHandlers({ unread: generators.plain }),
  };

  await using cluster = await createTestCluster({ handlers });
  const { client } = cluster;
  t.same([await client.run('plain'), await client.run('streaming')], [null, null]);
  t.same(chunks, [1, 2]);
  await t.rejects(client.run('unread'), { code: 'invalidValue' });
});
