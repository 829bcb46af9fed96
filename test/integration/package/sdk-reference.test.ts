import { checkPage } from '../../docs/generated.ts';
import { renderSdkReference } from '../../docs/sdk-reference.ts';
import t from '../../support/exact-tap.ts';

t.test('the SDK reference follows the declarations', async (t) => {
  const { page, undocumented } = await renderSdkReference(t.testdir());
  checkPage(t, 'docs/reference/sdk-reference.md', page);
  t.same(page.match(/^`type .*\btypeof\b.*/gm), null, 'no type is shown as a computation');
  t.same(page.match(/Type\.T\w+|object & object/g), null, 'and none as its schema');
  t.strictSame(undocumented, [], 'every export, and every member of one, has a docstring');
});
