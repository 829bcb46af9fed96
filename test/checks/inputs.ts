/**
 * Decides which files a part depends on, and computes their hash.
 *
 * A stale pass is worse than a needless run, so a part depends on every file of the repository
 * unless a rule here says otherwise. For example, a change of a shared helper in `test/` makes all
 * parts run again, while a change of a guide affects only the parts that declare `reads: ['pages']`.
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Part } from './part.js';

/** These files are written by the checks, or describe how to start them. No verdict depends on them. */
const NO_INPUT = /^(test\/checks\/(records\/|found-seeds\.json)|findings\/.*\.sh$)/;
/** The pages, with the results and the workflows that only the checks of the pages read. */
const PAGE = /\.md$|^llms\.txt$|^(docs|site|bench\/results|\.github|\.ci)\//;
/**
 * Such a file affects only the parts that run the file. A benchmark and a declaration count as tests
 * here. What a part itself declares enters the hash separately.
 */
const TEST = /^(test|bench)\/(.*\/)?(.*\.(test|long)|checks)\.ts$|^bench\/(checks\/)?[^/]+\.ts$/;

/**
 * The helpers in each of these folders serve only a few parts. A part depends on such a folder if
 * the part runs a file from the folder, or names the folder in `uses`.
 */
const SPECIALIZED_FOLDERS = [
  'bench',
  'test/browser',
  'test/chaos',
  'test/deploy',
  'test/docs',
  'test/install',
  'test/machines',
  'test/model',
  'test/mutants',
  'test/night',
  'test/queries',
  'test/scenarios',
  'test/sim',
  'test/stacks',
  'test/upgrade',
  'test/week',
  'test/windows',
];

export function isInput(part: Part, path: string): boolean {
  if (NO_INPUT.test(path)) return false;
  if (PAGE.test(path)) return part.reads?.includes('pages') === true;
  if (part.ignores?.some((folder) => path.startsWith(`${folder}/`))) return false;
  if (part.reads?.includes('tests')) return true;
  if (TEST.test(path)) return part.command.includes(`dist/${path.replace(/\.ts$/, '.js')}`);
  const folder = SPECIALIZED_FOLDERS.find((each) => path.startsWith(`${each}/`));
  return folder === undefined || usesFolder(part, folder);
}

function usesFolder(part: Part, folder: string): boolean {
  if (part.uses?.includes(folder)) return true;
  return part.command.some((word) => word.replace(/^dist\//, '').startsWith(`${folder}/`));
}

/** Maps the path of each file that Git does not ignore to the SHA-256 of its current contents. */
export function hashFiles(root: string): Map<string, string> {
  const args = ['ls-files', '-z', '--cached', '--others', '--exclude-standard'];
  // In a container, the checks run as root in a clone that belongs to another user.
  const listing = execFileSync('git', ['-c', `safe.directory=${root}`, ...args], {
    cwd: root,
    encoding: 'utf8',
    maxBuffer: 64 << 20,
  });
  const paths = listing.split('\0').filter((path) => path !== '' && existsSync(join(root, path)));
  return new Map(paths.sort().map((path) => [path, sha256(readFileSync(join(root, path)))]));
}

/** These variables narrow or change many parts. */
const COMMON_VARIABLES = [
  'TAP_GREP',
  'TEST_ENGINE',
  'TEST_FIREWALL',
  'SEED',
  'FIRST_SEED',
  'ROUNDS',
];

/**
 * Returns the hash under which a part's outcome is recorded. The hash also covers the part's size
 * and its fixed seeds, so a run with `SEEDS=3` or `TAP_GREP` never counts as a pass of the whole part.
 */
export function hashPart(
  part: Part,
  files: ReadonlyMap<string, string>,
  env: NodeJS.ProcessEnv,
): string {
  const variables = [...COMMON_VARIABLES, ...(part.variables ?? [])]
    .filter((name) => env[name])
    .map((name) => [name, env[name]]);
  const inputs = [...files].filter(([path]) => isInput(part, path));
  const settings = [part.command, part.env ?? {}, part.seeds ?? {}, variables];
  return sha256(JSON.stringify([settings, inputs])).slice(0, 16);
}

const sha256 = (data: string | Buffer): string => createHash('sha256').update(data).digest('hex');
