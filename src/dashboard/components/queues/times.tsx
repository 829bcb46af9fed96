/** How long the tasks of a queue have recently waited and run, and which tasks ran longest. */

import type { Percentiles, SlowTask } from '../../../protocol/schemas/task-times.ts';
import { preciseDuration } from '../../text.ts';
import { Ago, Section, State, TaskLink } from '../common.tsx';
import { type Column, nodeColumn, Table } from '../table.tsx';
import type { QueueProps } from './details.tsx';
import { NONE } from './status.tsx';

const WINDOW = 'in the last 10 to 15 minutes';

/** The median and the 95th percentile, for a cell in a list of queues. */
export function formatPercentiles(percentiles: Percentiles | null = null): string {
  if (percentiles === null) return NONE;
  // A narrow cell may break after the slash, but not between a number and its unit.
  const format = (ms: number) => preciseDuration(ms).replace(' ', '\u00a0');
  return `${format(percentiles.medianMs)}\u00a0/ ${format(percentiles.p95Ms)}`;
}

interface Row {
  readonly name: string;
  readonly percentiles: Percentiles | null;
}

const timeColumn = (title: string, field: 'medianMs' | 'p95Ms' | 'maxMs'): Column<Row> => ({
  title,
  class: 'number',
  cell: ({ percentiles }) => (percentiles === null ? NONE : preciseDuration(percentiles[field])),
});

const TIME_COLUMNS: readonly Column<Row>[] = [
  { title: 'Time', cell: ({ name }) => name },
  timeColumn('Median', 'medianMs'),
  timeColumn('95th percentile', 'p95Ms'),
  timeColumn('Longest', 'maxMs'),
];

const listTaskColumns = (seesNodes: boolean): Column<SlowTask>[] => [
  { title: 'Task', cell: ({ id }) => <TaskLink id={id} /> },
  { title: 'Ran for', isLabelled: true, cell: ({ ranMs }) => preciseDuration(ranMs) },
  { title: 'Handler', isLabelled: true, cell: ({ handler }) => handler ?? NONE },
  { title: 'State', cell: ({ state }) => <State of={state} /> },
  { ...nodeColumn(seesNodes), cellClass: '' },
  { title: 'Finished', class: 'number', cell: ({ finishedAt }) => <Ago at={finishedAt} /> },
];

export function Times({ queue: { times, slowest = [] }, seesNodes }: QueueProps) {
  if (times === undefined || (times.wait ?? times.run) === null) return null;

  const rows = [
    { name: 'Wait', percentiles: times.wait },
    { name: 'Run time', percentiles: times.run },
  ];
  return (
    <>
      <Section title="Wait and run time" aside={WINDOW}>
        <Table class="queue-times" columns={TIME_COLUMNS} rows={rows} keyOf={({ name }) => name} />
      </Section>
      {slowest.length > 0 && (
        <Section title="Slowest tasks" aside={WINDOW}>
          <Table
            class="stacked slowest-tasks"
            columns={listTaskColumns(seesNodes)}
            rows={slowest}
            keyOf={({ id, finishedAt }) => `${id} ${finishedAt}`}
          />
        </Section>
      )}
    </>
  );
}
