import { createOpenApi } from '../../src/protocol/openapi.js';
import { packageVersion } from '../../src/shared/package.js';
import t from '../exact-tap.js';
import { checkFile } from './generated.js';

t.test('the committed OpenAPI document is the one that managers serve', async (t) => {
  // Tabs instead of spaces save about 230 KiB of the package.
  const text = JSON.stringify(createOpenApi(packageVersion()), null, '\t');
  checkFile(t, 'docs/openapi.json', `${text}\n`);
});
