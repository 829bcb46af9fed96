import { submitWithStdinFallback } from '../../../../../src/cli/lib/tasks/unsent-stdin.ts';
import { QuorateError } from '../../../../../src/protocol/errors.ts';
import t from '../../../../support/exact-tap.ts';

/** Submits to a cluster that refuses an unreadable stdin with this code. */
const submitRefused = (code: QuorateError['code']) =>
  submitWithStdinFallback({ run: { type: 'exec', argv: ['true'], stdin: 'unreadable' } }, (job) =>
    'stdin' in job.run ? Promise.reject(new QuorateError(code, 'refused')) : Promise.resolve('ok'),
  );

t.test('only an unfinished upgrade gets the job again without its stdin', async (t) => {
  t.equal(await submitRefused('upgradeUnfinished'), 'ok');
  await t.rejects(submitRefused('invalidRequest'), { code: 'invalidRequest' });
});
