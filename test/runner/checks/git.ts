/** What the runner asks Git about the clone in the folder `root`. */
import { execFileSync } from 'node:child_process';

/** The checks themselves write these files, which must not keep a run from continuing. */
const OUTPUT_OF_CHECKS = /^(test\/runner\/checks\/(records\/|found-seeds\.json)|bench\/results\/)/;
const COMMIT_DIGITS = 10;

/** Follows the commit of a run if there were uncommitted changes. */
export const DIRTY = '-dirty';

function git(root: string, ...args: string[]): string[] {
  // In a container, the checks run as root in a clone that belongs to another user.
  const output = execFileSync('git', ['-c', `safe.directory=${root}`, ...args], {
    cwd: root,
    encoding: 'utf8',
    stdio: 'pipe',
  });
  return output.split(/[\n\0]/).filter((line) => line !== '');
}

const listCommits = (root: string, ...args: string[]): string[] =>
  git(root, 'rev-list', ...args, '--').map((commit) => commit.slice(0, COMMIT_DIGITS));

/** The files that differ from a revision, committed or not. A moved file has both of its paths. */
export function listChanges(root: string, revision: string): string[] {
  const changed = git(root, 'diff', '-z', '--name-only', '--no-renames', revision, '--');
  const added = git(root, 'ls-files', '-z', '--others', '--exclude-standard');
  return [...changed, ...added].filter((path) => !OUTPUT_OF_CHECKS.test(path));
}

/** Names the code that is checked out, as in `68105067ab` or `68105067ab-dirty`. */
export function describeHead(root: string): string {
  const [commit] = listCommits(root, '-1', 'HEAD');
  return `${commit}${listChanges(root, 'HEAD').length > 0 ? DIRTY : ''}`;
}

/** The commit of a revision, and all later commits up to HEAD. */
export const listCommitsFrom = (root: string, revision: string): string[] => [
  ...listCommits(root, '-1', revision),
  ...listCommits(root, `${revision}..HEAD`),
];
