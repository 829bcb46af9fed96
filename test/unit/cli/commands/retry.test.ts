/** `quorate retry --dry-run` asks the leader which of the matching tasks a retry would leave out. */
import { RETRY } from '../../../../src/cli/commands/retry.js';
import { QuorateError } from '../../../../src/protocol/errors.js';
import t from '../../../support/exact-tap.js';

/** Previews a retry on a client that fails with this code. */
async function previewRefused(code: QuorateError['code']) {
  const client = { retryTasks: () => Promise.reject(new QuorateError(code, 'refused')) };
  return RETRY.preview?.(client as never, { state: 'failed' }, { dryRun: true } as never);
}

t.test('a dry run goes on without a prediction if its token may only read', async (t) => {
  t.equal(await previewRefused('permissionDenied'), null);
  await t.rejects(previewRefused('noLeader'), { code: 'noLeader' }, 'other errors end the command');
});
