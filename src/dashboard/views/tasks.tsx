import { useMemo, useState } from 'preact/hooks';
import { inScope } from '../../model/scope.js';
import { ErrorMessage } from '../components/common.js';
import { linkTo } from '../router.js';
import { formatDateTime, pluralize } from '../text.js';
import type { ViewProps } from '../view-props.js';
import { FilterForm, StateTabs } from './tasks/filter-form.js';
import { type Filter, findFilterError, readFilter } from './tasks/filter.js';
import { type TaskList, useTaskList } from './tasks/search.js';
import { isEmpty, NO_SELECTION, SelectionBar } from './tasks/selection.js';
import { TaskTable } from './tasks/table.js';
import type { Caller } from '../rights.js';

export function Tasks({ query, role, scope }: ViewProps) {
  const address = linkTo(['tasks'], query);
  const filter = useMemo(() => readFilter(query), [address]);
  const error = findFilterError(filter);
  const { queue } = filter;
  return (
    <>
      <div class="task-heading">
        <h1>Tasks</h1>
        <StateTabs filter={filter} />
      </div>
      <FilterForm filter={filter} invalid={error?.name} />
      {error !== null ? (
        <p role="alert" class="task-notice">
          <span class="error">{error.message}</span>{' '}
          <a href={linkTo(['tasks'], { ...filter, [error.name]: '' })}>Remove this filter</a>
        </p>
      ) : queue !== undefined && !inScope(scope, queue) ? (
        <p class="task-notice">
          Your token is limited to {scope?.join(', ')}, so it cannot see the tasks of {queue}.
        </p>
      ) : (
        <Results key={address} filter={filter} cursor={query['cursor']} caller={{ role, scope }} />
      )}
    </>
  );
}

/** One page of the list. It stands still while the user points at it, is in it, or selects. */
function Results({
  filter,
  cursor,
  caller,
}: {
  readonly filter: Filter;
  readonly cursor: string | undefined;
  readonly caller: Caller;
}) {
  const [selection, select] = useState(NO_SELECTION);
  const [hasPointer, setPointer] = useState(false);
  const [focused, setFocused] = useState<Element | null>(null);
  // Ask the element whether it has the focus: one that is removed fires no blur event.
  const isHeld = hasPointer || focused?.matches(':focus-visible') === true || !isEmpty(selection);
  const list = useTaskList(filter, cursor, isHeld);
  const { tasks = [], cursor: next = null } = list.page ?? {};
  const shared = { tasks, selection, select, caller };
  return (
    <div class="task-results">
      <ErrorMessage error={list.error} />
      <div class="task-status quiet">
        <p>{describeList(list, isHeld, filter, cursor === undefined)}</p>
        {list.phase === 'searching' && next !== null && (
          <button type="button" class="plain" onClick={list.stop}>
            Stop searching
          </button>
        )}
      </div>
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
      {(cursor !== undefined || next !== null) && list.phase !== 'searching' && (
        <nav class="task-pages" aria-label="Pages" onClickCapture={() => scrollTo(0, 0)}>
          {cursor !== undefined && <a href={linkTo(['tasks'], filter)}>Newest tasks</a>}
          {next !== null && (
            <a href={linkTo(['tasks'], { ...filter, cursor: next })}>Older tasks</a>
          )}
        </nav>
      )}
    </div>
  );
}

function describeList(
  { page, phase, error }: TaskList,
  isHeld: boolean,
  filter: Filter,
  isFirstPage: boolean,
): string {
  if (page === null) return error === null ? 'Loading…' : '';
  const { tasks, cursor, lastScannedAt } = page;
  const found = pluralize(tasks.length, 'task');
  const reached = lastScannedAt === null ? '' : ` back to ${formatDateTime(lastScannedAt)}`;
  if (phase === 'searching' && cursor !== null) return `Searching${reached}: ${found} so far`;
  if (phase === 'stopped') return `Searched${reached}: ${found}`;
  const isWhole = isFirstPage && cursor === null;
  if (tasks.length === 0 && isWhole)
    return Object.keys(filter).length > 0 ? 'No tasks match.' : 'There are no tasks yet.';
  return `${found}${isWhole ? '' : ' on this page'}${isHeld ? ' · updates paused' : ''}`;
}
