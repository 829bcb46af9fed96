/** The test under "Test a change before you deploy" in docs/guides/steps.md, as it is printed there. */
import assert from 'node:assert';
import { transformSync } from 'esbuild';
import { createTestCluster } from '../../../../src/testing/index.ts';
import { BLOCKS } from '../../../support/e2e/pages.ts';
import t from '../../../support/exact-tap.ts';

const recipe =
  BLOCKS.find(({ heading }) => heading === 'Test a change before you deploy')?.text ?? '';

function run(text: string): Promise<void> {
  const { code } = transformSync(text.replace(/^import .*/gm, ''), { loader: 'ts' });
  const body = `return (async () => { ${code} })()`;
  return new Function('assert', 'createTestCluster', body)(assert, createTestCluster);
}

t.test('the test passes, and names both steps if the option is missing', async (t) => {
  await t.resolves(run(recipe));
  await t.rejects(run(recipe.replace(', { added: true }', '')), {
    message: /the new step 'validate' is in the place of the finished step 'charge'/,
  });
});
