import { createOpenApi } from '../../src/protocol/openapi.js';
import type { Route } from '../../src/protocol/routes/route.js';
import { routes } from '../../src/protocol/routes.js';
import { packageVersion } from '../../src/shared/package.js';
import t from '../support/exact-tap.js';
import { checkFile } from './generated.js';

t.test('the committed OpenAPI document is the one that managers serve', async (t) => {
  // Tabs instead of spaces save about 230 KiB of the package.
  const text = JSON.stringify(createOpenApi(packageVersion()), null, '\t');
  checkFile(t, 'docs/openapi.json', `${text}\n`);
});

t.test('the routes for other managers and for the dashboard are marked as internal', async (t) => {
  const { paths } = createOpenApi(packageVersion());
  const operations = Object.values(paths).flatMap((methods) => Object.values(methods));
  const marked = operations
    .filter((operation) => 'x-internal' in operation)
    .map(({ operationId }): string => operationId);

  for (const [name, { role }] of Object.entries<Route>(routes))
    if (role === 'manager') t.ok(marked.includes(name), name);
  t.ok(marked.includes('getOverview'));
  t.notOk(marked.includes('submitTask'));
});
