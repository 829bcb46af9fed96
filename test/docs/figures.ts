/** The tables of bench/README.md. Each row takes one figure from a recorded result. */
import { number, ratios, type Series, series, spread } from '../support/report.ts';
import { formatTable } from './generated.ts';
import { listResults, type Provenance, type ResultName, readResult } from './results.ts';

/** The cells of a row, apart from its label. */
interface Figure {
  readonly source: ResultName;
  readonly cells: readonly string[];
  /** Only a comparison has rounds. */
  readonly rounds?: number;
}

type Row = readonly [label: string, figure: Figure];

function find<Item>(items: readonly Item[], key: keyof Item, value: unknown): Item {
  const found = items.find((item) => item[key] === value);
  if (found === undefined) throw new Error(`no result has the row "${value}"`);
  return found;
}

function compare(source: ResultName, ours?: Series, theirs?: Series, ratio?: Series): Figure {
  if (!ours || !theirs || !ratio) throw new Error(`a figure is missing from ${source}.json`);
  const cells = [number(ours.median), number(theirs.median), spread(ratio)];
  return { source, cells, rounds: ratio.samples.length };
}

function lifecycle(name: string): Figure {
  const row = readResult('lifecycle').results[name];
  return compare('lifecycle', row?.quorate, row?.bullmq, row?.ratio);
}

function latency(percentile: 'p50Ms' | 'p99Ms'): Figure {
  const row = readResult('latency').results['300 tasks a second'];
  return compare(
    'latency',
    row?.quorate[percentile],
    row?.bullmq[percentile],
    row?.ratio[percentile],
  );
}

function payload(source: 'payloads' | 'slow-syncs' | 'rabbitmq', name: string): Figure {
  const [ours, , theirs, ratio] = find(readResult(source).results, 'row', name).cells;
  return compare(source, ours, theirs, ratio);
}

function embedded(name: string): Figure {
  const { quorate, overBullmq } = find(readResult('embedded').rows, 'figure', name);
  return compare('embedded', quorate, ratios(quorate.samples, overBullmq.samples), overBullmq);
}

function workflow(shape: string): Figure {
  const { quorate, bullmq, ratio } = find(readResult('workflows').rows, 'shape', shape);
  return compare('workflows', quorate, bullmq, ratio);
}

function everyday(title: string): Figure {
  const { ms, yardstickMs, overYardstick } = find(readResult('width').rows, 'title', title);
  return compare('width', ms, yardstickMs, overYardstick);
}

function restate(name: string): Figure {
  const row = find(readResult('restate').rows, 'name', name);
  return compare('restate', row.quorate, row.restate, row.ratio);
}

function pgBoss(workers: string): Figure {
  const row = find(readResult('queues').rows, 'name', `1000 groups, ${workers} / pg-boss`);
  return compare('queues', row.measured, row.reference, row.ratio);
}

function own(source: 'waiting' | 'restart', name: string): Figure {
  return { source, cells: [number(find(readResult(source).rows, 'figure', name).ours.median)] };
}

function idle(managers: number): Figure {
  const { cpuMsPerSecond } = find(readResult('idle').results, 'managers', managers);
  return { source: 'idle', cells: [number(cpuMsPerSecond.reduce((a, b) => a + b) / 10)] };
}

/** The largest of three managers. */
function idleMemory(): Figure {
  const { memoryMiB } = find(readResult('idle').results, 'managers', 3);
  return { source: 'idle', cells: [number(Math.max(...memoryMiB.slice(0, 3)))] };
}

const widthManagers = readResult('width').managers === '1' ? 'one manager' : 'three managers';
const celery = readResult('python').rows[0];
const dbos = find(readResult('steps').rows, 'managers', 3);
const nomad = find(readResult('nomad').rows, 'shape', 'a job for each program');
const failover = readResult('failover');

