import t from '../exact-tap.js';
import { checkPage } from './generated.js';
import { renderSdkReference } from './sdk-reference.js';

t.test('the SDK reference follows the declarations', async (t) => {
  checkPage(t, 'docs/sdk-reference.md', renderSdkReference(t.testdir()));
});
