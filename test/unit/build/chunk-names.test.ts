import { join } from 'node:path';
import { nameChunk } from '../../../src/build/chunk-names.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.test('a chunk is named after its sources and the release', async (t) => {
  const id = join(packageRoot(), 'src/client/tasks/check-input.ts');
  t.equal(nameChunk('check-input', [id], '1.2.3'), 'client-check-input.1.2.3.cjs');
});
