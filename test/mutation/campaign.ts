import { join } from 'node:path';
import { ask, distinct, fileOf, type Verdict } from './check.ts';
import { type Checker, checkerText, type Mutant } from './mutant.ts';
import { applied, Slot } from './slot.ts';

/** A verdict, with the name of the checker that gave it. */
export interface Asked extends Verdict {
  readonly checker: string;
}

export interface Result {
  readonly mutant: Mutant;
  /** The first of its checkers that detected it, or null if it survived. */
  readonly killedBy: string | null;
  readonly asked: readonly Asked[];
  /** The time from applying the mutant to the verdict that killed it. */
  readonly ms: number;
}

export interface CampaignOptions {
  /** A scratch directory, which gets one folder per job. */
  readonly directory: string;
  readonly jobs: number;
  /** Run all of a mutant's checkers instead of stopping at the first that detects it. */
  readonly every: boolean;
  readonly control: boolean;
  readonly log: (line: string) => void;
}

export interface Campaign {
  readonly control: readonly Asked[];
  readonly results: readonly Result[];
  readonly survivors: readonly string[];
  readonly ms: number;
}

/**
 * Runs every mutant in a copy of the sources. A control run comes first: the same checkers
 * must pass on unmodified code. Throws if a mutant does not apply, a checker does not exist or the
 * control fails, because the run would then prove nothing.
 */
export async function campaign(
  mutants: readonly Mutant[],
  options: CampaignOptions,
): Promise<Campaign> {
  const startedMs = performance.now();
  const faults = faultsOf(mutants);
  if (faults.length > 0) throw new Error(faults.join('\n'));

  const slots = Array.from(
    { length: options.jobs },
    (_, at) => new Slot(join(options.directory, `slot-${at + 1}`)),
  );
  const control = options.control
    ? await controlRun(slots, distinct(mutants.flatMap((mutant) => mutant.checkers)), options)
    : [];

  const results = await inSlots(slots, mutants, async (slot, mutant, done) => {
    const result = await judge(slot, mutant, options.every);
    const outcome = describeOutcome(result, options.every);
    options.log(
      `${done}/${mutants.length} ${mutant.id}: ${outcome}, ${(result.ms / 1000).toFixed(1)} s`,
    );
    return result;
  });

  const survivors = results
    .filter((result) => result.killedBy === null)
    .map((result) => result.mutant.id);
  return { control, results, survivors, ms: Math.round(performance.now() - startedMs) };
}

function describeOutcome({ asked, killedBy }: Result, showsAllVerdicts: boolean): string {
  const describeVerdict = ({ checker, kind, text }: Asked): string =>
    text === '' ? `[${checker}: ${kind}]` : `[${checker}: ${kind}, ${text}]`;
  const verdicts = asked.map(describeVerdict).join(' ');

  if (killedBy === null) return `SURVIVED ${verdicts}`;
  return showsAllVerdicts ? `killed by ${killedBy} ${verdicts}` : `killed by ${killedBy}`;
}

/** Lists the mutants whose source text or checkers no longer exist. */
export function faultsOf(mutants: readonly Mutant[]): string[] {
  const faults: string[] = [];
  const attempt = (check: () => unknown): void => {
    try {
      check();
    } catch (error) {
      faults.push((error as Error).message);
    }
  };

  const ids = new Set<string>();
  for (const mutant of mutants) {
    if (ids.has(mutant.id)) faults.push(`two mutants are called ${mutant.id}`);
    ids.add(mutant.id);
    attempt(() => applied(mutant));
    if (mutant.checkers.length === 0) faults.push(`mutant ${mutant.id} names no checker`);
    for (const checker of mutant.checkers)
      if (checker.kind === 'unit') attempt(() => fileOf(checker));
  }
  return faults;
}

async function controlRun(
  slots: readonly Slot[],
  checkers: readonly Checker[],
  { log }: CampaignOptions,
): Promise<Asked[]> {
  const asked = await inSlots(slots, checkers, async (slot, checker, done) => {
    const verdict = await ask(slot, checker);
    log(
      `control ${done}/${checkers.length} ${checkerText(checker)}: ${verdict.kind}, ${(verdict.ms / 1000).toFixed(1)} s`,
    );
    return { checker: checkerText(checker), ...verdict };
  });

  const failed = asked.filter((verdict) => verdict.kind !== 'green');
  if (failed.length > 0)
    throw new Error(
      `the checkers fail on unmodified code, so no mutant can be tested: ${failed.map((verdict) => `${verdict.checker}: ${verdict.kind} ${verdict.text}`).join('; ')}`,
    );
  return asked;
}

async function judge(slot: Slot, mutant: Mutant, every: boolean): Promise<Result> {
  const startedMs = performance.now();
  slot.break(mutant);

  const asked: Asked[] = [];
  let killedBy: string | null = null;
  let ms = 0;
  for (const checker of mutant.checkers) {
    if (killedBy !== null && !every) break;
    const verdict = await ask(slot, checker);
    asked.push({ checker: checkerText(checker), ...verdict });
    if (killedBy === null) ms = Math.round(performance.now() - startedMs);
    // A hang also counts as a kill, and is reported as a hang.
    if (killedBy === null && (verdict.kind === 'seen' || verdict.kind === 'hung'))
      killedBy = checkerText(checker);
  }

  slot.restore();
  return { mutant, killedBy, asked, ms };
}

/** Each slot takes the next piece of work as soon as it is free. */
async function inSlots<Work, Output>(
  slots: readonly Slot[],
  work: readonly Work[],
  run: (slot: Slot, work: Work, done: number) => Promise<Output>,
): Promise<Output[]> {
  const results = new Array<Output>(work.length);
  let next = 0;
  let done = 0;
  const serve = async (slot: Slot): Promise<void> => {
    while (next < work.length) {
      const at = next;
      next += 1;
      results[at] = await run(slot, work[at] as Work, at + 1);
      done += 1;
    }
  };

  await Promise.all(slots.map(serve));
  if (done !== work.length) throw new Error(`${done} of ${work.length} were done`);
  return results;
}
