import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createWheel, readPythonProject } from '../../../src/build/wheel.ts';
import { formatOwnCommand } from '../../../src/cli/lib/processes/lifetime.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');
const MANIFEST = JSON.parse(read('package.json'));

t.test('the wheel is named after the npm package', async (t) => {
  const sources = { 'quorate/__init__.py': '__version__ = "1.2.3"' };
  const pyproject = read('python/pyproject.toml');
  t.throws(() => readPythonProject(pyproject, '@shop/job-queue'), /name of package\.json/);

  const renamed = pyproject.replace(/^name = .*/m, 'name = "shop-job-queue"');
  const project = readPythonProject(renamed, '@shop/job-queue');
  const { name, bytes } = createWheel(project, '1.2.3', sources, '');
  t.equal(name, 'shop_job_queue-1.2.3-py3-none-any.whl');
  t.match(
    bytes.toString(),
    /shop_job_queue-1\.2\.3\.dist-info\/METADATA.*^Name: shop-job-queue$/ms,
  );
});

t.test('`quorate dev` suggests `npx quorate` only in a project that has the command', async (t) => {
  const project = temporary(t);
  const env = { npm_lifecycle_script: 'quorate', npm_config_local_prefix: project };
  t.equal(formatOwnCommand({}, '/cache/quorate'), 'quorate');
  t.equal(formatOwnCommand(env, '/cache/quorate'), 'node /cache/quorate');

  mkdirSync(join(project, 'node_modules/.bin'), { recursive: true });
  writeFileSync(join(project, 'node_modules/.bin/quorate'), '');
  t.equal(formatOwnCommand(env, '/cache/quorate'), 'npx quorate');
});

/** A command that downloads packages, and its arguments up to the end of the command. */
const DOWNLOAD =
  /\b(?:(?:npm|pnpm|yarn|bun|uv|pip3?|pipx|poetry) (?:install|i|add|pack|exec|dlx|update)|bunx|uvx|npx (?:--yes|-y|--package|-p))\b([^`|;&#\n]*)/g;

/** The commands and dependencies in `text` that would get the package `name` from a registry. */
function findDownloads(text: string, name: string): string[] {
  const namesPackage = new RegExp(`[ =]['"]?${name}(?:@(?!file:|npm:)|==|['".,]?(?: |$))`);
  const commands = [...text.matchAll(DOWNLOAD)]
    .filter(([, args = '']) => namesPackage.test(args) && !args.includes('--no-index'))
    .map(([command]) => command);
  const dependency = new RegExp(
    `"${name}": "[\\d^~*>l].*|^${name}(?:[=>~]=.*)|npx ${name}@.*`,
    'gm',
  );
  return [...commands, ...(text.match(dependency) ?? [])];
}

t.test('a download is recognized in each of its forms', async (t) => {
  const downloads = [
    'Run npm install quorate in the folder',
    'npm install --global zod quorate@next',
    '`python -m pip install quorate`',
    'pnpm dlx quorate dev',
    'npx --yes quorate dev',
    '{ "quorate": "^0.13.0" }',
    'quorate==0.13.0',
  ];
  const others = [
    'npm install ./quorate-0.12.0.tgz && quorate dev',
    'npm install quorate@npm:other',
    'npm uninstall quorate',
    'pip install --no-index --find-links dist/python quorate',
  ];
  for (const text of downloads) t.equal(findDownloads(text, 'quorate').length, 1, text);
  for (const text of others) t.same(findDownloads(text, 'quorate'), [], text);
});

t.test('no page, message or script downloads a package whose name is not ours', async (t) => {
  const folders = ['docs', 'examples', 'deploy', 'skills', 'src', 'python', '.ci', '.github'];
  const inFolders = folders.flatMap((folder) =>
    readdirSync(join(packageRoot(), folder), { recursive: true, withFileTypes: true })
      .filter(
        (entry) =>
          entry.isFile() &&
          !/node_modules|__pycache__|images/.test(entry.parentPath.slice(packageRoot().length)),
      )
      .map((entry) => join(entry.parentPath, entry.name).slice(packageRoot().length + 1)),
  );
  const files = [...inFolders, 'README.md', 'CHANGELOG.md', 'SECURITY.md', 'Makefile', 'llms.txt'];
  const find = (name: string, paths: string[]): string[] =>
    paths.flatMap((path) => findDownloads(read(path), name).map((found) => `${path}: ${found}`));

  t.same(find('quorate', files), []);

  // The instructions for the publication have to name the published package.
  const forUsers = files.filter((path) => !/^(docs\/internals|\.ci)\//.test(path));
  if (!MANIFEST.isPublished) t.same(find(MANIFEST.name, forUsers), []);
});

t.test('the systemd units keep their data where earlier releases have left it', async (t) => {
  for (const role of ['agent', 'manager', 'worker']) {
    const lines = read(`deploy/systemd/quorate-${role}.service`).split('\n');
    t.ok(lines.includes(`Environment=QUORATE_DATA_DIR=%S/quorate/${role}`), role);
    t.ok(lines.includes(`StateDirectory=quorate/${role}`), role);
  }
});
