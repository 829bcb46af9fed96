/** The tables of bench/README.md and test/README.md, one for each recorded result. */

import { number, type Series, spread } from '../support/report.js';
import { LOADS } from '../support/step-loads.js';
import { formatTable } from './generated.js';
import {
  type DensityFigure,
  isRecorded,
  type Result,
  type ResultName,
  readResult,
  type SoakFigure,
  shortRevision,
} from './results.js';

const row = (name: string, ...figures: (Series | undefined)[]): string[] => [
  name,
  ...figures.map((each) => (each === undefined || each.median === null ? '' : spread(each))),
];
const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0);
const count = (value: number): string => value.toLocaleString('en-US');

const tabulateEmbedded = (release: number, { rows }: Result<'embedded-node20'>): string[][] => [
  [`Node.js ${release}`, 'Quorate', 'over BullMQ with its Redis', 'over `baseline`'],
  ...rows.map((measured) =>
    row(measured.figure, measured.quorate, measured.overBullmq, measured.overBase),
  ),
];

const tabulateRates = (
  title: string,
  peer: string,
  { results }: Result<'slow-syncs'>,
): string[][] => [
  [title, 'three managers', peer, 'ratio'],
  ...results.flatMap(({ row: name, cells }) =>
    /^(tasks|run)\/s/.test(name) ? [row(name, cells[0], cells[2], cells[3])] : [],
  ),
];

const tabulateCrowd = ({ rows }: Result<'crowd-flood'>): string[][] => [
  ['', 'this build', 'base', 'ratio'],
  ...rows,
];

const DENSITY_FIGURES: readonly [DensityFigure, string][] = [
  ['restCpuMsPerSecond', 'at rest, CPU milliseconds a second'],
  ['restMemoryMiB', 'at rest, MiB'],
  ['restartCpuSeconds', 'a restart of the worker, CPU seconds'],
  ['deployCpuSeconds', 'the deploy, CPU seconds'],
];

