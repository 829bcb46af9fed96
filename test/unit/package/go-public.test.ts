/** Runs the scripts for the first publication on a copy of the pages and examples. */
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageVersion } from '../../../src/shared/package.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { usePackedFile } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { containing } from '../../support/pattern.ts';

const { isPublished } = JSON.parse(readFileSync(join(packageRoot(), 'package.json'), 'utf8'));
const skip = isPublished && 'the package has been published';

function copyPages(t: Test) {
  const cwd = temporary(t);
  const paths = ['.ci', 'README.md', 'package.json', 'docs', 'examples', 'skills', 'deploy'];
  for (const path of [...paths, 'python/pyproject.toml', 'src/installer/layout.ts'])
    cpSync(join(packageRoot(), path), join(cwd, path), { recursive: true });

  const run = (script: string): string =>
    execFileSync('sh', ['-ec', script], { cwd, encoding: 'utf8' });
  run('git init --quiet; git add .');
  return { cwd, run, read: (path: string) => readFileSync(join(cwd, path), 'utf8') };
}

t.test('after .ci/go-public, no page or example needs a packed file', { skip }, async (t) => {
  const { run, read } = copyPages(t);
  const tutorial = read('docs/tutorial.md');
  run('.ci/go-public Shop/jobs');

  const mentions = run(
    "git grep -lE '\\.tgz|not on npm|is on npm|OWNER/' -- README.md docs examples skills deploy ':!docs/internals' ':!docs/decisions'",
  );
  t.same(mentions.trim().split('\n'), [
    // This image is always built from a packed file.
    'deploy/container/Dockerfile',
    // The page says how to download that file from npm.
    'examples/bookshop/README.md',
    // COPY accepts a pattern that matches nothing.
    'examples/hello/Dockerfile',
  ]);
  t.match(JSON.parse(read('package.json')), {
    isPublished: true,
    repository: { url: containing('github.com/Shop/jobs') },
  });
  t.match(read('docs/operations/setup.md'), containing(`ghcr.io/shop/jobs:${packageVersion()}`));

  // The tests of the pages go on testing this build.
  const findInstall = (page: string) => /^npm install .*/m.exec(page)?.[0] ?? '';
  t.equal(usePackedFile(findInstall(read('docs/tutorial.md')), '~'), findInstall(tutorial));
});

t.test('.ci/go-public changes nothing if a passage is missing', { skip }, async (t) => {
  const { cwd, run } = copyPages(t);
  writeFileSync(join(cwd, 'examples/hello/package.json'), '{}');

  t.match(spawnSync('.ci/go-public', ['shop/jobs'], { cwd, encoding: 'utf8' }), {
    status: 2,
    stderr: /examples\/hello\/package\.json no longer has/,
  });
  t.equal(run('git diff --name-only'), 'examples/hello/package.json\n');
});

t.test('.ci/rename-package gives the package a scope', { skip }, async (t) => {
  const { run, read } = copyPages(t);
  const layout = read('src/installer/layout.ts');
  run('.ci/rename-package @shop/jobs');

  t.equal(JSON.parse(read('package.json')).name, '@shop/jobs');
  t.match(read('README.md'), /~\/shop-jobs-[\d.]+\.tgz.*from '@shop\/jobs\/agent'/s);
  t.match(read('docs/guides/django.md'), /node_modules\/@shop\/jobs\/dist\/python shop-jobs\n/);
  t.match(read('python/pyproject.toml'), /^name = "shop-jobs"$/m);
  t.equal(read('src/installer/layout.ts'), layout, "the installer's locks keep their paths");

  run('.ci/go-public shop/jobs');
  t.match(read('docs/tutorial.md'), /^npm install @shop\/jobs zod/m);
});
