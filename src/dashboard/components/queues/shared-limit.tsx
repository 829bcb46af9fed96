import { hasWait } from '../../../model/queue.ts';
import type { QueueView, SharerView } from '../../../protocol/schemas/queues.ts';
import { formatSharedUse } from '../../../protocol/text/queues.ts';
import { linkTo } from '../../router.ts';
import { count, duration } from '../../text.ts';
import { Section } from '../common.tsx';
import { type Column, Table } from '../table.tsx';
import { NONE } from './status.tsx';

const numberColumn = (title: string, cell: Column<SharerView>['cell']): Column<SharerView> => ({
  title,
  cell,
  class: 'number',
  isLabelled: true,
});

const COLUMNS: readonly Column<SharerView>[] = [
  { title: 'Queue', cell: ({ name }) => <a href={linkTo(['queues', name])}>{name}</a> },
  numberColumn('Running', ({ running }) => count(running)),
  numberColumn('Starts per minute', ({ startsPerMinute }) => count(startsPerMinute)),
  numberColumn('Backlog', ({ backlog }) => count(backlog)),
  numberColumn('Longest wait', (queue) => (hasWait(queue) ? duration(queue.oldestDueAgeMs) : NONE)),
  {
    title: 'Held back by',
    class: 'blockers',
    cellClass: 'full blockers',
    cell: ({ bottleneck }) => <span class="sentence">{bottleneck?.detail ?? NONE}</span>,
  },
];

/** How much of the queue's limit is in use, and by which queues. Nothing if no queue shares it. */
export function SharedLimit({ queue }: { readonly queue: QueueView }) {
  const { sharedLimit, settings, sharers = [], sharerFigures = [] } = queue;
  if (sharedLimit === undefined) return null;

  const isCutShort = sharers.length > sharerFigures.length;
  return (
    <Section
      title="Queues that share this limit"
      aside={isCutShort && `${sharerFigures.length} of ${count(sharers.length)}`}
    >
      <p>
        <b>In all: {formatSharedUse(sharedLimit, settings)}.</b> The limits, pause and postponement
        of this queue also apply to the queues that share it.
      </p>
      <Table
        class="sharers stacked"
        columns={COLUMNS}
        rows={sharerFigures}
        keyOf={({ name }) => name}
      />
    </Section>
  );
}
