/**
 * A batch that is rejected as a whole is sent again in halves. The halves inherit the batch's
 * deadline, and the knowledge that an earlier try may have been committed.
 *
 * `cluster.intercept` decides the fate of each call: a result, 'hang', 'lose' (it is executed, but
 * its answer is lost), or null to let it pass.
 */

import { toRejectedResult } from '../../../../src/client/errors.ts';
import { QuorateClient, type QuorateError } from '../../../../src/client/index.ts';
import type { EncodedPayload } from '../../../../src/model/tasks/payload.ts';
import { FakeCluster, refusal } from '../../../support/client/fake-cluster.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { seededRandom } from '../../../support/seeded-random.ts';
import { setUp } from '../helpers.ts';

/** Submits two tasks. Together they are too large, and each half finds the cluster overloaded. */
function submitTwoTasks({ requestTimeout = 10_000, losesFirstResponse = false }) {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  cluster.intercept = ({ name, input }) => {
    if (name !== 'submitTasks') return null;
    if (losesFirstResponse && cluster.count('submitTasks') === 1) return 'lose';
    const isWholeBatch = (input.body as unknown[]).length === 2;
    return refusal(isWholeBatch ? 'bodyTooLarge' : 'overloaded');
  };

  const client = new QuorateClient({
    managers: cluster.addresses,
    transport: cluster.port(),
    clock,
    random: seededRandom(1),
    requestTimeout,
  });
  const errorCodes: string[] = [];
  for (const id of ['a', 'b']) {
    client
      .submit({ id, run: { type: 'exec', argv: ['true'] } })
      .catch((error: QuorateError) => errorCodes.push(error.code));
  }
  return { clock, cluster, errorCodes };
}

t.test(
  'the halves of a batch that may have been committed are not reported as refused',
  async (t) => {
    const { clock, cluster, errorCodes } = submitTwoTasks({ losesFirstResponse: true });
    await clock.advance(30_000);

    t.same([...cluster.tasks.keys()], ['a', 'b'], 'the first request has committed both tasks');
    t.same(errorCodes, ['outcomeUnknown', 'outcomeUnknown']);
  },
);

t.test('the halves are not repeated beyond the retry window of 60 s', async (t) => {
  const { clock, errorCodes } = submitTwoTasks({
    losesFirstResponse: true,
    requestTimeout: 600_000,
  });
  await clock.advance(60_000);

  t.same(errorCodes, ['outcomeUnknown', 'outcomeUnknown']);
});

t.test('both halves end by the deadline of their batch', async (t) => {
  const { clock, errorCodes } = submitTwoTasks({ requestTimeout: 10_000 });
  await clock.advance(10_100);

  t.same(errorCodes, ['overloaded', 'overloaded']);
});

t.test('a task that may have been committed is never reported as overloaded', async (t) => {
  const { clock, cluster, errorCodes } = submitTwoTasks({});
  const error = { code: 'overloaded', detail: 'too many proposals are waiting' } as const;
  const results = ['a', 'b'].map((id) => toRejectedResult(id, error));
  cluster.intercept = ({ name }) => {
    if (name !== 'submitTasks') return null;
    return cluster.count('submitTasks') === 1
      ? 'lose'
      : { kind: 'ok', response: { results } as never };
  };

  await clock.advance(30_000);

  t.same(errorCodes, ['outcomeUnknown', 'outcomeUnknown']);
});

t.test('a batch in zstd is sent again in Brotli if the cluster has gone back', async (t) => {
  const { clock, cluster, client } = setUp();
  const input = 'large '.repeat(1000);
  const encodings: string[][] = [];
  cluster.intercept = ({ name, input: { body } }) => {
    if (name !== 'submitTasks') return null;
    const tasks = body as { id: string; run: { payload: EncodedPayload } }[];
    encodings.push(tasks.map(({ run }) => run.payload.encoding));
    if (encodings.at(-1)?.includes('zstd')) return refusal('upgradeUnfinished');
    if (encodings.length > 1) return null;

    const result = {
      id: 'a',
      state: 'pending',
      existing: false,
      revision: 1,
      error: null,
    } as const;
    return { kind: 'ok', response: { results: [result], acceptsZstd: true } as never };
  };

  for (const ids of [['a'], ['b', 'c'], ['d']]) {
    const submits = Promise.all(ids.map((id) => client.submit('work', input, { id })));
    await clock.advance(1000);
    await submits;
  }
  t.same(encodings, [['br'], ['zstd', 'zstd'], ['br', 'br'], ['br']]);
  t.same([...cluster.tasks.keys()], ['b', 'c', 'd']);
});
