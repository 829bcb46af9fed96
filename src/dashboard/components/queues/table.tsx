import { useRef, useState } from 'preact/hooks';
import { isFailing } from '../../../model/queue.js';
import { CONDITIONS, countCondition } from '../../../model/task-condition.js';
import type { QueueView } from '../../../protocol/schemas/queues.js';
import { linkTo } from '../../router.js';
import { capitalize, count, duration } from '../../text.js';
import { QueueActions } from './actions.js';
import { LimitsDialog } from './limits-dialog.js';
import {
  countRunning,
  formatFailureRate,
  formatPerMinute,
  formatWindow,
  NONE,
  QueueStatus,
} from './status.js';

/** The title of each column of numbers, and its cell. */
const COLUMNS: { readonly [title: string]: (queue: QueueView) => string } = {
  Running: (queue) => count(countRunning(queue)),
  ...Object.fromEntries(
    CONDITIONS.map((condition) => [
      capitalize(condition),
      (queue: QueueView) => count(countCondition(queue, condition)),
    ]),
  ),
  Wait: ({ backlog, oldestDueAgeMs, recent }) => {
    const waitMs = backlog > 0 ? oldestDueAgeMs : recent?.meanWaitMs;
    return waitMs == null ? NONE : duration(waitMs);
  },
  'Per minute': ({ recent }) => formatPerMinute(recent),
  'Failed attempts': ({ recent }) => formatFailureRate(recent?.attemptFailureRate),
  'Failure rate': ({ recent }) => formatFailureRate(recent?.failureRate),
};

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
            {Object.keys(COLUMNS).map((title) => (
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
              {Object.keys(COLUMNS).map((title) => (
                <Cell key={title} title={title} queue={queue} />
              ))}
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
          no backlog. The failure rate counts only tasks that have failed for good.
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

/** The CSS class that highlights an alarming figure, or dims an empty figure. */
function getEmphasis(title: string, queue: QueueView, text: string): string {
  if (title === 'Failure rate' && isFailing(queue.recent)) return 'error';
  if (title === 'Failed attempts' && queue.failingSince !== undefined) return 'error';
  return EMPTY_FIGURES.has(text) ? 'quiet' : '';
}

function Cell({ title, queue }: { readonly title: string; readonly queue: QueueView }) {
  const text = COLUMNS[title]?.(queue) ?? NONE;
  return (
    <td class={`number ${getEmphasis(title, queue, text)}`} data-title={title}>
      {text}
    </td>
  );
}
