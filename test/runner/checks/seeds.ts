/** The seeds that have found a fault, and the random seeds that look for new faults. */
import { randomInt } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { getSeeds } from '../../support/simulated/seeds.ts';
import { changeMembers, getFullName, type Member, type Part } from './part.ts';

/** Random seeds begin far above all fixed ranges. */
const FIRST_RANDOM_SEED = 1_000_000;
const LAST_RANDOM_SEED = 2_000_000_000;

/** The contents of found-seeds.json: for the full name of a member, the seeds that have found a fault. */
export type FoundSeeds = Readonly<Record<string, readonly number[]>>;

export const readFoundSeeds = (file: string): FoundSeeds => JSON.parse(readFileSync(file, 'utf8'));

/** Adds the seeds that have found a fault to the fixed seeds of a part's members. */
export function withFoundSeeds(part: Part, found: FoundSeeds): Part {
  return changeMembers(part, (member) => {
    const seeds = [member.seeds ?? [], found[getFullName(part, member)] ?? []].flat();
    return seeds.length === 0 ? member : { ...member, seeds: seeds.join(',') };
  });
}

/** One start of a member's command. Only a fuzzer has more than one round. */
export interface Round {
  /** The value of SEEDS, such as `7,1084` or `83610275..83610294`. */
  readonly seeds: string | undefined;
  readonly hasNewSeeds: boolean;
}

/** Yields a member's rounds. Ask for each round only when the previous round has ended. */
export function* planRounds({ seeds, fuzzing }: Member, now: () => number): Generator<Round> {
  if (fuzzing === undefined) return yield { seeds, hasNewSeeds: false };
  const { minutes, seedsPerRound } = fuzzing;

  const known = seeds === undefined ? [] : getSeeds(seeds);
  while (known.length > 0)
    yield { seeds: known.splice(0, seedsPerRound).join(','), hasNewSeeds: false };

  const endsAt = now() + minutes * 60_000;
  while (now() < endsAt) {
    const first = randomInt(FIRST_RANDOM_SEED, LAST_RANDOM_SEED);
    const last = first + seedsPerRound - 1;
    yield { seeds: first === last ? `${first}` : `${first}..${last}`, hasNewSeeds: true };
  }
}

/**
 * Adds the new seeds that have failed to the file, and returns those seeds. Otherwise the next run
 * would draw other seeds, and would pass although the fault is still there.
 *
 * The simulation prints a line such as `failed seeds: 17 (retries), 40 (deadlines)`. If the output
 * has no such line, for example after a crash, all seeds of the round are kept.
 */
export function keepFailedSeeds(
  file: string,
  fullName: string,
  seeds: string,
  stdout: string,
): number[] {
  const line = /^failed seeds: (.*)$/m.exec(stdout)?.[1] ?? '';
  const named = Array.from(line.matchAll(/(\d+) \(/g), ([, seed]) => Number(seed));
  const failed = named.length > 0 ? named : getSeeds(seeds);

  const found = readFoundSeeds(file);
  const kept = [...(found[fullName] ?? []), ...failed];
  writeFileSync(file, `${JSON.stringify({ ...found, [fullName]: kept }, null, 2)}\n`);
  return failed;
}
