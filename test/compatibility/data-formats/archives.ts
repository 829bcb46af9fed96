import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { VERSIONS } from '../../../src/model/versions.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

export const FIXTURES = join(packageRoot(), 'test/fixtures');

/** The releases that must have a set, and the newest as soon as it has one. */
export function listReleased(): string[] {
  const changelog = readFileSync(join(packageRoot(), 'CHANGELOG.md'), 'utf8');
  return VERSIONS.releases.filter(
    (release) =>
      existsSync(join(FIXTURES, release)) ||
      !changelog.includes(`## ${release}\n\nNot released yet.`),
  );
}

/** Writes the entries `names` of a folder to an archive. */
export function pack(archive: string, folder: string, names: readonly string[]): void {
  mkdirSync(dirname(archive), { recursive: true });
  execFileSync('tar', ['-czf', archive, '--numeric-owner', '-C', folder, ...names]);
}

/** Returns a folder with the contents of the archive, which is gone after the test. */
export function unpack(t: Test, archive: string): string {
  const folder = temporary(t);
  execFileSync('tar', ['-xzf', archive, '-C', folder]);
  return folder;
}
