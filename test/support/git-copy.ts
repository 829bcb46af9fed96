import { execFileSync } from 'node:child_process';
import { temporary } from './e2e/cluster.ts';
import type { Test } from './exact-tap.ts';
import { packageRoot } from './package-root.ts';

/**
 * Commits these paths of the checkout to a temporary repository, and returns its URL for npm and
 * pip. A URL of the checkout itself would lack the changes that have not been committed.
 */
export function commitToNewRepository(t: Test, ...paths: string[]): string {
  const repository = temporary(t);
  execFileSync('git', ['init', '--quiet', repository]);

  const git = (...args: string[]) =>
    execFileSync('git', ['--git-dir', `${repository}/.git`, '--work-tree', '.', ...args], {
      cwd: packageRoot(),
    });
  git('add', ...paths);
  git('-c', 'user.name=Test', '-c', 'user.email=test@example.com', 'commit', '-qm', 'Copy');
  return `git+file://${repository}`;
}