const TABLES: Readonly<Record<string, { header: string[]; rows: Row[] }>> = {
  'bullmq-rates': {
    header: ['tasks a second', 'Quorate', 'BullMQ', 'ratio'],
    rows: [
      ['50 workers, submits in arrays of 100', lifecycle('50 workers, 10 slots, arrays of 100')],
      ['50 workers, single submits', lifecycle('50 workers, 10 slots, single adds')],
      ['a backlog on one worker with one slot', lifecycle('one slot, a backlog of empty handlers')],
      ['run, 64 callers', payload('payloads', 'run/s, 64 callers')],
      ['run, one caller', payload('payloads', 'run/s, one caller')],
      ['inputs of 2 KiB', payload('payloads', 'tasks/s, 2 KiB')],
      ['inputs of 128 KiB', payload('payloads', 'tasks/s, 128 KiB')],
      ['inputs of 1,536 floats', payload('payloads', 'tasks/s, 1536 floats')],
      ['a fan-in of 10,000 tasks', workflow('fanIn')],
      ['a chain of 150 tasks', workflow('chain')],
      ['run, 64 callers, syncs 2 ms slower', payload('slow-syncs', 'run/s, 64 callers')],
      ['run, one caller, syncs 2 ms slower', payload('slow-syncs', 'run/s, one caller')],
      ['embedded agent: run, 64 callers', embedded('`run` a second, 64 callers')],
      ['embedded agent: run, one caller', embedded('`run` a second, one caller')],
    ],
  },
  'bullmq-costs': {
    header: ['less is better', 'Quorate', 'BullMQ', 'ratio'],
    rows: [
      ['from submit to start at 300 tasks a second, ms', latency('p50Ms')],
      [
        "the same in the managers' first minute, ms",
        payload('payloads', "submit to start in the managers' first minute, ms"),
      ],
      ['from submit to start, 99th percentile, ms', latency('p99Ms')],
      ['embedded agent: time to start up, ms', embedded('start to the first result, ms')],
      ['embedded agent: memory at rest, MiB', embedded('memory at rest, MiB')],
    ],
  },
  everyday: {
    header: [`milliseconds, with ${widthManagers}`, 'Quorate', 'BullMQ', 'ratio'],
    rows: [
      ['submit 100,000 tasks from a file', everyday('submit: 100000 tasks, quorate submit --file')],
      ['5,000 submits at once from async Python', everyday('submit: 5000 at once, async Python')],
      ['list 30,000 tasks', everyday('read: list 30000 tasks, SDK')],
      ['get 2,000 tasks, one after another', everyday('read: 2000 getTask in turn, SDK')],
      ['the same from 64 callers', everyday('read: 2000 getTask from 64 callers, SDK')],
      [
        'list the newest 50 failed tasks after a retry of 5,000',
        everyday('bulk: list the newest 50 failed tasks after a retry of 5000, SDK'),
      ],
      ['retry 5,000 failed tasks', everyday('bulk: retry 5000, SDK')],
      ['delete 5,000 tasks with the command', everyday('bulk: delete 5000, command')],
      ['read 100 MB of logs with the command', everyday('logs: read 100 MB, quorate logs')],
    ],
  },
  'other-rates': {
    header: ['more is better', 'Quorate', 'other', 'ratio'],
    rows: [
      ['RabbitMQ: runs a second, 64 callers', payload('rabbitmq', 'run/s, 64 callers')],
      ['RabbitMQ: runs a second, one caller', payload('rabbitmq', 'run/s, one caller')],
      ['RabbitMQ: tasks of 2 KiB a second', payload('rabbitmq', 'tasks/s, 2 KiB')],
      ['RabbitMQ: tasks of 128 KiB a second', payload('rabbitmq', 'tasks/s, 128 KiB')],
      ['RabbitMQ: tiny tasks a second', payload('rabbitmq', 'tasks/s, tiny inputs')],
      ['RabbitMQ: the same in arrays of 100', payload('rabbitmq', 'tasks/s, arrays of 100')],
      ['RabbitMQ: tasks of 1,536 floats a second', payload('rabbitmq', 'tasks/s, 1536 floats')],
      ['pg-boss: tasks a second in 1,000 limited groups, 50 small workers', pgBoss('50 x 10')],
      ['pg-boss: the same with 5 large workers', pgBoss('5 x 100')],
      [
        'Celery: Python tasks a second, beside an embedded agent',
        compare('python', celery?.quorate, celery?.celery, celery?.ratio),
      ],
      [
        'DBOS: steps a second, 64 tasks at once',
        compare('steps', dbos.quorate, dbos.dbos, dbos.ratio),
      ],
      ['Nomad: short programs a second', compare('nomad', nomad.quorate, nomad.nomad, nomad.ratio)],
    ],
  },
  'other-times': {
    header: ['milliseconds', 'Quorate', 'other', 'ratio'],
    rows: [
      ['Restate: a step', restate('a step, in runs of 10')],
      ['Restate: a step, in 64 runs at once', restate('a step, in 64 runs at once')],
      ['Restate: a step with `undo`', restate('a step with `undo`, in runs of 10')],
      ['Restate: a child, with 1,000 at once', restate('a child, with 1,000 at once')],
      ['Restate: a child, one after another', restate('a child, one after another')],
      ['Restate: a signal after 1,000 steps', restate('a signal after 1,000 steps')],
      ['Restate: a step and a short sleep', restate('a step and a sleep of 1 ms')],
      ['Restate: the same after 5,000 steps', restate('a step and a sleep after 5,000 steps')],
      [
        "etcd: no writes after the leader's process is killed",
        compare('failover', failover.quorate, failover.etcd, failover.ratio),
      ],
    ],
  },
  sizes: {
    header: ['situation', 'figure'],
    rows: [
      ['an agent at rest, % of a core', idle(1)],
      ['three managers and two workers at rest, % of a core', idle(3)],
      ['the memory of one of those managers, MiB', idleMemory()],
      [
        'waiting tasks of 1 KiB that fit into a heap of 256 MiB',
        own('waiting', 'reminders in a heap of 256 MiB'),
      ],
      [
        'sleeping handlers that fit into that heap',
        own('waiting', 'sleeping handlers in a heap of 256 MiB'),
      ],
      [
        'an agent starts with 600,000 finished tasks: ms until its first result',
        own('restart', 'small, deploy: until the first result, ms'),
      ],
      [
        'the memory of that agent at rest, MiB',
        own('restart', 'small, deploy: MiB of memory at rest'),
      ],
    ],
  },
};

