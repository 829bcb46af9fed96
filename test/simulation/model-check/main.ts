/**
 * The model check. Breadth first over the production core, with loss, duplication, reordering, and
 * a crash between any write and its fsync.
 */
import { parseArgs } from 'node:util';
import { BUGS } from './bugs.ts';
import { explore, type Progress, type Result } from './explore.ts';
import { begin, FAMILIES, type Family } from './families.ts';
import { type Budget, CHOICES } from './ledger.ts';
import { INSIDE, plant } from './planted.ts';
import { story } from './words.ts';
import type { Model } from './world.ts';

const USAGE = `usage: node test/simulation/model-check/main.ts [--family F,F] [--short | --long] [--states N] [--minutes M] [--bug B] [--budget JSON]
  --short    budgets of tens of thousands of states; --long: tens of millions
  --states   at most N states in total; a family's unused share goes to the next
  --minutes  at most M minutes`;

const NOT_COVERED = [
  'clusters of more than three servers; more choices than the budgets name',
  'corrupted messages (a lost message is covered as one that is never delivered)',
  'time within an election timeout, except in late-commit; timers that fire by themselves (the model chooses when elections start)',
  'writes in flight in conflict, reads, figure-8, grow, replace, shrink, move, change-reads and damage, where every write completes at once',
  'a fetch that is answered late; windows and bounds of other sizes than one (tight, figure-8) and many (the others)',
  'a write that fails (the core halts: a unit test); a disk that has lost something and does not know it',
  'a snapshot, a transfer or a damaged disk in the same family as a membership change',
  'liveness (the simulation checks it)',
];

