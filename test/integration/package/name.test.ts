/** The package works under any name, because our own name may change. */
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const MANIFEST = JSON.parse(readFileSync(join(packageRoot(), 'package.json'), 'utf8'));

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
