/**
 * Installs Quorate outside the checkout, from the packed file and from a git URL, and runs the first
 * job of README.md there. Needs the npm registry.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageName, packageVersion } from '../../../src/shared/package.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { commitToNewRepository } from '../../support/git-copy.ts';
import { PACKED_FILE } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { getNpmEnvironment } from './examples.ts';

t.setTimeout(0);

const [HANDLERS = '', PROGRAM = '', COMMAND = '', OUTPUT] = BLOCKS.filter(
  ({ page, heading }) => page === 'README.md' && heading === 'A job',
).map(({ text }) => text);

/** If the package had no types, or only `any`, the compiler would miss the expected error. */
const TYPED_PROGRAM = `${PROGRAM}
// @ts-expect-error
await agent.client.run('resize', { path: 1 });`;

function createProject(t: Test) {
  const cwd = temporary(t);
  writeFileSync(join(cwd, 'package.json'), '{ "private": true, "type": "module" }\n');

  const env = { PATH: process.env['PATH'], HOME: temporary(t), ...getNpmEnvironment() };
  const options = { cwd, env, encoding: 'utf8', stdio: 'pipe' } as const;
  return {
    cwd,
    run: (script: string): string => execFileSync('bash', ['-ec', script], options),
    attempt: (script: string) => spawnSync('bash', ['-ec', script], options),
  };
}

function expectWorkingPackage(t: Test, { cwd, run, attempt }: ReturnType<typeof createProject>) {
  writeFileSync(join(cwd, 'jobs.ts'), HANDLERS);
  writeFileSync(join(cwd, 'app.ts'), PROGRAM);
  t.equal(run(COMMAND), OUTPUT, 'the first job');
  t.equal(run('node_modules/.bin/quorate --version'), `${packageVersion()}\n`);

  writeFileSync(join(cwd, 'typed.mts'), TYPED_PROGRAM);
  const modules = join(packageRoot(), 'node_modules');
  const flags = `--noEmit --strict --module nodenext --rewriteRelativeImportExtensions --types node --typeRoots '${modules}/@types'`;
  const { status, stdout } = attempt(`'${modules}/.bin/tsc' ${flags} typed.mts`);
  t.same({ status, stdout }, { status: 0, stdout: '' }, 'the types');
}

t.test('from the packed file', async (t) => {
  const project = createProject(t);
  project.run(`npm pack --ignore-scripts '${packageRoot()}'`);
  project.run(`npm install ./${PACKED_FILE} zod`);

  expectWorkingPackage(t, project);
});

t.test('from a git URL', async (t) => {
  const url = commitToNewRepository(t, '.');

  await t.test('into a project, even with --omit=dev', async (t) => {
    const project = createProject(t);
    project.run(`npm install --omit=dev ${url} zod`);

    expectWorkingPackage(t, project);
  });

  await t.test('with --ignore-scripts, the installation fails', async (t) => {
    const { cwd, attempt } = createProject(t);
    const { status, stderr } = attempt(`npm install --ignore-scripts ${url}`);

    t.not(status, 0);
    t.match(stderr, /quorate-is-not-built--install-it-with-ignore-scripts=false/);
    t.notOk(existsSync(join(cwd, 'node_modules', packageName())));
  });

  await t.test('a global installation asks for --install-links, and then works', async (t) => {
    const { run, attempt } = createProject(t);
    const install = `npm install --global --prefix "$PWD/global" ${url}`;
    const { status, stderr } = attempt(install);
    t.not(status, 0);
    t.match(stderr, /Run the command again with --install-links/);

    run(`${install} --install-links`);
    t.equal(run('global/bin/quorate --version'), `${packageVersion()}\n`);
  });
});
