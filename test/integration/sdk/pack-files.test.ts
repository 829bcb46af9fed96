/** The SDK and the Python client follow the same rules, so each case runs on both. */
import { execFileSync, execSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  chmodSync,
  lstatSync,
  lutimesSync,
  mkdirSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { createGunzip } from 'node:zlib';
import { packFiles } from '../../../src/client/index.ts';
import { readFolder, unpackFolder } from '../../../src/shared/folder-archive.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';

type Pack = (cwd: string, ...paths: string[]) => Promise<{ archive: string; leftOut: string[] }>;

const inNode: Pack = async (cwd, ...paths) => {
  const leftOut: string[] = [];
  const archive = await packFiles(paths, { cwd, onLeftOut: (all) => leftOut.push(...all) });
  return { archive, leftOut };
};

const SCRIPT = `import json, sys
from quorate.client import pack_files
left_out = []
print(json.dumps({"archive": pack_files(*sys.argv[1:], on_left_out=left_out.extend), "leftOut": left_out}))`;

const inPython: Pack = async (cwd, ...paths) => {
  const env = { ...process.env, PYTHONPATH: join(packageRoot(), 'python') };
  const { stdout, stderr } = spawnSync(PYTHON, ['-c', SCRIPT, ...paths], { cwd, env });
  if (stdout.length === 0) throw new Error(String(stderr));
  return JSON.parse(String(stdout));
};

function createFolder(t: Test, files: Record<string, string | Buffer>): string {
  const root = temporary(t);
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), content);
  }
  return root;
}

async function listFiles({ archive }: { archive: string }): Promise<string[]> {
  const entries = await Array.fromAsync(readFolder(createGunzip().end(archive, 'base64')));
  return entries.filter(({ type }) => type !== 'directory').map(({ path }) => path);
}

const RULES = '# a\n*.log\n!keep.log\n/top\nbuild/\ndocs/**/*.pdf\n*.py[co] \n\\#x\ndata\n[z-a]\n';
const SENT = ['.gitignore', 'keep.log', 'lib/.gitignore', 'lib/build', 'lib/top', 'main.py', 'own'];
const IGNORED = [
  '#x',
  'a.log',
  'docs/a/b/c.pdf',
  'docs/d.pdf',
  'lib/b.log',
  'lib/own',
  'm.pyc',
  'top',
];
const OTHERS = ['build/a', 'data/big', '.env', 'lib/.env.local', 'prod.env', 'old/.quorate-output'];

