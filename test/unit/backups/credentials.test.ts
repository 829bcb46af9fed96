/** A file with Windows line endings leaves a carriage return at the end of each variable. */
import { readStoreCredentials } from '../../../src/backups/credentials.ts';
import { compileValidator } from '../../../src/manager/api/http/validate.ts';
import { SetBackupStoreBodySchema } from '../../../src/protocol/backups/store-schemas.ts';
import t from '../../support/exact-tap.ts';

t.test('a malformed variable is named, and its value is not shown', async (t) => {
  const env = { AWS_ACCESS_KEY_ID: 'hunter1', AWS_SECRET_ACCESS_KEY: 'hunter2' };
  for (const name of Object.keys(env))
    t.throws(() => readStoreCredentials({ ...env, [name]: 'hunter3\r' }), {
      code: 'invalidRequest',
      message: new RegExp(`^(?!.*hunter)${name} contains a space, a line break`),
    });
});

t.test('the API does not repeat a malformed secret in its error', async (t) => {
  const validate = compileValidator(SetBackupStoreBodySchema);
  for (const secretAccessKey of ['hunter2\r', `${'hunter2'.repeat(20)} `]) {
    const credentials = { accessKeyId: 'id', secretAccessKey };
    t.match(validate({ to: 's3://bucket', credentials }), {
      reason: 'expected 1 to 1024 printable ASCII characters without spaces',
    });
  }
});
