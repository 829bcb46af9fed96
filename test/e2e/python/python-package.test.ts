/** The checks of python/, its wheel, and its client on a real cluster. */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { packageVersion } from '../../../src/shared/package.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { commitToNewRepository } from '../../support/git-copy.ts';
import { packageRoot } from '../../support/package-root.ts';
import { NEEDS_PYTHON, needsPackages, PYTHON } from '../../support/python.ts';

t.setTimeout(0);

const run = (program: string, args: string[], env: NodeJS.ProcessEnv = {}): Promise<string> =>
  promisify(execFile)(program, args, {
    cwd: join(packageRoot(), 'python'),
    env: { ...process.env, ...env },
  }).then(
    ({ stdout, stderr }) => stdout + stderr,
    ({ stdout, message }) => Promise.reject(new Error(stdout + message)),
  );

t.test('its own tests pass', NEEDS_PYTHON, async (t) => {
  t.match(await run(PYTHON, ['-m', 'unittest', 'discover', 'tests']), /^Ran \d\d+ tests.*^OK$/ms);
});

t.test("the Django backend's tests pass", needsPackages('django'), async (t) => {
  t.match(await run(PYTHON, ['-m', 'unittest', 'tests.with_django']), /^Ran \d\d+ tests.*^OK$/ms);
});

const { NEWEST_PYTHON = '' } = process.env;
t.test(
  'both pass with the newest Python and Django, and use nothing that is deprecated',
  { skip: NEWEST_PYTHON === '' && 'NEWEST_PYTHON names no interpreter' },
  async (t) => {
    const unittest = ['-W', 'error::DeprecationWarning', '-m', 'unittest'];
    for (const tests of [['discover', 'tests'], ['tests.with_django']])
      t.match(await run(NEWEST_PYTHON, [...unittest, ...tests]), /^Ran \d\d+ tests.*^OK$/ms);
  },
);

t.test('ruff and mypy find nothing', needsPackages('ruff', 'mypy'), async (t) => {
  for (const command of ['ruff check ..', 'ruff format --check ..', 'mypy'])
    await t.resolves(run(PYTHON, ['-m', ...command.split(' ')]));
});

// django.test.ts installs it with pip.
t.test('uv installs the wheel offline', needsPackages('ruff', 'mypy'), async (t) => {
  const folder = temporary(t);
  const uv = (...args: string[]) =>
    run(join(PYTHON, '../uv'), [...args, '--offline', '--no-cache'], { VIRTUAL_ENV: folder });
  await uv('venv', '--python', PYTHON, folder);
  await uv('pip', 'install', '--no-index', '--find-links', '../dist/python', 'quorate-cluster');
  const script = 'import quorate.client; print(quorate.__version__)';
  t.equal(await run(join(folder, 'bin/python'), ['-Ic', script]), `${packageVersion()}\n`);
});

/** Prints what has been installed into a folder: the metadata, and then the files of the package. */
const DESCRIBE_INSTALLED = `
import importlib.metadata, sys
[found] = importlib.metadata.distributions(path=[sys.argv[1]])
for field in "Name", "Version", "Summary", "Classifier", "Requires-Python", "Requires-Dist":
    print(field, found.metadata.get_all(field))
print(sorted(str(file) for file in found.files if ".dist-info" not in str(file)))
print([file.read_text() for file in found.files if file.name == "LICENSE"])`;

t.test(
  'pip installs the same from the folder and from a git URL as from the wheel',
  needsPackages('pip', 'setuptools'),
  async (t) => {
    const install = async (...source: string[]): Promise<string> => {
      const target = temporary(t);
      // Without the isolation, pip builds with the installed setuptools, and needs no registry.
      const flags = ['--no-index', '--no-build-isolation', '--no-compile', '--no-cache-dir'];
      await run(PYTHON, ['-m', 'pip', 'install', ...flags, '--target', target, ...source]);
      return run(PYTHON, ['-Ic', DESCRIBE_INSTALLED, target]);
    };
    const fromWheel = await install('--find-links', '../dist/python', 'quorate-cluster');
    t.ok(fromWheel.startsWith(`Name ['quorate-cluster']\nVersion ['${packageVersion()}']\n`));

    const url = commitToNewRepository(t, 'python', 'LICENSE');
    t.equal(await install(`${url}#subdirectory=python`), fromWheel);

    // pip writes into the folder that it installs.
    const clone = temporary(t);
    await run('git', ['clone', url.replace('git+', ''), clone]);
    t.equal(await install(join(clone, 'python')), fromWheel);
  },
);

t.test('the client works through a freeze and a kill', NEEDS_PYTHON, async (t) => {
  const file = join(temporary(t), 'jobs.mjs');
  writeFileSync(
    file,
    `export default {
      echo: (input) => input,
      fail() { throw Object.assign(new Error('no'), { code: 'own' }) },
      approve: (_, { waitForSignal }) => waitForSignal('go'),
      async failFirst(_, { getCheckpoint, setCheckpoint }) {
        if (getCheckpoint('hasRun')) return;
        await setCheckpoint('hasRun', true);
        throw new Error('the first run fails');
      },
      async speak(_, { step, waitForSignal }) {
        await step('before', ({ emit }) => emit(1));
        await waitForSignal('go');
        await step('after', ({ emit }) => emit(2));
      },
    }`,
  );

  const { client, local } = await TestCluster.start(t, {
    workers: ['w1'],
    workerArgs: ['--handlers', file],
  });
  const { token } = await client.tokens.create({
    name: 'python',
    role: 'submit',
    controlsQueues: true,
  });
  const leader = await local.leader();
  // The Python test expects the leader first. It runs 120 tasks, and meanwhile freezes the first
  // manager and kills the second.
  const ids = [...new Set([leader, ...local.managers.keys()])];

  const output = await run(PYTHON, ['-m', 'unittest', 'tests.on_cluster'], {
    QUORATE_MANAGERS: ids.map((id) => local.addressOf(id).replace('https://', '')).join(),
    QUORATE_TOKEN: token,
    MANAGER_PIDS: JSON.stringify(ids.map((id) => local.managers.get(id)?.pid)),
  });
  t.match(output, /^OK$/m);
  t.equal((await client.listTasks({ label: 'test=failover' })).length, 120);
});
