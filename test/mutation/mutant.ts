import type { ProfileName } from '../simulation/profiles.ts';

/** A known bug, as the edits that reintroduce it and the checkers that must detect it. */

/** `find` must occur exactly once in `file`, or the mutant no longer applies. */
export interface Edit {
  readonly file: string;
  readonly find: string;
  readonly replace: string;
}

export type Checker = UnitChecker | ModelChecker | SimChecker;

/**
 * One test, identified by the beginning of its title. `file` is needed only if the title is built
 * at run time.
 */
export interface UnitChecker {
  readonly kind: 'unit';
  readonly name: string;
  readonly file: string | null;
}
/** A rule of the model check, in one family with its short budget. */
export interface ModelChecker {
  readonly kind: 'model';
  readonly family: string;
  readonly rules: readonly string[];
}
/** One of these simulation checkers must fail within `seeds` seeds of the profile. */
export interface SimChecker {
  readonly kind: 'sim';
  readonly profile: ProfileName;
  readonly checkers: readonly string[];
  readonly seeds: number;
}

export interface Mutant {
  readonly id: string;
  /** A description of the bug and its source. */
  readonly why: string;
  readonly edits: readonly Edit[];
  /** Run in this order. The first to detect the bug kills the mutant. */
  readonly checkers: readonly Checker[];
}

export const unit = (name: string, file: string | null = null): UnitChecker => ({
  kind: 'unit',
  name,
  file,
});
export const model = (family: string, ...rules: string[]): ModelChecker => ({
  kind: 'model',
  family,
  rules,
});
export const sim = (profile: ProfileName, seeds: number, ...checkers: string[]): SimChecker => ({
  kind: 'sim',
  profile,
  seeds,
  checkers,
});

export const mutant = (
  id: string,
  why: string,
  file: string,
  find: string,
  replace: string,
  ...checkers: Checker[]
): Mutant => ({
  id,
  why,
  edits: [{ file, find, replace }],
  checkers,
});

export function checkerText(checker: Checker): string {
  switch (checker.kind) {
    case 'unit':
      return checker.name;
    case 'model':
      return `model ${checker.family}: ${checker.rules.join(' or ')}`;
    case 'sim':
      return `simulation ${checker.profile}: ${checker.checkers.join(' or ')}`;
  }
}