const { values } = parseArgs({
  options: {
    states: { type: 'string', default: '100000000' },
    minutes: { type: 'string', default: '600' },
    family: { type: 'string' },
    bug: { type: 'string' },
    budget: { type: 'string' },
    short: { type: 'boolean', default: false },
    long: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});
if (values.help) {
  process.stdout.write(`${USAGE}\n`);
  process.exit(0);
}

const maxStates = number('states');
const untilMs = number('minutes') * 60_000;
const inside = values.bug === undefined ? undefined : INSIDE[values.bug];
const bug =
  inside !== undefined
    ? await plant(values.bug as string, inside)
    : BUGS.find((candidate) => candidate.name === values.bug);

const wanted = values.family?.split(',');
const families = FAMILIES.filter((family) => wanted === undefined || wanted.includes(family.name));
if (wanted !== undefined && families.length < wanted.length)
  fail(`--family must be one or more of: ${FAMILIES.map((family) => family.name).join(', ')}`);
if (values.bug !== undefined && bug === undefined)
  fail(
    `--bug must be one of: ${[...BUGS.map((candidate) => candidate.name), ...Object.keys(INSIDE)].join(', ')}`,
  );

function number(name: 'states' | 'minutes'): number {
  const value = Number(values[name]);
  if (!(value > 0)) fail(`--${name} must be a number above 0, got ${values[name]}`);
  return value;
}

function fail(text: string): never {
  process.stderr.write(`error: ${text}\n${USAGE}\n`);
  process.exit(2);
}

const count = (value: number): string => Math.round(value).toLocaleString('en');

interface Run {
  readonly family: Family;
  readonly budget: Partial<Budget>;
}
const runs: Run[] = families.flatMap((family) => {
  if (values.budget !== undefined)
    return { family, budget: JSON.parse(values.budget) as Partial<Budget> };
  if (values.long) return family.long.map((budget) => ({ family, budget }));
  return { family, budget: values.short ? family.short : family.budget };
});

let statesLeft = maxStates;
let broken = false;
runs.forEach((run, at) => {
  process.stdout.write(`\n${run.family.name}: ${run.family.what}\n  ${budgetWords(run.budget)}\n`);
  // Each run gets an equal share of the remainder, so that the last runs are not starved.
  const share = runs.length - at;
  const mayEndMs = performance.now() + (untilMs - performance.now()) / share;
  const report = check(run, Math.max(1, Math.ceil(statesLeft / share)), mayEndMs);
  statesLeft -= report.states;
  if (report.found !== null || (report.never.length > 0 && report.exhausted)) broken = true;
});

process.stdout.write(
  `\n${count(maxStates - statesLeft)} states in ${count(performance.now() / 1000)} s\nnot covered:\n${NOT_COVERED.map((line) => `  ${line}\n`).join('')}`,
);
process.exitCode = broken ? 1 : 0;

function budgetWords(budget: Partial<Budget>): string {
  return CHOICES.flatMap((choice) =>
    budget[choice] === undefined ? [] : `${budget[choice]} ${choice}`,
  ).join(', ');
}

interface Report {
  readonly states: number;
  readonly exhausted: boolean;
  readonly never: readonly string[];
  readonly found: string | null;
}

function check({ family, budget }: Run, states: number, mayEndMs: number): Report {
  const startedMs = performance.now();
  const { model, first } = begin(family, budget, bug);
  let rss = 0;
  let printedAtMs = startedMs;
  const result = explore(model, first, states, (progress) => {
    rss = Math.max(rss, process.memoryUsage.rss());
    const nowMs = performance.now();
    if (nowMs - printedAtMs > 2000) {
      printedAtMs = nowMs;
      process.stderr.write(
        `  ${family.name}: ${progressWords(progress, states, nowMs - startedMs, mayEndMs - nowMs)}, ${count(rss / 2 ** 20)} MB\n`,
      );
    }
    return nowMs < mayEndMs;
  });

  const seconds = (performance.now() - startedMs) / 1000;
  const marks = [...model.workshop.marks].sort();
  const never = family.sometimes.filter((mark) => !model.workshop.marks.has(mark));
  const exhausted = result.left === 0 && result.found === null;

  printResult(model, result, seconds);
  for (const mark of marks) process.stdout.write(`  sometimes: ${mark}\n`);
  for (const mark of never) process.stdout.write(`  ${exhausted ? 'NEVER' : 'not yet'}: ${mark}\n`);
  if (result.found !== null) process.stdout.write(`\n${story(result.found)}\n`);
  return { states: result.states, exhausted, never, found: result.found?.text ?? null };
}

function progressWords(
  { states, depth, at, layer, next }: Progress,
  most: number,
  tookMs: number,
  leftMs: number,
): string {
  const rate = (states / tookMs) * 1000;
  const left = Math.min((most - states) / rate, leftMs / 1000) / 60;
  const where = `depth ${depth} (${Math.floor((100 * at) / layer)} % of ${count(layer)}, ${count(next)} beyond)`;
  return `${count(states)} states, ${where}, ${count(rate)} a second, ${left < 1 ? 'under a minute' : `${count(left)} min`} left at most`;
}

function printResult(model: Model, result: Result, seconds: number): void {
  const { workshop: cache } = model;
  process.stdout.write(
    `  ${count(result.states)} states, ${count(result.steps)} steps, depth ${result.depth}, ${count(result.states / seconds)} states a second (${count(perCpuSecond(result))} per CPU second)\n` +
      `  ${count(cache.servers.length)} states of one server, ${count(cache.transitionCount)} steps of the core, at most ${result.maxInFlight} messages in flight; ` +
      `probability of a hash collision: ${collision(model, result.states).toExponential(1)}\n` +
      `  ${result.left === 0 && result.found === null ? 'exhausted' : `${count(result.left)} states reached but not explored`}\n`,
  );
}

function perCpuSecond(result: Result): number {
  return Math.round(result.states / (result.cpuMs / 1000));
}

/**
 * The probability that any two states share a 64-bit hash is n^2 / 2^65. The minimum of six hashes
 * is not uniform, which multiplies that by 36/11. The log's own hash (identity.ts) adds no risk,
 * because the log is also hashed entry by entry (workshop.ts).
 */
function collision(model: Model, states: number): number {
  return (states * states * (model.workshop.permutations.length === 6 ? 36 / 11 : 1)) / 2 ** 65;
}
