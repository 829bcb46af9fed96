/** Finds the declarations of all parts, and selects the parts of one run. */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { packageRoot } from '../../support/package-root.ts';
import { listSources } from '../suites.ts';
import { ALL_PAGES, type ListParts, listMembers, type Part, TIERS } from './part.ts';
import type { CheckRecord } from './record.ts';

/**
 * Returns every part at the given size. The parts of the frequent tiers come first,
 * because they find most faults and take the least time.
 */
export async function loadParts(size: 'usual' | 'full'): Promise<Part[]> {
  const files = ['test', 'bench'].flatMap((folder) =>
    listSources(`${folder}/**/checks.ts`)
      .sort((a, b) => a.split('/').length - b.split('/').length)
      .map((path) => join(packageRoot(), path)),
  );

  const parts: Part[] = [];
  for (const file of files) {
    const { listParts }: { listParts?: ListParts } = await import(pathToFileURL(file).href);
    parts.push(...(listParts?.((usual, full) => String(size === 'full' ? full : usual)) ?? []));
  }
  return parts.sort((a, b) => TIERS.indexOf(a.tier) - TIERS.indexOf(b.tier));
}

const PAGE = /\.md$|^llms\.txt$|^docs\//;

/** Whether a part should run after a change of the file with this path. */
export function concerns(part: Part, path: string): boolean {
  const guards = listMembers(part).flatMap((member) => member.guards ?? []);
  if (guards.includes(path)) return true;
  if (PAGE.test(path)) return guards.includes(ALL_PAGES);

  const runsTheFile = listMembers(part).some(({ command }) => command.includes(path));
  return (
    part.tier === 'ci' || runsTheFile || guards.some((folder) => path.startsWith(`${folder}/`))
  );
}

/**
 * Sorts the parts for the rotation, beginning with those that have never run in full. A failure
 * counts as a turn too, because a broken part would otherwise use up the budget of every night.
 */
export function sortByWait(parts: readonly Part[], record: CheckRecord): Part[] {
  const getLastTurn = ({ name }: Part): string =>
    record
      .listRuns(name)
      .findLast((run) => run.outcome !== 'skipped' && !run.isSmall && !run.narrowedBy)?.startedAt ??
    '';
  return [...parts].sort((a, b) => getLastTurn(a).localeCompare(getLastTurn(b)));
}

/** Returns the parts of a shard such as `2/6`, or null if the text names no shard. */
export function takeShard(parts: readonly Part[], shard: string): readonly Part[] | null {
  const [, index = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(shard)?.map(Number) ?? [];
  return index >= 1 && index <= count ? parts.filter((_, at) => at % count === index - 1) : null;
}
