/**
 * Runs the project of `wagtail start` as two sites on one cluster. Its settings only get TASKS, and
 * the guide's options for SQLite. WAGTAIL_PYTHON names an interpreter with Django 6, wagtail and
 * watchfiles.
 *
 * Both sites have the same tasks, so each site puts its own prefix before the names of its
 * handlers. The tests build on each other.
 */
import { spawnSync } from 'node:child_process';
import { appendFileSync, cpSync, existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import { environmentFor, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS, Terminal } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const PYTHON = process.env['WAGTAIL_PYTHON'] ?? 'python3';
const skip =
  spawnSync(PYTHON, ['-c', 'import django.tasks, wagtail, watchfiles']).status !== 0 &&
  'WAGTAIL_PYTHON names no interpreter with Django 6, wagtail and watchfiles';
const PAGES = 24;
const DELETE_FILE = 'wagtail.tasks.delete_file_from_storage_task';

t.test('two unchanged Wagtail sites', { skip }, async (t) => {
  const { client, local } = await TestCluster.start(t, { managers: 1, workers: [] });
  const createToken = async (role: 'submit' | 'worker') =>
    (await client.tokens.create({ name: `wagtail-${role}`, role })).token;
  const folder = temporary(t);
  writeFileSync(join(folder, 'worker-token'), await createToken('worker'));
  const env = {
    ...environmentFor(local.addresses),
    SITE_TOKEN: await createToken('submit'),
    DJANGO_SETTINGS_MODULE: 'mysite.settings.dev',
    PYTHONPATH: join(packageRoot(), 'dist/python'),
  };

  /** Opens a terminal in the folder of a site. */
  const open = (site: string) => {
    const terminal = new Terminal(t, env);
    for (const name of ['python', 'python3']) terminal.addProgram(name, `exec '${PYTHON}' "$@"`);
    const directory = join(folder, site);
    const run = (line: string) => terminal.run(`${line} 2>&1`, directory);
    const flags = `--node ${site} --processes 1 --token-file ../worker-token`;
    return {
      directory,
      flags,
      run,
      stop: () => terminal.stop(),
      startWorker: () => run(`quorate worker --handlers quorate.django ${flags}`),
      /** Runs a function of wagtail-editor.py, and returns what it has returned. */
      edit: async (call: string): Promise<unknown> => {
        const output = await run(`python -c 'from editor import *; print(json.dumps(${call}))'`);
        return JSON.parse(output.trim().split('\n').at(-1) ?? '');
      },
      /** Appends a new TASKS to the settings, which overrides any earlier TASKS. */
      configure: (options: object) =>
        appendFileSync(
          join(directory, 'mysite/settings/dev.py'),
          `\nimport os\nTASKS = {"default": {"BACKEND": "quorate.django.QuorateBackend", "OPTIONS": {"token": os.environ["SITE_TOKEN"], **${JSON.stringify(options)}}}}\n`,
        ),
    };
  };

  const untilIdle = () =>
    waitFor(
      'all tasks',
      async () => (await client.listTasks({ state: 'unfinished' })).length === 0,
    );
  const getHandlers = async (node: string): Promise<readonly string[]> =>
    (await client.nodes.list()).find(({ id }) => id === node)?.capabilities?.handlers ?? [];

  // Create and migrate the first site, and copy it to make the second.
  const [first, second] = [open('first'), open('second')];
  await open('.').run('env -u DJANGO_SETTINGS_MODULE python -m wagtail.bin.wagtail start mysite');
  cpSync(join(folder, 'mysite'), first.directory, { recursive: true });
  cpSync(
    join(packageRoot(), 'test/e2e/python/wagtail-editor.py'),
    join(first.directory, 'editor.py'),
  );
  appendFileSync(
    join(first.directory, 'mysite/settings/dev.py'),
    '\nDATABASES["default"]["OPTIONS"] = {"transaction_mode": "IMMEDIATE", "timeout": 60}\n',
  );
  await first.run('python manage.py migrate');
  cpSync(first.directory, second.directory, { recursive: true });

  await t.test('a site adds a prefix without stranding its tasks and schedules', async (t) => {
    // With an empty prefix and no worker, the site leaves tasks waiting under their plain names.
    first.configure({ prefix: '' });
    await first.edit('create_pages(2)');
    const waiting = await client.listTasks({ state: 'unfinished' });
    const { name, input } = (waiting[0] as TaskView).run as { name: string; input: unknown };
    t.notMatch(name, /:/);

    const schedule = (handler: string) =>
      client.schedules.upsert('s', { every: '7d', task: { name: handler, input } });
    const runSchedule = async () =>
      (await client.waitFor((await client.schedules.run('s')).id, { timeout: '1m' })).state;
    await schedule(name);

    // During the transition, the worker serves both the old and the new names.
    first.configure({ prefix: 'first', old_prefixes: [''] });
    await first.startWorker();
    await untilIdle();
    t.equal(await runSchedule(), 'succeeded');
    t.equal(await first.edit(`get_status("${waiting[0]?.id}")`), 'SUCCESSFUL');
    await schedule(`first:${name}`);

    // The schedule has the new name now, so the old names can go.
    await first.stop();
    first.configure({ prefix: 'first' });
    await first.startWorker();
    t.equal(await runSchedule(), 'succeeded');
    t.same(
      (await getHandlers('first')).filter((handler) => !handler.startsWith('first:')),
      [],
    );
  });

  await t.test('search finds every page that was renamed in the admin', async (t) => {
    // The previous test has created two pages.
    await first.edit(`create_pages(${PAGES - 2})`);
    await untilIdle();
    await first.edit('rename_pages()');
    await untilIdle();
    t.same(await first.edit('search_pages()'), { found: PAGES, missed: [] });
    t.same(await client.listTasks({ state: 'failed' }), []);

    const before = (await client.listTasks()).length;
    await first.edit('rename_and_roll_back()');
    t.equal((await client.listTasks()).length, before, 'an edit that is rolled back runs no task');
  });

  await t.test('a deleted document takes no file of the other site with it', async (t) => {
    second.configure({ prefix: 'second' });
    const hasFile = ({ directory }: typeof first) =>
      existsSync(join(directory, 'media/documents/report.txt'));
    for (const site of [first, second]) await site.edit('add_document()');
    await second.edit('delete_documents()');

    // Only the first site has a worker, and that worker must not take the task.
    const [task] = await client.listTasks({ handler: `second:${DELETE_FILE}` });
    t.match(task, { state: 'pending', pendingReason: 'noSuchNode' });
    t.equal(await first.edit(`get_status("${task?.id}")`), null);

    await second.startWorker();
    await client.waitFor(task?.id ?? '');
    t.same([first, second].map(hasFile), [true, false]);
    await second.stop();
  });

  await t.test("the guide's command reloads the worker", async (t) => {
    await first.stop();
    const block = BLOCKS.find(({ heading }) => heading === 'Reload in development');
    await first.run(
      (block?.text.trim() ?? '')
        .replace('mysite.settings', '$&.dev')
        .replace('quorate.django', `$& ${first.flags}`),
    );

    writeFileSync(
      join(first.directory, 'home/tasks.py'),
      'from django.tasks import task\n\n@task\ndef greet():\n    return "hello"\n',
    );
    const signal = AbortSignal.timeout(120_000);
    t.equal(await client.run('first:home.tasks.greet', null, { signal }), 'hello');
    await first.stop();
  });
});
