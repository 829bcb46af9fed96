/** Generates random handlers as data, which run both on the cluster and on the reference. */

import type { SimRandom } from '../../../support/simulated/random.ts';
import type { Behaviour } from './bank.ts';

/** The policy of every task, and so of each step without its own. */
export const RETRY = { maxAttempts: 3, backoff: { delay: 20 } } as const;

export const VALUE_TYPES = ['number', 'object', 'bytes', 'nothing', 'large'] as const;

export interface StepStatement {
  readonly type: 'step';
  readonly ms: number;
  readonly behaviour: Behaviour;
  readonly returns: (typeof VALUE_TYPES)[number];
  readonly maxAttempts: number | null;
}

export type Statement =
  | StepStatement
  | { readonly type: 'sleep'; readonly ms: number }
  | { readonly type: 'signal'; readonly name: 'chat' | 'never'; readonly timeout: number }
  /** Parallel steps, each inside a limiter that all tasks of the worker share. */
  | { readonly type: 'shared'; readonly steps: StepStatement[] }
  | { readonly type: 'continueAsNew'; readonly next: Program }
  | { readonly type: 'checkpoint' | 'throw' }
  | { readonly type: 'children'; readonly of: Program[]; readonly allowFailure: boolean }
  | { readonly type: 'loop'; readonly times: number; readonly body: Statement }
  | { readonly type: 'catch' | 'finally' | 'undo' | 'if'; readonly of: [Statement, Statement] }
  | { readonly type: 'sequence' | 'all' | 'allSettled' | 'race' | 'any'; readonly of: Statement[] }
  | { readonly type: 'limit'; readonly concurrency: number; readonly of: Statement[] };

/** The code of a handler, as data. `interpret` runs it. */
export interface Program {
  readonly body: Statement;
  /** Whether it waits for abandoned branches, such as the losers of a race, before it ends. */
  readonly joins: boolean;
}

/** Equal durations make outcomes arrive together, and the longest one outlasts a restart. */
const DURATIONS_MS = [0, 0, 5, 5, 40, 150, 400];

/** `size` is roughly the number of steps and waits. */
export function generateProgram(random: SimRandom, size: number): Program {
  const caught: Statement = { type: 'allSettled', of: [generate(random, size - 2)] };
  // The sleep forces a replay of everything before it.
  const of: Statement[] = [caught, { type: 'sleep', ms: 5 }, generate(random, 2)];
  return { body: { type: 'sequence', of }, joins: random.chance(0.6) };
}

/** Like `generateProgram`, with steps that run at most once, `continueAsNew` and a shared limiter. */
export function generateWideProgram(random: SimRandom, size: number): Program {
  let generation = 0;
  const widenProgram = ({ body, joins }: Program): Program => ({ body: widen(body), joins });

  function widen(statement: Statement): Statement {
    if (statement.type === 'children') return { ...statement, of: statement.of.map(widenProgram) };
    if (statement.type === 'loop') return { ...statement, body: widen(statement.body) };
    if ('of' in statement) return { ...statement, of: statement.of.map(widen) } as Statement;
    if (statement.type === 'step' && random.chance(0.35)) return { ...statement, maxAttempts: 1 };
    if (generation === 2 || !random.chance(0.15)) return statement;

    generation++;
    const next = widenProgram(generateProgram(random, 3));
    generation--;
    return { type: 'sequence', of: [statement, { type: 'continueAsNew', next }] };
  }

  // No other branch runs beside the limiter, because its waits would decide the order of outcomes.
  const share = (): Program => {
    const steps = [0, 5, 40].map((ms) => generateStep(random, ms));
    return { body: { type: 'shared', steps }, joins: false };
  };

  const { body, joins } = widenProgram(generateProgram(random, size));
  if (random.chance(0.5)) return { body, joins };
  const children: Statement = {
    type: 'children',
    of: [share(), share(), share()],
    allowFailure: true,
  };
  return { body: { type: 'sequence', of: [children, body] }, joins };
}

function generate(random: SimRandom, size: number): Statement {
  if (size <= 1) return generateLeaf(random);

  const part = (count: number): Statement => generate(random, Math.round(size / count));
  const parts = (count: number): Statement[] => Array.from({ length: count }, () => part(count));
  const count = random.between(2, 3);
  const type = random.weighted({
    sequence: 3,
    loop: 2,
    if: 1,
    catch: 3,
    finally: 1,
    undo: 3,
    all: 2,
    allSettled: 2,
    race: 4,
    any: 1,
    limit: 2,
    children: 2,
  });

  switch (type) {
    case 'loop':
      return { type, times: count, body: part(count) };
    case 'if':
    case 'catch':
    case 'finally':
    case 'undo':
      return { type, of: [part(2), part(2)] };
    case 'limit':
      return { type, concurrency: count - 1, of: parts(count + 1) };
    case 'children': {
      const of = parts(2).map((body) => ({ body, joins: random.chance(0.6) }));
      return { type, of, allowFailure: random.chance(0.4) };
    }
    default:
      return { type, of: parts(count) };
  }
}

function generateLeaf(random: SimRandom): Statement {
  const ms = random.pick(DURATIONS_MS);
  const type = random.weighted({ step: 14, sleep: 3, signal: 4, checkpoint: 2, throw: 1 });
  switch (type) {
    case 'step':
      return generateStep(random, ms);
    case 'sleep':
      return { type, ms };
    case 'signal':
      return { type, name: random.pick(['chat', 'chat', 'never'] as const), timeout: ms + 1 };
    default:
      return { type };
  }
}

function generateStep(random: SimRandom, ms: number): StepStatement {
  return {
    type: 'step',
    ms,
    behaviour: random.weighted({
      accepted: 6,
      flaky: 2,
      lostResponse: 1,
      down: 1,
      declined: 2,
    }),
    returns: random.pick(VALUE_TYPES),
    maxAttempts: random.pick([null, null, 2, 4]),
  };
}
