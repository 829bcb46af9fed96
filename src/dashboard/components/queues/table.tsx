import { useRef, useState } from 'preact/hooks';
import { hasWait, isFailing } from '../../../model/queue.ts';
import { CONDITIONS, countCondition } from '../../../model/tasks/condition.ts';
import type { QueueView } from '../../../protocol/schemas/queues.ts';
import { linkTo } from '../../router.ts';
import { capitalize, count, duration } from '../../text.ts';
import { QueueActions } from './actions.tsx';
import { LimitsDialog } from './limits-dialog.tsx';
import {
  countRunning,
  formatFailureRate,
  formatPerMinute,
  formatWindow,
  NONE,
  QueueStatus,
} from './status.tsx';
import { formatPercentiles } from './times.tsx';

interface NumberColumn {
  readonly title: string;
  readonly format: (queue: QueueView) => string;
  readonly isAlarming?: (queue: QueueView) => boolean;
}

const COLUMNS: readonly NumberColumn[] = [
  { title: 'Running', format: (queue) => count(countRunning(queue)) },
  ...CONDITIONS.map((condition) => ({
    title: capitalize(condition),
    format: (queue: QueueView) => count(countCondition(queue, condition)),
  })),
  {
    title: 'Wait',
    format: (queue) => {
      const waitMs = hasWait(queue) ? queue.oldestDueAgeMs : queue.recent?.meanWaitMs;
      return waitMs == null ? NONE : duration(waitMs);
    },
  },
  { title: 'Wait p50/p95', format: ({ times }) => formatPercentiles(times?.wait) },
  { title: 'Run p50/p95', format: ({ times }) => formatPercentiles(times?.run) },
  { title: 'Per minute', format: ({ recent }) => formatPerMinute(recent) },
  {
    title: 'Failed attempts',
    format: ({ recent }) => formatFailureRate(recent?.attemptFailureRate),
    isAlarming: ({ failingSince }) => failingSince !== undefined,
  },
  {
    title: 'Failure rate',
    format: ({ recent }) => formatFailureRate(recent?.failureRate),
    isAlarming: ({ recent }) => isFailing(recent),
  },
];

/**
 * Queues with their figures. On a small screen each row becomes a card. `onChange` is called after
 * the user has changed a queue.
 */
export function QueueTable({
  queues,
  canOperate,
  onChange,
}: {
  readonly queues: readonly QueueView[];
  readonly canOperate: boolean;
  readonly onChange: () => void;
}) {
  const [edited, setEdited] = useState<QueueView | null>(null);
  const { table, rows } = useSteadyOrder(queues);

  if (rows.length === 0)
    return <p class="quiet">None yet. A queue is created when you submit the first task to it.</p>;

  const recent = queues[0]?.recent;
  return (
    <>
      <table class="queues" ref={table}>
        <thead>
          <tr>
            <th>Queue</th>
            <th>Status</th>
            {COLUMNS.map(({ title }) => (
              <th key={title} class="number">
                {title}
              </th>
            ))}
            {canOperate && (
              <th>
                <span class="hidden">Actions</span>
              </th>
            )}
          </tr>
        </thead>
        <tbody>
          {rows.map((queue) => (
            <tr key={queue.name}>
              <th scope="row">
                <a href={linkTo(['queues', queue.name])}>{queue.name}</a>
              </th>
              <td>
                <QueueStatus queue={queue} />
              </td>
              {COLUMNS.map((column) => renderCell(column, queue))}
              {canOperate && (
                <td>
                  <QueueActions queue={queue} onChange={onChange} onEdit={() => setEdited(queue)} />
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
      <p>
        <small>
          Wait shows how long the oldest due task has been waiting, or the average wait if there is
          no backlog. The columns with p50/p95 show the median and the 95th percentile of the last
          10 to 15 minutes. The failure rate counts only tasks that have failed for good.
          {recent !== undefined && ` Averages and rates cover ${formatWindow(recent)}.`}
        </small>
      </p>
      {edited !== null && (
        <LimitsDialog queue={edited} onChange={onChange} onClose={() => setEdited(null)} />
      )}
    </>
  );
}

/** Keeps the order while the pointer or the focus is in the table, so that no button moves away. */
function useSteadyOrder(queues: readonly QueueView[]) {
  const table = useRef<HTMLTableElement>(null);
  const places = useRef(new Map<string, number>());
  const isInUse = table.current?.matches(':hover, :focus-within');
  if (!isInUse) places.current.clear();

  // Queues without a remembered place go to the end, in the order in which they were given.
  const place = ({ name }: QueueView): number => places.current.get(name) ?? places.current.size;
  const rows = queues.toSorted((a, b) => place(a) - place(b));
  places.current = new Map(rows.map(({ name }, index) => [name, index]));
  return { table, rows };
}

const EMPTY_FIGURES = new Set(['0', '0%', NONE]);

/** An alarming figure is highlighted, and an empty figure is dimmed. */
function renderCell({ title, format, isAlarming }: NumberColumn, queue: QueueView) {
  const text = format(queue);
  const usualEmphasis = EMPTY_FIGURES.has(text) ? 'quiet' : '';
  const emphasis = isAlarming?.(queue) ? 'error' : usualEmphasis;
  return (
    <td key={title} class={`number ${emphasis}`} data-title={title}>
      {text}
    </td>
  );
}
