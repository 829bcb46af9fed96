import { submitWithStdinFallback } from '../../../../../src/cli/lib/tasks/unsent-stdin.ts';
import { fieldError } from '../../../../../src/protocol/errors.ts';
import t from '../../../../support/exact-tap.ts';

const submitRefused = (reason: string) =>
  submitWithStdinFallback({ run: { type: 'exec', argv: ['true'] }, archive: 'H4sI' }, () =>
    Promise.reject(fieldError(['archive'], reason)),
  );

t.test('a manager that does not know archives needs an upgrade', async (t) => {
  await t.rejects(submitRefused('unknown field; known: id, run'), { code: 'upgradeUnfinished' });
  await t.rejects(submitRefused('expected a tar.gz in base64'), { code: 'invalidRequest' });
});
