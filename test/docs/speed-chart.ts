/** Draws the chart of README.md from bench/results/. */
import { ratios, type Series } from '../support/report.js';
import { isRecorded, readResult, shortRevision } from './results.js';

type Spread = Pick<Series, 'median' | 'lowest' | 'highest'>;
type Figures = readonly [ours: Spread, theirs: Spread, oursOverTheirs: Spread];

interface Row {
  readonly label: string;
  /** `/s` for a rate, of which more is better, or `ms` for a time. */
  readonly unit: '/s' | 'ms';
  readonly figures: Figures;
}

const embedded = readResult('embedded-node20');
const slowSyncs = readResult('slow-syncs');
const lifecycle = readResult('lifecycle');
const latency = readResult('latency');
const payloads = readResult('payloads');
const workflows = readResult('workflows');
const queues = readResult('queues');
const rabbitMq = isRecorded('rabbitmq') ? readResult('rabbitmq') : null;

function required<Value>(value: Value | undefined, name: string): Value {
  if (value === undefined) throw new Error(`the results in bench/ have no figure "${name}"`);
  return value;
}

function lifecycleRow(label: string, name: string): Row {
  const { quorate, bullmq, ratio } = required(lifecycle.results[name], name);
  return { label, unit: '/s', figures: [quorate, bullmq, ratio] };
}

function latencyRow(label: string, name: string): Row {
  const { quorate, bullmq, ratio } = required(latency.results[name], name);
  return { label, unit: 'ms', figures: [quorate.p50Ms, bullmq.p50Ms, ratio.p50Ms] };
}

function embeddedRow(label: string, name: string): Row {
  const found = embedded.rows.find(({ figure }) => figure === name);
  const { quorate, overBullmq } = required(found, name);
  const bullmq = ratios(quorate.samples, overBullmq.samples);
  return { label, unit: name.endsWith('ms') ? 'ms' : '/s', figures: [quorate, bullmq, overBullmq] };
}

function payloadRow(label: string, name: string, results = payloads.results): Row {
  const cells = results.find(({ row }) => row === name)?.cells;
  // The other cells are those with TLS.
  const cell = (at: number): Spread => required(cells?.[at], name);
  return { label, unit: name.endsWith('ms') ? 'ms' : '/s', figures: [cell(0), cell(2), cell(3)] };
}

const listRateRows = (results: typeof payloads.results): Row[] => [
  payloadRow('Submit and await, 64 callers', 'run/s, 64 callers', results),
  payloadRow('Submit and await, one caller', 'run/s, one caller', results),
  ...[2, 16, 128].map((size) =>
    payloadRow(`Tasks with ${size} KiB of input`, `tasks/s, ${size} KiB`, results),
  ),
];

function workflowRow(label: string, name: string): Row {
  const found = workflows.rows.find(({ shape }) => shape === name);
  const { quorate, bullmq, ratio } = required(found, name);
  return { label, unit: '/s', figures: [quorate, bullmq, ratio] };
}

function pgBossRow(label: string, shape: string): Row {
  const name = `1000 groups, ${shape} / pg-boss`;
  const found = queues.rows.find((row) => row.name === name);
  const { measured, reference, ratio } = required(found, name);
  return { label, unit: '/s', figures: [measured, reference, ratio] };
}

interface Section {
  readonly title: string;
  readonly peer: string;
  readonly rows: readonly Row[];
  /** A line below the bars. */
  readonly note?: string;
}

