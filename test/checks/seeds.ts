/** The seeds that have found a fault, and the random seeds that look for new faults. */
import { randomInt } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { getSeeds } from '../sim/seeds.js';
import type { Part } from './part.js';

/** Random seeds begin far above all fixed ranges. */
const FIRST_RANDOM_SEED = 1_000_000;
const LAST_RANDOM_SEED = 2_000_000_000;

/** The contents of found-seeds.json: for the name of a part, the seeds that have found a fault. */
export type FoundSeeds = Readonly<Record<string, readonly number[]>>;

export const readFoundSeeds = (file: string): FoundSeeds => JSON.parse(readFileSync(file, 'utf8'));

/** Adds the seeds that have found a fault to the part's fixed seeds. */
export function withFoundSeeds(part: Part, found: FoundSeeds): Part {
  if (part.seeds === undefined) return part;
  const fixed = [part.seeds.fixed, ...(found[part.name] ?? [])].join(',');
  return { ...part, seeds: { ...part.seeds, fixed } };
}

/** Returns the value of SEEDS for one run, such as `1..120,83610275..83610394`. */
export function drawSeeds({ fixed, random = 0 }: NonNullable<Part['seeds']>): string {
  if (random === 0) return fixed;
  const first = randomInt(FIRST_RANDOM_SEED, LAST_RANDOM_SEED);
  return `${fixed},${first}..${first + random - 1}`;
}

/**
 * Adds the random seeds that have failed to the file, and returns those seeds. Otherwise the next
 * run would draw other seeds, and would pass although the fault is still there.
 */
export function keepFailedSeeds(file: string, part: Part, failed: readonly number[]): number[] {
  if (!part.seeds?.random) return [];
  const fixed = new Set(getSeeds(part.seeds.fixed));
  const added = failed.filter((seed) => !fixed.has(seed));
  if (added.length === 0) return [];
  const found = readFoundSeeds(file);
  const seeds = [...(found[part.name] ?? []), ...added];
  writeFileSync(file, `${JSON.stringify({ ...found, [part.name]: seeds }, null, 2)}\n`);
  return added;
}
