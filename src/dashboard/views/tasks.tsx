import { useMemo, useState } from 'preact/hooks';
import { inScope, toScope } from '../../model/access/scope.ts';
import { pluralize } from '../../model/text/counts.ts';
import { ErrorMessage } from '../components/common.tsx';
import { Pager } from '../components/pager.tsx';
import { type Caller, can } from '../rights.ts';
import { linkTo } from '../router.ts';
import { count, formatDateTime } from '../text.ts';
import type { ViewProps } from '../view-props.ts';
import { CountButton } from './tasks/counts.tsx';
import { type Filter, findFilterError, readFilter } from './tasks/filter.ts';
import { FilterForm, StateTabs } from './tasks/filter-form.tsx';
import { type TaskList, useTaskList } from './tasks/search.ts';
import { isEmpty, NO_SELECTION, SelectionBar } from './tasks/selection.tsx';
import { SubmitButton } from './tasks/submit-dialog.tsx';
import { TaskTable } from './tasks/table.tsx';
import { hasCounters, useTaskCounts } from './tasks/total.ts';

export function Tasks({ query, role, scope, overview }: ViewProps) {
  const address = linkTo(['tasks'], query);
  const filter = useMemo(() => readFilter(query), [address]);
  const error = findFilterError(filter);

  const { queue } = filter;
  const caller = { role, scope };
  const isOutOfScope = queue !== undefined && !inScope(toScope(scope), queue);
  const countTasks = useTaskCounts(error !== null || isOutOfScope ? null : filter, overview);
  const total = countTasks(filter.state, filter.pendingReason);

  const renderResults = () => {
    if (error !== null)
      return (
        <p role="alert" class="task-notice">
          <span class="error">{error.message}</span>{' '}
          <a href={linkTo(['tasks'], { ...filter, [error.name]: '' })}>Remove this filter</a>
        </p>
      );
    if (isOutOfScope)
      return (
        <p class="task-notice">
          Your token is limited to {scope?.join(', ')}, so it cannot see the tasks of {queue}.
        </p>
      );
    return <Results key={address} {...{ filter, caller, total }} cursor={query['cursor']} />;
  };

  return (
    <>
      <div class="title">
        <h1>Tasks</h1>
        <StateTabs filter={filter} countTasks={countTasks} />
        {can(caller, 'submitTask') && (
          <div class="buttons">
            <SubmitButton
              caller={caller}
              preset={{ queue: queue ?? '', name: filter.handler ?? '' }}
            />
          </div>
        )}
      </div>
      <FilterForm filter={filter} invalid={error?.name} />
      {renderResults()}
    </>
  );
}

/**
 * One page of the list. Updates are paused while the pointer or the keyboard focus is in the list,
 * and while rows are selected.
 */
function Results({
  filter,
  cursor,
  caller,
  total,
}: {
  readonly total: number | null;
  readonly filter: Filter;
  readonly cursor: string | undefined;
  readonly caller: Caller;
}) {
  const [selection, select] = useState(NO_SELECTION);
  const [hasPointer, setPointer] = useState(false);
  const [focused, setFocused] = useState<Element | null>(null);

  // Ask the element whether it still has the focus, because a removed element fires no blur event.
  const hasKeyboardFocus = focused?.matches(':focus-visible') === true;
  const isPaused = hasPointer || hasKeyboardFocus || !isEmpty(selection);
  const list = useTaskList(filter, cursor, isPaused);
  const { tasks = [], cursor: next = null } = list.page ?? {};
  const shared = { tasks, selection, select, caller };

  return (
    <div class="task-results">
      <ErrorMessage error={list.error} />
      <div class="task-status quiet">
        <p>
          {describeList(list, filter, total, cursor === undefined)}
          {isPaused && list.phase === 'live' && ' · updates paused'}
        </p>
        {list.phase === 'searching' && next !== null && (
          <button type="button" class="plain" onClick={list.stop}>
            Stop searching
          </button>
        )}
      </div>
      {!hasCounters(filter) && tasks.length > 0 && <CountButton filter={filter} />}
      {!isEmpty(selection) && (
        <SelectionBar
          {...shared}
          filter={filter}
          onChanged={() => {
            select(NO_SELECTION);
            list.reload();
          }}
        />
      )}
      {tasks.length > 0 && (
        <div
          onPointerMove={() => setPointer(true)}
          onPointerLeave={() => setPointer(false)}
          onFocusIn={({ target }) => setFocused(target as Element)}
          onFocusOut={() => setFocused(null)}
        >
          <TaskTable {...shared} onChanged={list.replace} />
        </div>
      )}
      {list.phase !== 'searching' && (
        <Pager page="tasks" query={{ ...filter, ...(cursor && { cursor }) }} next={next} />
      )}
    </div>
  );
}

function describeList(
  { page, phase, error }: TaskList,
  filter: Filter,
  total: number | null,
  isFirstPage: boolean,
): string {
  if (page === null) return error === null ? 'Loading…' : '';

  const { tasks, cursor, lastScannedAt } = page;
  const found = pluralize(tasks.length, 'task');
  const reached = lastScannedAt === null ? '' : ` back to ${formatDateTime(lastScannedAt)}`;
  if (phase === 'searching' && cursor !== null) return `Searching${reached}: ${found} so far`;
  if (phase === 'stopped') return `Searched${reached}: ${found}`;

  const isWhole = isFirstPage && cursor === null;
  if (tasks.length === 0 && isWhole && filter.text !== undefined)
    return "No tasks match. The search leaves out the lines and matrix values of arrays, which an array's page lists.";
  if (tasks.length === 0 && isWhole)
    return Object.keys(filter).length > 0 ? 'No tasks match.' : 'There are no tasks yet.';
  if (isWhole) return found;
  // The counter and the page are read at different moments.
  if (total !== null)
    return `${count(tasks.length)} of ${pluralize(Math.max(total, tasks.length), 'task')}`;
  return isFirstPage ? `At least ${found}` : `${found} on this page`;
}
