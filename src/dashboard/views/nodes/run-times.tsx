import type { NodeView } from '../../../protocol/schemas/nodes.ts';
import type { HandlerRunTime } from '../../../protocol/schemas/task-times.ts';
import { Section, State } from '../../components/common.tsx';
import { type Column, Table } from '../../components/table.tsx';
import { count, preciseDuration } from '../../text.ts';

const COLUMNS: readonly Column<HandlerRunTime>[] = [
  {
    title: 'Handler',
    cell: ({ handler, isSlow }) => (
      <>
        {handler} {isSlow && <State of="slow" />}
      </>
    ),
  },
  { title: 'Runs', class: 'number', cell: (row) => count(row.count) },
  { title: 'Here', class: 'number', cell: ({ medianMs }) => preciseDuration(medianMs) },
  {
    title: 'Other nodes',
    class: 'number',
    cell: ({ peerMedianMs }) => (peerMedianMs === null ? '–' : preciseDuration(peerMedianMs)),
  },
];

/** Compares the node with the other nodes, handler by handler. */
export function RunTimes({ node: { runTimes = [] } }: { readonly node: NodeView }) {
  if (runTimes.length === 0) return null;
  return (
    <Section title="Run times" aside="the median of successful tasks in the last 10 to 15 minutes">
      <Table class="run-times" columns={COLUMNS} rows={runTimes} keyOf={({ handler }) => handler} />
    </Section>
  );
}
