/** How the sides of a benchmark take turns, and how their processes are warmed up. */
import { randomInt } from 'node:crypto';
import { progress } from './report.ts';

/**
 * The flag for `warmUp`. V8 keeps compiling Quorate's code during the first 40 s of load, and until
 * then a task can cost twice as much.
 */
export const WARM_UP_OPTION = { 'warm-seconds': { type: 'string', default: '40' } } as const;

/** The order of the sides in one round. In a fixed order, the first side is about a tenth worse. */
export function shuffled<Side>(sides: Iterable<Side>): Side[] {
  const order: Side[] = [];
  for (const side of sides) order.splice(randomInt(order.length + 1), 0, side);
  return order;
}

export interface Turn<Side> {
  readonly side: Side;
  /** The rounds that count have the numbers from 1 on. */
  readonly round: number;
}

/** Gives each side one turn in each round. The first `uncounted` rounds are in addition to `rounds`. */
export function* takeTurns<Side>(
  sides: readonly Side[],
  rounds: number,
  uncounted = 0,
): Generator<Turn<Side>> {
  for (let round = 1 - uncounted; round <= rounds; round++)
    for (const side of shuffled(sides)) yield { side, round };
}

/**
 * Repeats `load` until every side has worked for `seconds`. The sides take turns, so that none of
 * them rests for long before the measurement. `round` counts from 1, and suits as a part of task ids.
 */
export async function warmUp<Side>(
  sides: readonly Side[],
  seconds: number,
  load: (side: Side, round: number) => Promise<unknown>,
  nowMs: () => number = () => performance.now(),
): Promise<void> {
  let cold = sides.map((side) => ({ side, leftMs: seconds * 1000 }));
  for (let round = 1; ; round++) {
    cold = cold.filter(({ leftMs }) => leftMs > 0);
    if (cold.length === 0) return;

    const leftMs = cold.reduce((sum, each) => sum + each.leftMs, 0);
    progress(`warming up: ${Math.ceil(leftMs / 1000)} s left`);
    for (const each of shuffled(cold)) {
      const startedAt = nowMs();
      await load(each.side, round);
      each.leftMs -= nowMs() - startedAt;
    }
  }
}
