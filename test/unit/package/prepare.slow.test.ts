/** When the script `prepare` builds, and that nothing can be packed without a build. */
import { spawnSync } from 'node:child_process';
import { cpSync, lstatSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const GUARD = 'src/build/pack-guard';
const MARK_OF_BUILD = join(packageRoot(), GUARD, '.npmignore');
const { name, version, files, scripts } = JSON.parse(
  readFileSync(join(packageRoot(), 'package.json'), 'utf8'),
);

/** The build only does what the real build does last, and writes the command. */
const MAKEFILE = `build:
\techo building
\tcp '${MARK_OF_BUILD}' ${GUARD}
\tmkdir -p dist/bin && touch dist/bin/quorate.js
`;

/** A fresh clone without dependencies. An archive from GitHub, as npm unpacks it, has no links. */
function createClone(t: Test, { hasLinks = true, makefile = MAKEFILE } = {}) {
  const cwd = temporary(t);
  mkdirSync(join(cwd, GUARD), { recursive: true });
  for (const path of [GUARD, 'src/build/prepare.js'])
    cpSync(join(packageRoot(), path), join(cwd, path), {
      recursive: true,
      verbatimSymlinks: true,
      filter: (file) => file !== MARK_OF_BUILD && (hasLinks || !lstatSync(file).isSymbolicLink()),
    });
  const manifest = { name, version, files, scripts, type: 'module' };
  writeFileSync(join(cwd, 'package.json'), JSON.stringify(manifest));
  writeFileSync(join(cwd, 'Makefile'), makefile);

  const env = { PATH: process.env['PATH'], HOME: temporary(t), npm_config_offline: 'true' };
  return (...args: string[]) => spawnSync('npm', args, { cwd, env, encoding: 'utf8' });
}

t.test('npm pack builds, prints only its own output, and leaves the guard out', async (t) => {
  const { stdout } = createClone(t)('pack', '--dry-run', '--json');

  t.same(
    JSON.parse(stdout)[0].files.map(({ path }: { path: string }) => path),
    ['dist/bin/quorate.js', 'package.json'],
  );
});

t.test('a clone that has not been built cannot be packed', async (t) => {
  const withLinks = createClone(t)('pack', '--dry-run', '--ignore-scripts');
  t.not(withLinks.status, 0);
  t.match(withLinks.stderr, /quorate-is-not-built--install-it-with-ignore-scripts=false/);

  const withoutLinks = createClone(t, { hasLinks: false })('pack', '--dry-run', '--ignore-scripts');
  t.not(withoutLinks.status, 0);
  t.match(withoutLinks.stderr, /EISDIR/);
});

t.test('a build that fails stops npm pack, but not the installation of dependencies', async (t) => {
  const npm = createClone(t, { makefile: 'build:\n\techo the build is broken; false\n' });

  t.equal(npm('install').status, 0);
  t.equal(npm('ci', '--omit=dev').status, 0);
  t.match(npm('pack', '--dry-run'), { status: 2, stderr: /the build is broken/ });
});
