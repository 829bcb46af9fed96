/**
 * Decides which test files share a process. Loading and warming up the code costs more CPU time than
 * most tests, so the files of one folder form a group.
 */
import { existsSync, readFileSync } from 'node:fs';
import { LEFT_OUT } from './reporter.ts';
import { listTests } from './suites.ts';

/** Which tests of its files a group runs. support/slow.ts tells the quick ones from the slow ones. */
export type Cases = 'quick' | 'slow' | 'all';

export interface Group {
  readonly name: string;
  readonly cases: Cases;
  readonly files: readonly string[];
}

export interface Plan {
  readonly groups: readonly Group[];
  /** How many files other commands run, by the text that names those commands. */
  readonly leftOut?: ReadonlyMap<string, number>;
}

/**
 * These get a process of their own: tests that change tables, timers or variables which others use,
 * and those whose cluster runs as long as the process.
 */
const ISOLATED = [
  'test/unit/cli/lib/cluster-clock.test.ts',
  'test/unit/cluster/fields.test.ts',
  'test/integration/manager/access/teams.test.ts',
  'test/unit/manager/api/access/proxy-port.slow.test.ts',
  'test/unit/shared/clock.test.ts',
];
/** The slow cases of these are so long that one process would leave the other cores idle. */
const ISOLATED_IF_SLOW = ['test/simulation/', 'test/chaos/'];
/** Folders that join the process of another, because they run the same code or very little. */
const JOINED: Readonly<Record<string, string>> = {
  model: 'cluster',
  protocol: 'cluster',
  scheduler: 'cluster',
  probation: 'cluster',
  services: 'sdk',
  deployments: 'sdk',
  nodes: 'sdk',
  volumes: 'sdk',
  testing: 'sdk',
  docs: 'cli',
  installer: 'cli',
  terminal: 'cli',
  examples: 'raft',
  system: 'storage',
  chaos: 'support',
  deploy: 'lint',
  package: 'lint',
  runner: 'lint',
};

function getGroupName(path: string, isolated: readonly string[]): string {
  if (isolated.some((prefix) => path.startsWith(prefix))) return path;
  const folder = /^test\/(?:unit\/|integration\/)?([\w-]+)\//.exec(path)?.[1] ?? 'root';
  return JOINED[folder] ?? folder;
}

/** The groups with the most files come first, so that none of them runs alone at the end. */
function toGroups(paths: readonly string[], cases: Cases, isolated = ISOLATED): Group[] {
  const byName = Map.groupBy(paths, (path) => getGroupName(path, isolated));
  const groups = Array.from(byName, ([name, files]) => ({ name, cases, files }));
  return groups.sort((a, b) => b.files.length - a.files.length);
}

/** The names that a file imports from support/slow.ts, or undefined if it has only quick tests. */
const findSlowImports = (path: string): string | undefined =>
  /^import \{(.*)\} from .*\/slow\.ts\b/m.exec(readFileSync(path, 'utf8'))?.[1];

/**
 * Whether a slow group leaves out the file's tests that are not declared with `slow.test`. Only a
 * file that has smaller sizes for a quick run is run twice.
 */
export const runsOnlySlowTests = (path: string): boolean =>
  !path.endsWith('.slow.test.ts') && findSlowImports(path)?.includes('isQuick') !== true;

function planQuickSuite(): Plan {
  const others = ['integration', 'slow', 'e2e', 'long'] as const;
  return {
    groups: toGroups(listTests('quick'), 'quick'),
    leftOut: new Map(others.map((suite) => [LEFT_OUT[`${suite}Files`], listTests(suite).length])),
  };
}

function planSlowSuite(): Plan {
  const mixed = [...listTests('quick'), ...listTests('integration')].filter(findSlowImports);
  const paths = [...listTests('slow'), ...mixed];
  return { groups: toGroups(paths, 'slow', [...ISOLATED, ...ISOLATED_IF_SLOW]) };
}

/** `args` is the name of a suite, or the paths of files. A suite before paths selects their cases. */
export function planGroups(args: readonly string[]): Plan {
  const [first, ...rest] = args;
  if (args.length === 1 && first === 'quick') return planQuickSuite();
  if (args.length === 1 && first === 'slow') return planSlowSuite();
  if (args.length === 1 && first === 'integration')
    return { groups: toGroups(listTests('integration'), 'quick') };

  const cases = first === 'quick' || first === 'slow' ? first : 'all';
  const paths = cases === 'all' ? args : rest;
  const missing = paths.find((path) => !existsSync(path));
  if (paths.length === 0 || missing !== undefined) {
    const problem = missing === undefined ? 'nothing to run' : `there is no file ${missing}`;
    console.error(`error: ${problem}. Name test files, or the suite quick, integration or slow.`);
    process.exit(2);
  }

  // The tests of real processes set variables and listeners for the whole process.
  return { groups: toGroups(paths, cases, [...ISOLATED, 'test/e2e/']) };
}