for (const [name, pack, options] of [
  ['Node.js', inNode, {}],
  ['Python', inPython, NEEDS_PYTHON],
] as const) {
  t.test(`${name} leaves out the same with and without a repository`, { ...options }, async (t) => {
    const empty = Object.fromEntries([...SENT, ...IGNORED, ...OTHERS].map((path) => [path, '']));
    const root = createFolder(t, { ...empty, '.gitignore': RULES, 'lib/.gitignore': 'own' });

    for (const hasRepository of [false, true]) {
      if (hasRepository) execFileSync('git', ['init', '-q'], { cwd: root });
      const whole = await pack(root, '.');
      t.same(await listFiles(whole), SENT);
      for (const path of ['.env', 'old', 'data']) t.ok(whole.leftOut.includes(path), path);

      const named = await listFiles(await pack(root, 'lib', 'data', '.env', 'a.log'));
      t.same(named, ['.env', 'a.log', 'data/big', 'lib/.gitignore', 'lib/build', 'lib/top']);
    }

    execFileSync('git', ['add', '--force', 'a.log'], { cwd: root });
    t.ok((await listFiles(await pack(root, '.'))).includes('a.log'), 'git tracks it');
  });

  t.test(
    `${name} leaves out what git ignores, also in a hook of git`,
    { ...options },
    async (t) => {
      const root = createFolder(t, { '.gitignore': '*.key', 'lib/a.key': '', 'lib/main.py': '' });
      execFileSync('git', ['init', '-q'], { cwd: root });
      process.env['GIT_DIR'] = join(root, '.git');
      t.teardown(() => delete process.env['GIT_DIR']);

      t.same(await listFiles(await pack(root, 'lib')), ['lib/main.py']);
    },
  );

  t.test(`${name} sends an ignored folder whole if it is named`, { ...options }, async (t) => {
    const whole = ['data/.gitkeep', 'data/a.csv', 'modules/m/dist/a.js'];
    const others = ['data/.env', 'data/out/.quorate-output', 'src/b.csv', 'src/main.py'];
    const root = createFolder(t, {
      ...Object.fromEntries([...whole, ...others].map((path) => [path, ''])),
      '.gitignore': '/data/\n*.csv\nmodules\ndist',
    });

    for (const hasRepository of [false, true]) {
      if (hasRepository) execSync('git init -q && git add -f data/.gitkeep', { cwd: root });
      const named = await pack(root, 'data', 'modules/m', 'src');
      t.same(await listFiles(named), [...whole, 'src/main.py']);
    }

    writeFileSync(join(root, '.git/info/exclude'), 'src');
    t.same(await listFiles(await pack(root, 'src')), ['src/b.csv', 'src/main.py']);
    t.same(await listFiles(await pack(join(root, 'src'), '.')), ['main.py'], 'but never .');
  });

  t.test(`${name} fails if git refuses the repository`, { ...options }, async (t) => {
    const root = createFolder(t, { a: '' });
    execFileSync('git', ['init', '-q'], { cwd: root });
    const variables = {
      GIT_TEST_ASSUME_DIFFERENT_OWNER: '1',
      GIT_CONFIG_GLOBAL: '/dev/null',
      GIT_CONFIG_NOSYSTEM: '1',
    };
    Object.assign(process.env, variables);
    t.teardown(() => {
      for (const variable of Object.keys(variables)) delete process.env[variable];
    });

    await t.rejects(pack(root, '.'), { message: /cannot send: git says: .*safe\.directory/s });
  });

  t.test(`${name} does not look into an ignored folder`, { ...options }, async (t) => {
    const root = createFolder(t, { '.gitignore': 'pgdata/', 'pgdata/base': '' });
    chmodSync(join(root, 'pgdata'), 0);
    const packed = await pack(root, '.').finally(() => chmodSync(join(root, 'pgdata'), 0o700));
    t.same(packed.leftOut, ['pgdata']);
  });

  t.test(`${name} packs equal files into an equal archive`, { ...options }, async (t) => {
    const files = { a: 'a', 'b/c': randomBytes(100_000) };
    const [first, second] = [createFolder(t, files), createFolder(t, files)];
    for (const root of [first, second])
      for (const path of ['a', 'b', 'b/c']) utimesSync(join(root, path), 1.7e9, 1.7e9);
    t.ok((await pack(first, '.')).archive === (await pack(first, second)).archive);
  });

  t.test(`${name} sends times to the millisecond, from 2000 on`, { ...options }, async (t) => {
    const root = createFolder(t, { 'src/main.c': '', app: '', old: '' });
    symlinkSync('app', join(root, 'link'));
    const times = { app: 1.7e12 + 123, 'src/main.c': 1.7e12 + 124, src: 1.6e12, link: 1.5e12 + 1 };
    for (const [path, ms] of Object.entries({ ...times, old: 5000 }))
      lutimesSync(join(root, path), new Date(ms), new Date(ms));

    const target = temporary(t);
    const entries = readFolder(createGunzip().end((await pack(root, '.')).archive, 'base64'));
    await unpackFolder(entries, target, { keepsTimes: true });
    for (const [path, ms] of Object.entries({ ...times, old: Date.UTC(2000, 0) }))
      t.equal(lstatSync(join(target, path)).mtime.getTime(), ms, path);
  });

  t.test(`${name} refuses what cannot be sent`, { ...options }, async (t) => {
    const other = createFolder(t, { a: '' });
    const root = createFolder(t, { a: '', 'only/.env': '' });
    symlinkSync(other, join(root, 'link'));
    await t.rejects(pack(root, '.'), { message: /link is a link to .* Name it too/ });
    t.same(await listFiles(await pack(root, '.', 'link')), ['a', 'link/a']);

    await t.rejects(pack(root, 'a', other), { message: /would become a/ });
    await t.rejects(pack(root, 'missing'), { message: /missing/ });
    await t.rejects(pack(join(root, 'only'), '.'), { message: /left out/ });

    const large = createFolder(t, { 'data/x': randomBytes(8 << 20), 'src/y': 'y' });
    await t.rejects(pack(large, '.'), { message: /when packed\. The largest are data\/ \(8/ });
  });
}