export const SHOWN_RESULTS: readonly ResultName[] = [
  ...new Set(Object.values(TABLES).flatMap(({ rows }) => rows.map(([, { source }]) => source))),
].sort();

const listDistinct = (texts: readonly string[]): string =>
  new Intl.ListFormat('en-GB').format(new Set(texts));

function describeVersions(): string {
  const versions = listResults().flatMap((name) => Object.entries(readResult(name).versions ?? {}));
  return `The other systems were ${listDistinct(versions.map((pair) => pair.join(' ')).sort())}.`;
}

export function describeHardware(machines: readonly Provenance['machine'][]): string {
  const memories = listDistinct(machines.map(({ memoryGiB }) => memoryGiB.toFixed(1)));
  const syncs = spread(series(machines.map(({ syncMs }) => syncMs)));
  return `The machine has ${memories} GiB of memory, and its disk syncs an append of 4 KiB in ${syncs} ms.`;
}

function describeMethod(): string {
  const results = listResults().map(readResult);
  const machines = results.map(({ machine }) => machine);
  const releases = listDistinct(results.map(({ release }) => release));
  const nodes = listDistinct(machines.map(({ node }) => node.slice(1)));
  const processors = listDistinct(machines.map(({ cores, cpu }) => `${cores} cores (${cpu})`));

  return [
    `We measured Quorate ${releases} under Node.js ${nodes}, on a virtual machine with ${processors}.`,
    describeHardware(machines),
    describeVersions(),
  ].join(' ');
}

function tabulateCommands(): string {
  const rows = listResults().map((name) => {
    const { command, release } = readResult(name);
    return [name, `\`${command}\``, release];
  });
  return formatTable(['result', 'command', 'release'], rows);
}

/** The rows of BullMQ's table that the README repeats, and their labels there. */
const HEADLINES = {
  'run/s, 64 callers': '64 callers, which each wait for a result',
  'run/s, one caller': 'one such caller',
  'tasks/s, 2 KiB': 'inputs of 2 KiB',
};
/** With three rounds, one ratio has ranged from 0.95 to 1.38. */
const MIN_HEADLINE_ROUNDS = 7;

/** The README shows a figure only while its result has enough rounds. */
export function renderHeadlines(minRounds = MIN_HEADLINE_ROUNDS): string {
  const rows = Object.entries(HEADLINES).flatMap(([name, label]) => {
    const { cells, rounds = 0 } = payload('payloads', name);
    return rounds >= minRounds ? [[label, ...cells]] : [];
  });
  if (rows.length === 0) return '';

  const { release, machine } = readResult('payloads');
  const title = `tasks a second, on ${machine.cores} cores`;
  return formatTable([title, `Quorate ${release}`, 'BullMQ', 'ratio'], rows);
}

/** Returns the text that belongs between the page's markers with this name. */
export function renderSection(name: string): string {
  if (name === 'machine') return describeMethod();
  if (name === 'commands') return tabulateCommands();

  const table = TABLES[name];
  if (table === undefined) throw new Error(`there is no table "${name}"`);
  return formatTable(
    [...table.header, 'result'],
    table.rows.map(([label, { source, cells }]) => [
      label,
      ...cells,
      `[${source}](results/${source}.json)`,
    ]),
  );
}

export const SECTION_NAMES: readonly string[] = ['machine', ...Object.keys(TABLES), 'commands'];
