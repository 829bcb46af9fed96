/** The order of a week's troubles, which follows from its seed. */
import { fraction } from '../../../src/shared/random.ts';
import { seededRandom } from '../../support/seeded-random.ts';

export const TROUBLES = [
  'deploy',
  'broken deploy',
  'password rotation',
  'database restart',
  'payment outage',
  'newsletter',
  'killed worker',
  'killed leader',
  'reboot',
] as const;
export type TroubleName = (typeof TROUBLES)[number];

export interface Trouble {
  readonly name: TroubleName;
  /**
   * How long after the previous trouble it begins, unless two are going on then. With null, it waits
   * until all have ended and the site has recovered.
   */
  readonly delayMs: number | null;
  /** From 0 to 11. It chooses among the forms of this trouble, such as the worker to kill. */
  readonly variant: number;
}

/** The newsletter takes most of a week's processor time, so a search through many seeds can shorten it. */
export const READERS = Number(process.env['READERS'] ?? 20_000);
/** For how long the payment API is down. The nightly run has one week with five minutes. */
export const OUTAGE_MS = Number(process.env['OUTAGE_SECONDS'] ?? 10) * 1000;
const MAX_DELAY_MS = 20_000;

export const isDeploy = (name: TroubleName): boolean => name.endsWith('deploy');

/** Whether it replaces all services of the release. An operator does not run two of these at once. */
export const isRollout = (name: TroubleName): boolean =>
  isDeploy(name) || name === 'password rotation';

export function planWeek(seed: number): Trouble[] {
  const random = seededRandom(seed);
  const drawn = TROUBLES.map((name) => ({
    name,
    rank: fraction(random),
    // Only a deploy that overlaps nothing must fail no request, so half of them are kept apart.
    isApart: isDeploy(name) && fraction(random) < 0.5,
    overlaps: fraction(random) < 0.8,
    delayMs: Math.floor(fraction(random) * MAX_DELAY_MS),
    variant: random.uint32() % 12,
  })).sort((a, b) => a.rank - b.rank);

  return drawn.map(({ name, isApart, overlaps, delayMs, variant }, index) => ({
    name,
    delayMs: overlaps && !isApart && drawn[index - 1]?.isApart === false ? delayMs : null,
    variant,
  }));
}
