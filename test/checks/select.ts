/** Finds the declarations of all parts, and selects the parts of one run. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { packageRoot } from '../support/package-root.js';
import { type ListParts, type Part, TIERS, type Tier } from './part.js';

/**
 * Returns every part at the size that `tier` asks for. The parts of the frequent tiers come first,
 * because they find most faults and take the least time.
 */
export async function loadParts(tier: Tier): Promise<Part[]> {
  const files = ['dist/test', 'dist/bench'].flatMap((folder) =>
    readdirSync(join(packageRoot(), folder), { recursive: true, encoding: 'utf8' })
      .filter((path) => /(^|\/)checks\.js$/.test(path))
      .map((path) => join(packageRoot(), folder, path))
      .sort((a, b) => a.split('/').length - b.split('/').length || (a < b ? -1 : 1)),
  );
  const parts: Part[] = [];
  for (const file of files) {
    const { listParts }: { listParts?: ListParts } = await import(pathToFileURL(file).href);
    parts.push(...(listParts?.((usual, full) => String(tier === 'release' ? full : usual)) ?? []));
  }
  return parts
    .map((part) =>
      tier === 'ci' && part.seeds ? { ...part, seeds: { fixed: part.seeds.fixed } } : part,
    )
    .sort((a, b) => TIERS.indexOf(a.tier) - TIERS.indexOf(b.tier));
}

export const takeTier = (parts: readonly Part[], tier: Tier): Part[] =>
  parts.filter((part) => TIERS.indexOf(part.tier) <= TIERS.indexOf(tier));

/** Returns the parts of a shard such as `2/6`, or null if the text names no shard. */
export function takeShard(parts: readonly Part[], shard: string): readonly Part[] | null {
  const [, index = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(shard)?.map(Number) ?? [];
  return index >= 1 && index <= count ? parts.filter((_, at) => at % count === index - 1) : null;
}