const SECTIONS: readonly Section[] = [
  {
    title: 'One copy each: an embedded agent',
    peer: 'BullMQ',
    rows: [
      embeddedRow('Submit and await, 64 callers', '`run` a second, 64 callers'),
      embeddedRow('Submit and await, one caller', '`run` a second, one caller'),
      embeddedRow('Submit, one caller', '`submit` a second, one caller'),
      embeddedRow('Tasks with 16 KiB of input', 'tasks of 16 KiB a second'),
      embeddedRow('Submit to start, one caller', 'submit to start, ms'),
      embeddedRow('Process start to the first result', 'start to the first result, ms'),
    ],
  },
  {
    title: 'Three managers, one Redis',
    peer: 'BullMQ',
    rows: [
      lifecycleRow('Small tasks in batches, 50 workers', '50 workers, 10 slots, arrays of 100'),
      payloadRow('Submit and await, 64 callers', 'run/s, 64 callers'),
      lifecycleRow('Small tasks in batches, 200 workers', '200 workers, 10 slots, arrays of 100'),
      workflowRow('Workflow: fan-in of 10,000 tasks', 'fanIn'),
      lifecycleRow('Small tasks one by one, 50 workers', '50 workers, 10 slots, single adds'),
      latencyRow('Submit to start, one caller', 'one caller with pauses'),
      payloadRow('Tasks with 2 KiB of input', 'tasks/s, 2 KiB'),
      payloadRow('Tasks with 16 KiB of input', 'tasks/s, 16 KiB'),
      payloadRow(
        'Submit to start, new managers',
        "submit to start in the managers' first minute, ms",
      ),
      payloadRow('Tasks with 128 KiB of input', 'tasks/s, 128 KiB'),
      payloadRow('Submit and await, one caller', 'run/s, one caller'),
      lifecycleRow('Small tasks, one worker with one slot', 'one slot, single adds'),
      lifecycleRow('Backlog, one worker with one slot', 'one slot, a backlog of empty handlers'),
      workflowRow('Workflow: chain of 150 tasks', 'chain'),
    ],
  },
  {
    title: 'The same, if a sync takes 2 ms more',
    peer: 'BullMQ',
    rows: listRateRows(slowSyncs.results),
  },
  {
    title: 'Three copies each: quorum queues',
    peer: 'RabbitMQ',
    rows: rabbitMq === null ? [] : listRateRows(rabbitMq.results),
    note: 'Quorum queues also sync each task on a majority, but RabbitMQ keeps no record of a task that you could look up later.',
  },
  {
    title: 'Three managers, one PostgreSQL',
    peer: 'pg-boss',
    rows: [
      pgBossRow('Group limits, 50 workers of 10 slots', '50 x 10'),
      pgBossRow('Group limits, 1 worker of 500 slots', '1 x 500'),
      pgBossRow('Group limits, 5 workers of 100 slots', '5 x 100'),
    ],
  },
];

const MEASURED_SECTIONS = SECTIONS.filter(({ rows }) => rows.length > 0);

const WIDTH = 860;
const LINE = 24;
const COLUMN = { label: 16, ours: 346, theirs: 426, ratio: WIDTH - 16 };
const TICKS = [0.125, 0.25, 0.5, 1, 2, 4, 8];
/** A logarithmic scale, on which half and twice the speed are equally far from the middle. */
const x = (speed: number): number => Math.round(640 + 46 * Math.log2(speed));

const text = (left: number, y: number, classes: string, content: string): string =>
  `<text x="${left}" y="${y}" class="${classes}">${content}</text>`;

const formatValue = ({ median }: Spread, unit: Row['unit']): string =>
  unit === 'ms' ? `${median.toFixed(1)} ms` : `${Math.round(median).toLocaleString('en-US')}/s`;

const getSpeed = ({ unit, figures: [, , { median }] }: Row): number =>
  unit === 'ms' ? 1 / median : median;

function drawRow({ label, unit, figures: [ours, theirs, ratio] }: Row, y: number): string {
  const toSpeed = (value: number): number => (unit === 'ms' ? 1 / value : value);
  const speed = toSpeed(ratio.median);
  const [from, to] = [x(toSpeed(ratio.lowest)), x(toSpeed(ratio.highest))];
  return [
    text(COLUMN.label, y, '', label),
    text(COLUMN.ours, y, 'end', formatValue(ours, unit)),
    text(COLUMN.theirs, y, 'end', formatValue(theirs, unit)),
    `<path d="M${x(1)} ${y - 5}H${x(speed)}" class="${speed < 1 ? 'slower' : 'faster'}"/>`,
    `<path d="M${from} ${y - 9}v8m0-4H${to}m0-4v8" class="range"/>`,
    text(COLUMN.ratio, y, 'end bold', `${speed.toFixed(2)}×`),
  ].join('');
}

