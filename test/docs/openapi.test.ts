import { createOpenApi } from '../../src/protocol/openapi.ts';
import type { Route } from '../../src/protocol/routes/route.ts';
import { routes } from '../../src/protocol/routes.ts';
import { packageVersion } from '../../src/shared/package.ts';
import t from '../support/exact-tap.ts';
import { checkFile } from './generated.ts';

t.test('the committed OpenAPI document is the one that managers serve', async (t) => {
  // Tabs instead of spaces save about 230 KiB of the package.
  const text = JSON.stringify(createOpenApi(packageVersion()), null, '\t');
  checkFile(t, 'docs/openapi.json', `${text}\n`);
});

t.test("a task's input and result have the type Payload in a generated client", async (t) => {
  const { schemas } = createOpenApi(packageVersion()).components;
  const field = '"payload":{"$ref":"#/components/schemas/Payload"}';

  for (const name of ['Run', 'AttemptResult'])
    t.ok(JSON.stringify(schemas[name]).includes(field), name);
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
