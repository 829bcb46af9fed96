/** `quorate retry --dry-run` asks the leader which of the matching tasks a retry would leave out. */
import { command, RETRY } from '../../../../src/cli/commands/retry.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import t from '../../../support/exact-tap.ts';

/** Previews a retry on a client that fails with this code. */
async function previewRefused(code: QuorateError['code']) {
  const client = { retryTasks: () => Promise.reject(new QuorateError(code, 'refused')) };
  return RETRY.preview?.(client as never, { state: 'failed' }, { dryRun: true } as never);
}

t.test('a dry run goes on without a prediction if its token may only read', async (t) => {
  t.equal(await previewRefused('permissionDenied'), null);
  await t.rejects(previewRefused('noLeader'), { code: 'noLeader' }, 'other errors end the command');
});

t.test('--after-rollback reaches a single retry, a bulk retry and its dry run', async (t) => {
  const seen: unknown[] = [];
  const record = async (_: unknown, { afterRollback }: { afterRollback: boolean }) =>
    seen.push(afterRollback);
  const client = { retry: record, retryTasks: record } as never;
  const retry = command();
  retry.parseOptions(['--after-rollback']);
  const flags = retry.opts() as never;

  await RETRY.act(client, 'order', flags);
  await RETRY.actOnAll(client, { state: 'failed' }, flags, () => {});
  await RETRY.preview?.(client, { state: 'failed' }, flags);
  t.same(seen, [true, true, true]);
});

t.test('a dry run with ids asks the leader, unless the token may only read', async (t) => {
  const predict = (retryNamed: (ids: string[], options: { dryRun?: true }) => Promise<unknown>) =>
    RETRY.predictRefusals?.({ retryNamed } as never, ['a', 'b'], { dryRun: true } as never);

  const error = new QuorateError('retryRejected', 'refunded');
  const refused = await predict(async (_, { dryRun }) => {
    t.equal(dryRun, true);
    return [{ state: 'failed', dependents: [] }, error];
  });
  t.same(refused, [{ id: 'b', error }]);

  const refuse = (code: QuorateError['code']) => () => Promise.reject(new QuorateError(code, 'no'));
  t.same(await predict(refuse('permissionDenied')), []);
  await t.rejects(async () => predict(refuse('invalidRequest')), { code: 'invalidRequest' });
});
