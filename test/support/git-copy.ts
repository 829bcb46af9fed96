import { execFileSync } from 'node:child_process';
import { temporary } from './e2e/cluster.js';
import type { Test } from './exact-tap.js';
import { packageRoot } from './package-root.js';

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
