/** Follows docs/guides/django.md, and then tries its project with PostgreSQL, Sentry and SQLAlchemy. */

import { appendFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { linkPackage } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { startPostgres } from '../../support/postgres.ts';
import { needsPackages, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);
const NEEDS = needsPackages('django', 'gunicorn', 'pip', 'psycopg', 'sentry_sdk', 'sqlalchemy');

t.test('a Django project', NEEDS, async (t) => {
  const project = temporary(t);
  const taken = new Set<number>();
  const [port, webPort] = [await freePort(taken, null), await freePort(taken, null)];
  const append = (file: string, text: string) => appendFileSync(join(project, file), `\n${text}`);

  /** Opens a terminal in the project, in which `python` is that of the virtual environment. */
  const openTerminal = (env: NodeJS.ProcessEnv) => {
    const terminal = new Terminal(t, env);
    for (const name of ['python', 'python3'])
      terminal.addProgram(name, `exec '${project}/.venv/bin/python' "$@"`);
    return { run: (line: string) => terminal.run(line, project), stop: () => terminal.stop() };
  };

  /** The guide's code blocks that have not been followed yet. None may be left at the end. */
  const unused = new Set(
    // wagtail.long.ts runs the command that reloads.
    BLOCKS.filter(
      ({ page, heading }) =>
        page === 'docs/guides/django.md' && heading !== 'Reload in development',
    ),
  );

  /**
   * Follows the guide's blocks under these headings. A Python block is appended to the file that
   * its first line names. Returns the output of the last shell command.
   */
  const follow = async ({ run }: ReturnType<typeof openTerminal>, ...headings: string[]) => {
    let output = '';
    for (const block of [...unused].filter(({ heading }) => headings.includes(heading))) {
      unused.delete(block);
      const lines = block.text.trim().split('\n');
      if (block.language === 'python') append((lines[0] as string).slice(2), block.text);
      else
        for (const line of lines)
          output = await run(
            `${line.replace('quorate dev', `$& --port ${port}`).replace(':8000', `:${webPort}`)} 2>&1`,
          );
    }
    return output;
  };

  const untilSucceeded = ({ run }: ReturnType<typeof openTerminal>, name: string) =>
    waitFor(name, async () => (await run('quorate tasks --state succeeded --json')).includes(name));

  // The first half of the guide uses `quorate dev`.
  const local = openTerminal({ QUORATE_MANAGERS: `127.0.0.1:${port}` });
  linkPackage(project);
  await local.run(`'${PYTHON}' -m venv --system-site-packages --without-pip .venv`);

  await follow(local, 'Set up', 'Write and run a task', 'Run it on a schedule');
  await untilSucceeded(local, 'mysite:shop.tasks.confirm');
  await untilSucceeded(local, 'shop.tasks.count_open');
  await local.stop();
  t.match(await follow(local, 'Test without a cluster'), /Ran 1 test.*OK/s);

  // The second half deploys to a cluster with TLS and tokens.
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const env = environmentFor(cluster.local.addresses);
  const deployed = openTerminal(env);
  append(
    'mysite/urls.py',
    `from shop.views import order
urlpatterns += [path("order", order)]`,
  );
  await follow(deployed, 'When the cluster is down', 'Report progress', 'Deploy');
  // The view responds with the id of the new order.
  t.equal(await (await fetch(`http://127.0.0.1:${webPort}/order`)).text(), '2');
  await untilSucceeded(deployed, 'shop.tasks.confirm');
  await deployed.stop();
  t.same([...unused], []);

  // Switch to PostgreSQL, and append django-tasks.py, whose nine unit tests run below.
  const postgres = await startPostgres();
  t.teardown(() => postgres?.stop());
  append(
    'mysite/settings.py',
    `DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres",
  "HOST": "127.0.0.1", "PORT": ${postgres?.port}, "CONN_MAX_AGE": None}}
TASKS["default"]["OPTIONS"]["tasks"]["shop.tasks.find"] = {"max_attempts": 2, "backoff": {"delay": 0.01}}`,
  );
  for (const { page, heading, text } of BLOCKS)
    if (page === 'docs/guides/python.md' && heading === 'Middleware') append('shop/tasks.py', text);
  append(
    'shop/tasks.py',
    readFileSync(join(packageRoot(), 'test/e2e/python/django-tasks.py'), 'utf8'),
  );

  const skip = postgres === null && 'postgresql is not installed';
  if (!skip) await deployed.run('python manage.py migrate shop --skip-checks');
  // The handlers are named once by their path and once as a module.
  for (const [source, slots] of [
    ['shop/tasks.py', 1],
    ['shop.tasks', 8],
  ] as const)
    await t.test(`--handlers ${source}, with ${slots} at once`, { skip }, async (t) => {
      const { run, stop } = openTerminal({
        ...env,
        ...(slots > 1 && { CONCURRENCY: String(slots) }),
        DJANGO_SETTINGS_MODULE: 'mysite.settings',
        DATABASE_URL: `postgresql+psycopg://postgres@127.0.0.1:${postgres?.port}/postgres`,
        SHOP_TOKEN: readFileSync(join(project, 'shop-token'), 'utf8'),
      });
      t.teardown(stop);
      await run(
        `quorate worker --node n${slots} --handlers ${source} --processes 1 --token-file worker-token`,
      );
      const nodes = await cluster.client.nodes.list();
      t.equal(nodes.find(({ id }) => id === `n${slots}`)?.capacity.slots, slots);

      const script = 'import django, unittest; django.setup(); unittest.main("shop.tasks")';
      t.match(await run(`python -c '${script}' 2>&1`), /Ran 9 tests.*OK/s);
    });
});
