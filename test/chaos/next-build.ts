import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../support/package-root.ts';

/** Text replacements that add a task field, `trial`, as a later release might. */
const CHANGES: readonly (readonly [file: string, text: string, changed: string])[] = [
  ['src/model/versions.ts', "'0.15.0']", "'0.15.0', '0.17.0']"],
  ['src/model/versions.ts', "'0.16.0']", "'0.16.0', '0.17.0']"],
  [
    'src/model/options/task.ts',
    '  group: option(',
    "  trial: option(text({}), { default: '', description: '', since: 13 }),\n  group: option(",
  ],
  ['package.json', '"version": "0.16.0"', '"version": "0.17.0"'],
  ['python/quorate/__init__.py', '"0.16.0"', '"0.17.0"'],
];

/** Everything that `make build` reads. */
const SOURCES = [
  'Makefile',
  'package.json',
  'package-lock.json',
  'tsconfig.json',
  'LICENSE',
  'raft',
  'system',
  'storage',
  'src',
  'python',
  'deploy',
  'docs/operations/alerts.md',
];

/** Makes a copy of this build that supports one more cluster version. Returns its folder. */
export function makeNextBuild(): string {
  const root = packageRoot();
  const folder = join(root, '.out/next-build');
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });

  for (const part of SOURCES) cpSync(join(root, part), join(folder, part), { recursive: true });
  symlinkSync(join(root, 'node_modules'), join(folder, 'node_modules'));

  for (const [file, text, changed] of CHANGES) {
    const path = join(folder, file);
    const before = readFileSync(path, 'utf8');
    if (!before.includes(text))
      throw new Error(
        `${file} no longer contains ${JSON.stringify(text)}: update the replacements in ${import.meta.filename}`,
      );
    writeFileSync(path, before.replace(text, changed));
  }

  // The copied lock file is new, so make would otherwise install again into the shared packages.
  execFileSync('make', ['--assume-old=node_modules/.package-lock.json', 'build'], {
    cwd: folder,
    stdio: ['ignore', 'ignore', 'inherit'],
  });
  return folder;
}
