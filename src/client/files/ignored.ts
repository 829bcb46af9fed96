/**
 * Finds out which files git ignores. In a repository, git itself is asked, because it also knows the
 * user's own rules and the files that were added in spite of a rule. Without git or a repository, the
 * `.gitignore` files are read here (gitignore(5)), so that a copy of a project sends no more than its
 * clone.
 */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { dirname, join, relative, sep } from 'node:path';
import { promisify } from 'node:util';

export interface IgnoreRules {
  isIgnored(path: string, isDirectory: boolean): boolean;
  /** Returns the rules that apply inside a subfolder. */
  enter(directory: string): Promise<IgnoreRules>;
}

interface Pattern {
  readonly directory: string;
  readonly regex: RegExp;
  readonly isNegated: boolean;
  readonly needsDirectory: boolean;
}

const NO_RULES: IgnoreRules = { isIgnored: () => false, enter: async () => NO_RULES };

const isRepository = (directory: string): boolean => existsSync(join(directory, '.git'));

/** Returns the rules inside `directory`. Outside a repository, no rule above `top` applies. */
async function loadIgnoreRules(directory: string, top = directory): Promise<IgnoreRules> {
  const ignored = await askGit(directory);
  return ignored === null ? readIgnoreFiles(directory, top) : fromList(ignored);
}

/**
 * Returns the rules inside a folder that was named. No rule applies if that folder, or a folder
 * between `top` and it, is ignored, because the user then wants what git does not have.
 */
export async function loadRulesOfNamed(directory: string, top: string): Promise<IgnoreRules> {
  for (let path = directory; relative(top, path) !== ''; path = dirname(path)) {
    const parent = dirname(path);
    // Git does not list an ignored folder that has a tracked file, such as `.gitkeep`.
    const sources = [await loadIgnoreRules(parent, top), await readIgnoreFiles(parent, top)];
    if (sources.some((rules) => rules.isIgnored(path, true))) return NO_RULES;
  }
  return loadIgnoreRules(directory, top);
}

async function readIgnoreFiles(directory: string, top: string): Promise<IgnoreRules> {
  const chain = [directory];
  for (let path = directory; !isRepository(path) && path !== dirname(path); path = dirname(path))
    chain.unshift(dirname(path));
  const first = isRepository(chain[0] as string) ? 0 : chain.indexOf(top);
  return fromPatterns((await Promise.all(chain.slice(first).map(readPatterns))).flat());
}

/** Returns the ignored paths, or null if git cannot tell. */
async function askGit(directory: string): Promise<Set<string> | null> {
  const args = ['ls-files', '-z', '--others', '--ignored', '--exclude-standard', '--directory'];
  // A hook of git gets these variables. With them, git would take `directory` for the top of the
  // repository, and miss the rules above it.
  const env = {
    ...process.env,
    GIT_DIR: undefined,
    GIT_WORK_TREE: undefined,
    GIT_INDEX_FILE: undefined,
  };
  const response = await promisify(execFile)('git', args, {
    cwd: directory,
    env,
    maxBuffer: 256 << 20,
  }).catch(({ stderr = '' }: { stderr?: string }) => {
    // Git refuses the repository of another user, whose rules `.gitignore` alone does not tell.
    if (stderr.includes('safe.directory')) throw new Error(`git says: ${stderr.trim()}`);
    return null;
  });

  const paths = response?.stdout.split('\0').filter(Boolean);
  // `./` stands for the folder itself, and then git says nothing about what is inside.
  if (paths === undefined || paths.includes('./')) return null;
  return new Set(paths.map((path) => join(directory, path.replace(/\/$/, ''))));
}

function fromList(ignored: ReadonlySet<string>): IgnoreRules {
  const rules: IgnoreRules = {
    isIgnored: (path) => ignored.has(path),
    enter: async (directory) => (isRepository(directory) ? loadIgnoreRules(directory) : rules),
  };
  return rules;
}

const fromPatterns = (patterns: readonly Pattern[]): IgnoreRules => ({
  isIgnored(path, isDirectory) {
    const last = patterns.findLast(
      ({ directory, regex, needsDirectory }) =>
        (isDirectory || !needsDirectory) &&
        regex.test(relative(directory, path).replaceAll(sep, '/')),
    );
    return last?.isNegated === false;
  },
  enter: async (directory) =>
    isRepository(directory)
      ? loadIgnoreRules(directory)
      : fromPatterns([...patterns, ...(await readPatterns(directory))]),
});

async function readPatterns(directory: string): Promise<Pattern[]> {
  const file = join(directory, '.gitignore');
  const text = existsSync(file) ? new TextDecoder().decode(await readFile(file)) : '';
  const lines = text.split(/\r?\n/).map((line) => line.replace(/(?<!\\) +$/, ''));

  return lines
    .filter((line) => line !== '' && !line.startsWith('#'))
    .map((line) => ({
      directory,
      regex: toRegex(line.replace(/^!/, '').replace(/\/$/, '')),
      isNegated: line.startsWith('!'),
      needsDirectory: line.endsWith('/'),
    }));
}

/** The parts of a pattern: `**` as a whole name, an escape, a class such as `[a-z]`, or a character. */
const TOKEN = /(?<=^|\/)\*\*(?:\/|$)|\\.|\[[!^]?\]?[^\]]*\]|./gu;
const WILDCARDS: Readonly<Record<string, string>> = {
  '**/': '(?:.*/)?',
  '**': '.*',
  '*': '[^/]*',
  '?': '[^/]',
};

function toRegex(pattern: string): RegExp {
  const source = pattern.replace(/^\//, '').replace(TOKEN, (token) => {
    const isClass = token.length > 1 && token.startsWith('[');
    if (isClass) return token.replace(/^\[!/, '[^').replace(/^(\[\^?)\](?=.)/, '$1\\]');
    return WILDCARDS[token] ?? RegExp.escape(token.replace(/^\\(?=.)/, ''));
  });

  // A pattern without a slash matches at any depth.
  const prefix = pattern.includes('/') ? '' : WILDCARDS['**/'];
  try {
    return new RegExp(`^${prefix}${source}$`, 's');
  } catch {
    // For git too, a pattern such as `[z-a]` matches nothing.
    return /(?!)/;
  }
}
