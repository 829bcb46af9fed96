/**
 * Everyday operations through the SDK, Python, the command line and HTTP. Each is timed beside a
 * yardstick, which is BullMQ, a plain program, or Quorate's own fastest interface for the operation.
 * A command's yardstick is a new process that imports BullMQ, if BullMQ can do the same.
 * Each group of rows has new clusters. This needs Linux, python3, openssl and redis-server.
 *
 *   node bench/width.ts [--base BUILD] [--groups bulk,logs] [--only PATTERN] [--rounds 3]
 *                       [--managers 3] [--scales 1] [--no-peers | --write]
 *
 * `--scales 1,3` measures the rows with their inputs at each of these sizes, and lists the rows
 * whose time grows faster than their input. `--no-peers` leaves out the yardsticks.
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import {
  number,
  printTable,
  progress,
  ratios,
  type Series,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { readVersions } from './support/versions.ts';
import { bulk } from './width/groups/bulk.ts';
import { files } from './width/groups/files.ts';
import { logs } from './width/groups/logs.ts';
import { operate } from './width/groups/operate.ts';
import { read } from './width/groups/read.ts';
import { results } from './width/groups/results.ts';
import { settings } from './width/groups/settings.ts';
import { start } from './width/groups/start.ts';
import { submit } from './width/groups/submit.ts';
import { testing } from './width/groups/testing.ts';
import { workflows } from './width/groups/workflows.ts';
import { type MeasuredRow, measureGroup, type Sample } from './width/measure.ts';

const GROUPS = {
  start,
  testing,
  submit,
  read,
  bulk,
  logs,
  results,
  workflows,
  files,
  settings,
  operate,
};

/** Single rounds differ by about a quarter, so a smaller excess says nothing. */
const NOISE = 1.3;

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    groups: { type: 'string', default: Object.keys(GROUPS).join(',') },
    only: { type: 'string', default: '' },
    rounds: { type: 'string', default: '3' },
    managers: { type: 'string', default: '3' },
    scales: { type: 'string', default: '1' },
    'no-peers': { type: 'boolean', default: false },
    write: { type: 'boolean', default: false },
  },
});

interface Summary {
  readonly title: string;
  readonly ms: Series;
  readonly yardstickName: string;
  readonly yardstickMs: Series;
  readonly overYardstick: Series;
  readonly overBase: Series;
  readonly cpuOverBase: Series;
}

function summarize(group: string, row: MeasuredRow): Summary {
  const ms = (samples: Sample[]): number[] => samples.map((sample) => sample.ms);
  const cpuMs = (samples: Sample[]): number[] => samples.map((sample) => sample.cpuMs);
  return {
    title: `${group}: ${row.title}`,
    ms: series(ms(row.own)),
    yardstickName: row.yardstickName,
    yardstickMs: series(ms(row.yardstick)),
    overYardstick: ratios(ms(row.own), ms(row.yardstick)),
    overBase: ratios(ms(row.own), ms(row.base)),
    cpuOverBase: ratios(cpuMs(row.own), cpuMs(row.base)),
  };
}

async function measureAll(scale: number): Promise<Summary[]> {
  const plan = {
    build: packageRoot(),
    base: values.base && resolve(values.base),
    managers: Number(values.managers),
    rounds: Number(values.rounds),
    only: new RegExp(values.only),
    scale,
    hasYardsticks: !values['no-peers'],
  };

  const all: Summary[] = [];
  for (const [name, group] of Object.entries(GROUPS)) {
    if (!values.groups.split(',').includes(name)) continue;

    const rows = (await measureGroup(group, plan)).map((row) => summarize(name, row));
    progress('');
    printTable(
      `Times at the scale ${scale}. Lower is better.`,
      ['', 'ms', 'yardstick', 'over the yardstick', 'over the base', 'CPU over the base'],
      rows.map((row) => [
        row.title,
        number(row.ms.median),
        row.yardstickName,
        ...[row.overYardstick, row.overBase, row.cpuOverBase].map(spread),
      ]),
    );
    all.push(...rows);
  }
  return all;
}

function printGrowth(small: Summary[], large: Summary[], inputGrowth: number): void {
  const rows = large
    .map(({ title, ms }, at) => ({ title, growth: ms.median / (small[at] as Summary).ms.median }))
    .filter(({ growth }) => growth > inputGrowth * NOISE);
  printTable(
    `${rows.length} rows grow faster than their input, which is ${number(inputGrowth)} times as large.`,
    ['', 'times as long'],
    rows.map(({ title, growth }) => [title, number(growth)]),
  );
}

let previous: { scale: number; rows: Summary[] } | null = null;
for (const scale of values.scales.split(',').map(Number)) {
  const rows = await measureAll(scale);
  if (previous !== null) printGrowth(previous.rows, rows, scale / previous.scale);
  if (values.write && scale === 1)
    writeResult('width', {
      versions: readVersions('BullMQ', 'Redis'),
      managers: values.managers,
      rows,
    });
  previous = { scale, rows };
}
