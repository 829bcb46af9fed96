/** The name `quorate` belongs to other people on npm and PyPI, and our own name may change. */
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createWheel, readPythonProject } from '../../../src/build/wheel.ts';
import { formatOwnCommand } from '../../../src/cli/lib/processes/lifetime.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');
const MANIFEST = JSON.parse(read('package.json'));

/** Copies this build into a new project's `node_modules/FOLDER`, with changes to its package.json. */
function install(t: Test, folder: string, changes: object): string {
  const project = temporary(t);
  const target = join(project, 'node_modules', folder);
  for (const path of ['dist/bin', 'dist/lib', 'dist/src/dashboard'])
    cpSync(join(packageRoot(), path), join(target, path), { recursive: true });
  writeFileSync(join(target, 'package.json'), JSON.stringify({ ...MANIFEST, ...changes }));
  symlinkSync(join(packageRoot(), 'node_modules'), join(target, 'node_modules'));
  return project;
}

for (const [imported, name] of [
  ['@shop/jobs', '@shop/jobs'],
  ['quorate', MANIFEST.name],
])
  t.test(`an agent runs from the package ${name}, installed as ${imported}`, async (t) => {
    const program = `import { startAgent } from '${imported}/agent';
      const { client, close } = await startAgent({ dataDir: 'data', handlers: { double: (n) => 2 * n } });
      console.log(await client.run('double', 21));
      await close();`;
    const cwd = install(t, imported, { name });
    writeFileSync(join(cwd, 'app.mjs'), program);
    t.equal(execFileSync(process.execPath, ['app.mjs'], { cwd, env: {} }).toString(), '42\n');
  });

t.test('the installer asks npm only for its own name, and only once it is published', async (t) => {
  const apply = (isPublished: boolean): string => {
    const cwd = install(t, 'quorate', { name: '@shop/jobs', isPublished });
    const file = 'package: 0.13.0\nmachines: { a1: { ssh: one, address: 10.0.0.1 } }\n';
    writeFileSync(join(cwd, 'cluster.yaml'), file);
    writeFileSync(join(cwd, 'npm'), '#!/bin/sh\necho "npm $*" >&2; exit 1\n', { mode: 0o755 });
    const args = ['node_modules/quorate/dist/bin/quorate.js', 'cluster', 'apply', 'cluster.yaml'];
    const env = { PATH: cwd, HOME: cwd };
    return spawnSync(process.execPath, args, { cwd, env, encoding: 'utf8' }).stderr;
  };

  t.match(apply(false), /\[invalidConfig\].*@shop\/jobs is not on npm yet/);
  t.match(apply(true), /npm pack @shop\/jobs@0\.13\.0 /);
});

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