function drawSection({ title, peer, rows }: Section, top: number): string {
  const height = rows.length * LINE;
  return [
    text(COLUMN.label, top, 'bold', title),
    text(COLUMN.ours, top, 'end muted', 'Quorate'),
    text(COLUMN.theirs, top, 'end muted', peer),
    ...TICKS.map(
      (tick) =>
        `${text(x(tick), top, 'middle muted', `${tick}×`)}<path d="M${x(tick)} ${top + 7}v${height}" class="${tick === 1 ? 'axis' : 'grid'}"/>`,
    ),
    ...rows
      .toSorted((a, b) => getSpeed(b) - getSpeed(a))
      .map((row, at) => drawRow(row, top + (at + 1) * LINE)),
  ].join('\n');
}

const STYLE = `svg { --page: #fff; --text: #1f2328; --muted: #59636e; --grid: #d1d9e0; --faster: #79b8ff; --slower: #ffb066 }
@media (prefers-color-scheme: dark) { svg { --page: #0d1117; --text: #f0f6fc; --muted: #9198a1; --grid: #3d444d; --faster: #1f6feb; --slower: #bd561d } }
rect { fill: var(--page, #fff) } text { fill: var(--text, #000) } path { fill: none }
.muted { fill: var(--muted, #000) } .bold { font-weight: bold } .end { text-anchor: end } .middle { text-anchor: middle }
.grid { stroke: var(--grid, #ccc) } .axis { stroke: var(--muted, #000) } .range { stroke: var(--text, #000) }
.faster { stroke: var(--faster, #79b8ff); stroke-width: 15 } .slower { stroke: var(--slower, #ffb066); stroke-width: 15 }`;

function listConditions(): string[] {
  const results = [
    embedded,
    lifecycle,
    latency,
    payloads,
    slowSyncs,
    workflows,
    queues,
    rabbitMq,
  ].filter((result) => result !== null);
  const machines = new Set(
    results.map(({ machine }) => `${machine.cores} cores, Node.js ${machine.node.slice(1)}`),
  );
  return [
    'Bars: the median of the ratios of alternating rounds, on a logarithmic scale. Whiskers: the lowest and highest round.',
    `Servers, workers and callers share one machine (${[...machines].join('; ')}).`,
    'Redis syncs every write. Three managers keep three copies, while Redis and PostgreSQL keep one.',
    `Handlers do no work. No TLS. Measured on revision ${[...new Set(results.map(shortRevision))].join(', ')}.`,
  ];
}

export function drawSpeedChart(): string {
  const parts = [
    text(COLUMN.label, 28, 'bold', "Quorate's speed, relative to other job queues"),
    text(x(1) - 10, 28, 'end', '← Quorate is slower'),
    text(x(1) + 10, 28, '', 'Quorate is faster →'),
  ];

  let y = 58;
  for (const section of MEASURED_SECTIONS) {
    parts.push(drawSection(section, y));
    y += section.rows.length * LINE;
    if (section.note !== undefined) {
      y += LINE;
      parts.push(text(COLUMN.label, y, 'muted', section.note));
    }
    y += 1.5 * LINE;
  }
  for (const line of listConditions()) {
    parts.push(text(COLUMN.label, y, 'muted', line));
    y += 18;
  }

  return `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${y}" width="${WIDTH}" font-family="Helvetica, Arial, sans-serif" font-size="13">
<!-- Generated from test/docs/ by make docs. Do not edit. -->
<title>Quorate's speed, relative to other job queues</title>
<style>${STYLE}</style>
<rect width="100%" height="100%" rx="6"/>
${parts.join('\n')}
</svg>
`;
}
