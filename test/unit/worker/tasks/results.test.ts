import { rejected } from '../../../../src/client/transport/response.ts';
import { NonRetryableError } from '../../../../src/worker/executors/errors.ts';
import { fetchResults } from '../../../../src/worker/tasks/results.ts';
import t from '../../../support/exact-tap.ts';

t.test('a deleted child fails its parent for good', async (t) => {
  const connection = {
    findLeader: async () => 'leader',
    call: async () => rejected('dependencyNotFound', 'w:0 was deleted'),
  };
  const source = { connection, nodeId: 'n' } as never;
  const { signal } = new AbortController();

  const parent = { run: { type: 'handler' } } as never;

  const error = await fetchResults(source, parent, null, signal, { children: 'w' }).catch(
    (thrown: unknown) => thrown,
  );
  t.ok(error instanceof NonRetryableError);
  t.match(error, { code: 'resultPurged', message: 'w:0 was deleted' });
});
