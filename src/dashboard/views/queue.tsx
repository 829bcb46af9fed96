import { useState } from 'preact/hooks';
import { hasWait } from '../../model/queue.ts';
import type { QueueView } from '../../protocol/schemas/queues.ts';
import { ErrorMessage } from '../components/common.tsx';
import { type Figure, FigureList } from '../components/figure.tsx';
import { QueueActions } from '../components/queues/actions.tsx';
import { Cause, Failing, Settings, TaskCounts } from '../components/queues/details.tsx';
import { Groups } from '../components/queues/groups.tsx';
import { History } from '../components/queues/history.tsx';
import { LimitsDialog } from '../components/queues/limits-dialog.tsx';
import { SharedLimit } from '../components/queues/shared-limit.tsx';
import {
  countRunning,
  formatFailureRate,
  formatPerMinute,
  formatWindow,
  NONE,
  QueueStatus,
} from '../components/queues/status.tsx';
import { Times } from '../components/queues/times.tsx';
import { useQuery } from '../hooks.ts';
import { can } from '../rights.ts';
import { linkTo } from '../router.ts';
import { count, duration } from '../text.ts';
import type { DetailProps } from '../view-props.ts';

const POLL_MS = 2000;

const hasNoTasks = ({ counts }: QueueView): boolean =>
  Object.values(counts).every((tasks) => tasks === 0);

/** The figures of such a queue are all zero, which would contradict those of its sharers. */
const isOnlyALimit = (queue: QueueView): boolean =>
  queue.sharedLimit !== undefined && hasNoTasks(queue) && !queue.recent?.started;

export function Queue({ id, role, scope, controlsQueues, query }: DetailProps) {
  const caller = { role, scope, controlsQueues };
  const { response: queue, error, refresh } = useQuery('getQueue', { params: { id } }, POLL_MS);
  const [isEditing, setEditing] = useState(false);

  return (
    <>
      <div class="title queue-title">
        <h1>{id}</h1>
        {queue !== null && <QueueStatus queue={queue} />}
        {queue !== null && can(caller, 'updateQueue') && (
          <QueueActions queue={queue} onChange={refresh} onEdit={() => setEditing(true)} />
        )}
      </div>
      <ErrorMessage error={error} />
      {queue !== null && (
        <>
          {queue.sharedLimit === undefined && hasNoTasks(queue) && (
            <p class="quiet">
              This queue has no tasks. Queues do not have to be created first, so a misspelled name
              also shows an empty queue. Check the spelling.
            </p>
          )}
          <Failing queue={queue} />
          <Cause queue={queue} seesNodes={scope === undefined} />
          <SharedLimit queue={queue} />
          {!isOnlyALimit(queue) && <Figures queue={queue} />}
          {(queue.groups > 0 || query['group']) && (
            <Groups
              queue={queue}
              query={query}
              mayChange={can(caller, 'pauseGroup')}
              onChange={refresh}
            />
          )}
          <History queue={id} query={query} />
          <Times queue={queue} seesNodes={scope === undefined} />
          <div class="beside">
            {!isOnlyALimit(queue) && <TaskCounts queue={queue} />}
            <Settings queue={queue} />
          </div>
          {isEditing && (
            <LimitsDialog queue={queue} onChange={refresh} onClose={() => setEditing(false)} />
          )}
        </>
      )}
    </>
  );
}

function Figures({ queue }: { readonly queue: QueueView }) {
  const { name, backlog, oldestDueAgeMs, recent, estimate } = queue;
  const window = recent === undefined ? '' : `in ${formatWindow(recent)}`;
  const running = linkTo(['tasks'], { queue: name, state: 'running' });
  const due = linkTo(['tasks'], { queue: name, state: 'backlog' });
  const failures = linkTo(['failures'], { queue: name });

  const rows: Figure[] = [
    ['Running', 'or assigned to a node', count(countRunning(queue)), running],
    ['Backlog', 'due, not started', count(backlog), due],
    [
      'Retrying',
      'after a failure',
      count(queue.retrying ?? 0),
      linkTo(['tasks'], { queue: name, state: 'retrying' }),
    ],
    ['Longest wait', 'in the backlog', hasWait(queue) ? duration(oldestDueAgeMs) : NONE],
    ['Mean wait', window, recent?.meanWaitMs == null ? NONE : duration(recent.meanWaitMs)],
    ['Finished per minute', window, formatPerMinute(recent)],
    ['Failed attempts', window, formatFailureRate(recent?.attemptFailureRate), failures],
    ['Failure rate', window, formatFailureRate(recent?.failureRate), failures],
  ];
  if (estimate !== undefined)
    rows.push([
      'Backlog ends in',
      `at ${count(estimate.perMinute)} a minute`,
      duration(estimate.remainingMs),
    ]);
  return <FigureList rows={rows} />;
}