/** The first row is the header. */
const TABLES: { readonly [Name in ResultName]: (result: Result<Name>) => string[][] } = {
  submit: ({ results }) => [
    ['submits a second', 'Quorate', 'peer', 'ratio'],
    ...Object.entries(results).flatMap(([name, systems]) =>
      Object.entries(systems).flatMap(([peer, { rate, quorateOver }]) =>
        quorateOver === null
          ? []
          : [row(`${name}; ${peer}`, systems['quorate']?.rate, rate, quorateOver)],
      ),
    ),
  ],
  lifecycle: ({ results }) => [
    [
      'tasks a second',
      'Quorate',
      'BullMQ',
      'ratio',
      'over BullMQ with two replicas',
      'over `baseline`',
    ],
    ...Object.entries(results).map(([name, measured]) =>
      row(
        name,
        measured.quorate,
        measured.bullmq,
        measured.ratio,
        measured.replicatedRatio ?? undefined,
        measured.baseRatio ?? undefined,
      ),
    ),
  ],
  'compare-programs': ({ ratios }) => [
    ['programs a second', 'this build over `baseline`'],
    ...Object.entries(ratios).map(([name, ratio]) => row(name, ratio)),
  ],
  latency: ({ results }) => [
    ['milliseconds', 'Quorate', 'BullMQ', 'ratio', 'over `baseline`'],
    ...Object.entries(results).flatMap(([name, { quorate, bullmq, ratio, baseRatio }]) => [
      row(
        `${name}, median`,
        quorate.p50Ms,
        bullmq.p50Ms,
        ratio.p50Ms,
        baseRatio.p50Ms ?? undefined,
      ),
      row(
        `${name}, 99th percentile`,
        quorate.p99Ms,
        bullmq.p99Ms,
        ratio.p99Ms,
        baseRatio.p99Ms ?? undefined,
      ),
    ]),
  ],
  payloads: ({ results, oneManager }) => [
    ['', 'three managers', 'BullMQ', 'ratio', 'ratio with TLS', 'ratio with one manager'],
    ...results.flatMap(({ row: name, cells }, at) =>
      /^(tasks|run)\/s|^submit/.test(name)
        ? [row(name, cells[0], cells[2], cells[3], cells[4], oneManager[at]?.cells[3])]
        : [],
    ),
  ],
  'slow-syncs': (result) => tabulateRates('2 ms more for a sync', 'BullMQ', result),
  rabbitmq: (result) => tabulateRates('three copies each', 'RabbitMQ', result),
  'embedded-node20': (result) => tabulateEmbedded(20, result),
  'embedded-node24': (result) => tabulateEmbedded(24, result),
  aged: ({ rows }) => [
    ['', 'this build', '`baseline`', 'ratio'],
    ...rows.map(({ figure, ours, base, ratio }) => row(figure, ours, base, ratio)),
  ],
  'steady-node24': (result) => TABLES.aged(result),
  week: ({ rows }) => [['', 'this build'], ...rows.map(({ figure, ours }) => row(figure, ours))],
  chats: (result) => TABLES.aged(result),
  lists: (result) => TABLES.aged(result),
  'restart-steps': (result) => TABLES.aged(result),
  'restart-plain': (result) => TABLES.aged(result),
  streams: ({ rows }) => [
    ['', 'streams', 'polling on `baseline`', 'ratio'],
    ...rows.map(({ figure, ours, base, ratio }) =>
      row(figure, ours, base ?? undefined, ratio ?? undefined),
    ),
  ],
  waiting: (result) => [
    ...TABLES.aged(result),
    [`for comparison, BullMQ's Redis: ${number(result.redisMiB.median)} MiB`, '', '', ''],
  ],
  queues: ({ rows }) => [
    ['tasks a second: measured / reference', 'measured', 'reference', 'ratio'],
    ...rows.map(({ name, measured, reference, ratio }) => row(name, measured, reference, ratio)),
  ],
  workflows: ({ rows }) => [
    ['tasks a second', 'Quorate', 'BullMQ', 'ratio'],
    ...rows.map(({ shape, tasks, quorate, bullmq, ratio }) =>
      row(`${shape === 'fanIn' ? 'fan-in' : shape} of ${count(tasks)}`, quorate, bullmq, ratio),
    ),
  ],
  'step-bytes': ({ rows }) => [
    ['KiB written', 'to the disk', '`baseline`', 'to files and sockets', '`baseline`'],
    ...rows.map(({ name, quorate, base }) => [
      LOADS[name],
      ...[quorate.disk, base.disk, quorate.calls, base.calls].map((bytes) =>
        count(Math.round(bytes / 1024)),
      ),
    ]),
  ],
  steps: ({ rows }) => [
    ['steps a second', 'Quorate', 'DBOS', 'ratio'],
    ...rows.map((measured) =>
      row(`managers: ${measured.managers}`, measured.quorate, measured.dbos, measured.ratio),
    ),
  ],
  restate: ({ version, rows }) => [
    ['milliseconds', 'Quorate', `Restate ${version}`, 'ratio'],
    ...rows.map(({ name, quorate, restate, ratio }) => row(name, quorate, restate, ratio)),
  ],
  nomad: ({ rows }) => [
    ['programs a second', 'Quorate', 'Nomad', 'ratio'],
    ...rows.map(({ shape, quorate, nomad, ratio }) => row(shape, quorate, nomad, ratio)),
  ],
  python: ({ version, rows }) => [
    ['tasks a second', 'Quorate', `Celery ${version}`, 'ratio'],
    ...rows.map(({ quorate, celery, ratio }) => row('four processes', quorate, celery, ratio)),
  ],
  'python-batches': ({ version, size, rows }) => [
    [`tasks a second, scikit-learn ${version}`, `batches of ${size}`, 'no batches', 'ratio'],
    ...rows.map(({ model, batched, single, ratio }) => row(model, batched, single, ratio)),
  ],
  failover: ({ kills, quorate, etcd, ratio }) => [
    ['milliseconds', 'Quorate', 'etcd', 'ratio'],
    row(`${kills} kills`, quorate, etcd, ratio),
  ],
  'volume-backups': ({ mib, files, workerPeak, restoreSeconds, ...times }) => [
    [`${count(mib)} MiB in ${count(files)} files`, 'Quorate', 'the pipe', 'ratio'],
    row('a backup, seconds', times.seconds, times.pipeSeconds, times.overPipe),
    ['a restore, seconds', number(restoreSeconds), '', ''],
    ["the worker's peak before the first backup, MiB", number(workerPeak.idleMiB), '', ''],
    ["the worker's peak after the backups, MiB", number(workerPeak.backupMiB), '', ''],
    ["the worker's peak after the restore, MiB", number(workerPeak.restoreMiB), '', ''],
  ],
  idle: ({ results }) => [
    ['', 'managers', 'workers', 'CPU milliseconds a second'],
    ...results.map(({ name, managers, workers, cpuMsPerSecond }) => [
      name,
      String(managers),
      String(workers),
      number(sum(cpuMsPerSecond)),
    ]),
  ],
  'health-checks': ({ rows }) => [
    ['', 'healthy instances', 'CPU milliseconds a second', 'over `baseline`'],
    ...rows.map(({ name, healthy, cpuMsPerSecond, overBase }) => [
      name,
      ...[healthy, cpuMsPerSecond, overBase].map(spread),
    ]),
  ],
  density: ({ rows }) => [
    ['', ...rows.map(({ name }) => name), 'this build over `baseline`'],
    ...DENSITY_FIGURES.map(([figure, name]) =>
      row(name, ...rows.map((side) => side[figure]?.own), rows[0]?.[figure]?.overBase),
    ),
  ],
  'density-growth': ({ sides, real, virtual }) => [
    ['CPU milliseconds a second', ...sides],
    ...real.map((measured) => [
      `${measured.containers} containers`,
      ...measured.cpuMsPerSecond.map(number),
    ]),
    ...virtual.map(({ services, cpuMsPerSecond }) => [
      `${count(services)} services in virtual time`,
      ...sides.map((_, at) => cpuMsPerSecond.map(number)[at] ?? ''),
    ]),
  ],
  heap: ({ results }) => [
    ['bytes for a pending task', 'this build', '`baseline`', 'ratio', 'charged by the state limit'],
    ...results.map(({ case: name, own, base }) => [
      name,
      ...[own.submitted, base.submitted, own.submitted / base.submitted, own.charged].map(number),
    ]),
  ],
  'payload-backlog': ({ phases }) => [
    ['phase', 'peak of each manager, MiB'],
    ...phases.map(({ name, peakMiB }) => [name, peakMiB.map(number).join(', ')]),
  ],
  soak: ({ history, errors, states }) => [
    [
      'minutes',
      'resident, at most',
      'heap in use, at least',
      'heap taken, at most',
      'buffers, at most',
    ],
    ...Array.from({ length: Math.floor(history.length / 10) }, (_, at) => {
      const minutes = history.slice(10 * at, 10 * at + 10);
      const list = (figure: SoakFigure, pick: typeof Math.max): string =>
        [0, 1, 2]
          .map((id) => number(pick(...minutes.map((minute) => minute[figure][id] ?? 0))))
          .join(', ');
      return [
        `${10 * at + 1} to ${10 * at + 10}`,
        list('residentMiB', Math.max),
        list('heapMiB', Math.min),
        list('heapTotalMiB', Math.max),
        list('buffersMiB', Math.max),
      ];
    }),
    ['at the end', `${errors.length} errors`, `the states are ${states}`, '', ''],
  ],
  overload: ({ curves }) => [
    ['tasks a second', 'offered', 'accepted', 'completed', 'elections', 'nodes lost'],
    ...curves.flatMap(({ name, points }) =>
      points.map(({ offered, accepted, completed, elections, nodesLost }) => [
        name,
        ...[offered, accepted, completed].map(number),
        ...[elections, nodesLost].map(count),
      ]),
    ),
  ],
  fleet: ({ rows }) => [['', 'measured'], ...rows.map(([what, measured]) => [what, measured])],
  'crowd-flood': tabulateCrowd,
  'crowd-callers': tabulateCrowd,
  'crowd-fleet': tabulateCrowd,
  scheduler: ({ columns, rows }) => [['', ...columns], ...rows],
};

export const FIGURE_NAMES: readonly ResultName[] = (Object.keys(TABLES) as ResultName[]).sort();

/**
 * Returns a table, and a line that says where the table comes from. The words `this build` and
 * `baseline` are replaced by the numbers of the releases, because their meaning changes with each release.
 */
export function renderFigures<Name extends ResultName>(name: Name, resultsPath: string): string {
  if (!isRecorded(name)) return 'We have not recorded this measurement yet.';

  const result = readResult(name);
  const { release, baseRelease } = result;
  const nameReleases = (cell: string): string =>
    cell.replace('this build', release).replace(/`baseline`|^base$/, baseRelease ?? 'the base');
  const [header = [], ...rows] = TABLES[name](result).map((cells) => cells.map(nameReleases));

  const beside = baseRelease === undefined ? '' : `, beside ${baseRelease}`;
  const link = `[${name}.json](${resultsPath}/${name}.json)`;
  const source = `Measured on ${release}${beside} (revision ${shortRevision(result)}, ${result.at.slice(0, 10)}, ${link}).`;
  return `${formatTable(header, rows)}\n\n${source}`;
}
