import { createOpenApi } from '../../src/protocol/openapi.js';
import { packageVersion } from '../../src/shared/package.js';
import t from '../exact-tap.js';
import { checkFile } from './generated.js';

t.test('the committed OpenAPI document is the one that managers serve', async (t) => {
  const text = JSON.stringify(createOpenApi(packageVersion()), null, 2);
  checkFile(t, 'docs/openapi.json', `${text}\n`);
});
