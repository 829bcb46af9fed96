import { Fragment } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { inScope, toScope } from '../../model/access/scope.ts';
import type { ErrorGroup } from '../../model/tasks/error-groups.ts';
import { pluralize } from '../../model/text/counts.ts';
import { Ago, ErrorMessage } from '../components/common.tsx';
import { Form } from '../components/form.tsx';
import type { Caller } from '../rights.ts';
import { linkTo, navigate, type Query } from '../router.ts';
import type { ViewProps } from '../view-props.ts';
import { Group } from './failures/group.tsx';
import { useErrorGroups } from './failures/search.ts';
import { describeRunDenial, RETRY_GROUP } from './tasks/actions.ts';
import { BulkDialog } from './tasks/bulk-dialog.tsx';
import { FILTER_TITLES, type Filter, findFilterError } from './tasks/filter.ts';

const DEFAULT_SINCE = '1d';
const ANY_TIME = 'any';
const SPANS = new Map([
  ['1h', 'last hour'],
  ['6h', 'last 6 hours'],
  [DEFAULT_SINCE, 'last day'],
  ['7d', 'last 7 days'],
  [ANY_TIME, 'any time'],
]);
const FIELDS = ['queue', 'handler', 'nodeId'] as const;
/** Filters that get an input field only if the URL contains them. */
const RARE_FIELDS = ['until', 'fingerprint'] as const;
const GROUPS_PER_PAGE = 50;

function readFilter(query: Query): Filter {
  const since = query['since'] || DEFAULT_SINCE;
  const used = [...FIELDS, ...RARE_FIELDS].filter((name) => query[name]);
  return {
    ...Object.fromEntries(used.map((name) => [name, query[name]])),
    ...(since !== ANY_TIME && { since }),
  };
}

/** The page that groups failed and retrying tasks by their errors. */
export function Failures({ query, role, scope }: ViewProps) {
  // The address stands for the contents of `query`, so the search restarts only if they change.
  const address = linkTo(['failures'], query);
  const filter = useMemo(() => readFilter(query), [address]);
  const error = findFilterError(filter);
  const { queue } = filter;
  // A retry makes the figures wrong, so they are dropped instead of shown during the next search.
  const [retries, setRetries] = useState(0);

  const renderResults = () => {
    if (error !== null) return <ErrorMessage error={error} />;
    if (queue !== undefined && !inScope(toScope(scope), queue))
      return (
        <p>
          Your token is limited to {scope?.join(', ')}, so it cannot see the failures of {queue}.
        </p>
      );
    return (
      <Fragment key={`${address} ${retries}`}>
        <RetryingGroups filter={filter} />
        <Groups
          filter={filter}
          caller={{ role, scope }}
          onRetried={() => setRetries(retries + 1)}
        />
      </Fragment>
    );
  };

  return (
    <>
      <h1>Failures</h1>
      <FilterForm filter={filter} />
      {renderResults()}
    </>
  );
}

function applyFilterForm(form: HTMLFormElement): void {
  const values = [...new FormData(form)].map(([name, value]) => [name, String(value).trim()]);
  navigate(linkTo(['failures'], Object.fromEntries(values)));
}

function FilterForm({ filter }: { readonly filter: Filter }) {
  const { since = ANY_TIME } = filter;
  // The address can have any time, which then becomes a further choice.
  const spans = new Map(SPANS);
  if (!spans.has(since)) spans.set(since, `since ${since}`);

  return (
    <Form class="filter" aria-label="Filters" act={applyFilterForm}>
      <label>
        Time
        <select
          name="since"
          value={since}
          onChange={({ currentTarget: { form } }) => form && applyFilterForm(form)}
        >
          {[...spans].map(([value, title]) => (
            <option key={value} value={value}>
              {title}
            </option>
          ))}
        </select>
      </label>
      {[...FIELDS, ...RARE_FIELDS.filter((name) => name in filter)].map((name) => (
        <label key={`${name}=${filter[name]}`}>
          {FILTER_TITLES[name]}
          <input
            name={name}
            defaultValue={filter[name] ?? ''}
            autocapitalize="off"
            spellcheck={false}
          />
        </label>
      ))}
      <div>
        <button type="submit">Show</button>
        {Object.keys(filter).some((name) => name !== 'since') && (
          <a href={linkTo(['failures'], { since })}>Clear filters</a>
        )}
      </div>
    </Form>
  );
}

/** Instances cannot be retried, because their service replaces them automatically. */
function canRetry(caller: Caller, { kind, what, queues }: ErrorGroup): boolean {
  if (kind === null || kind === 'instance') return false;
  const run = kind === 'handler' ? { type: kind, name: what } : { type: kind };
  return queues.some(({ name }) => describeRunDenial(caller, name, run) === null);
}

/** Only a few groups are shown at first, so that the failed tasks below are easy to reach. */
const RETRYING_GROUPS_PER_PAGE = 5;

/** The latest errors of the tasks that wait for a retry. Nothing if there are none. */
function RetryingGroups({ filter: given }: { readonly filter: Filter }) {
  const filter = useMemo(() => ({ ...given, state: 'retrying' }), [given]);
  const { found, error } = useErrorGroups(filter);
  const [shown, setShown] = useState(RETRYING_GROUPS_PER_PAGE);
  if (found === null || found.count === 0) return <ErrorMessage error={error} />;

  const { groups, count, isComplete, axis } = found;
  return (
    <div class="retrying-groups">
      <p class="quiet">
        {isComplete ? '' : 'At least '}
        {pluralize(count, 'task is', 'tasks are')} waiting for a retry. These are their latest
        errors, in {pluralize(groups.length, 'group')}. Counted <Ago at={found.at} />.
      </p>
      {groups.slice(0, shown).map((group) => (
        <Group key={group.fingerprint} group={group} filter={filter} axis={axis} retry={null} />
      ))}
      {groups.length > shown && (
        <button type="button" onClick={() => setShown(shown + GROUPS_PER_PAGE)}>
          Show more errors of retrying tasks
        </button>
      )}
    </div>
  );
}

function Groups({
  filter,
  caller,
  onRetried,
}: {
  readonly filter: Filter;
  readonly caller: Caller;
  readonly onRetried: () => void;
}) {
  const { found, error, isSearching, refresh, searchFurther } = useErrorGroups(filter);
  const [shown, setShown] = useState(GROUPS_PER_PAGE);
  const [groupToRetry, setGroupToRetry] = useState<ErrorGroup | null>(null);

  if (found === null)
    return error === null ? <p role="status">Loading…</p> : <ErrorMessage error={error} />;

  const { groups, count, isComplete, axis } = found;
  return (
    <div class="error-groups">
      <ErrorMessage error={error} />
      <p class="quiet">
        {count === 0
          ? 'No failed task matches. A task counts as failed only when it has no attempt left.'
          : `${pluralize(count, 'failed task')} in ${pluralize(groups.length, 'group')}, the largest first.`}
        {!isComplete && (
          <>
            {' '}
            Older tasks were not searched.{' '}
            <button type="button" disabled={isSearching} onClick={searchFurther}>
              Search further
            </button>
          </>
        )}
      </p>
      <p class="quiet">
        Counted <Ago at={found.at} />.{' '}
        <button type="button" aria-disabled={isSearching} onClick={refresh}>
          Refresh
        </button>
      </p>
      {groups.slice(0, shown).map((group) => (
        <Group
          key={group.fingerprint || group.ids[0]}
          group={group}
          filter={filter}
          axis={axis}
          retry={canRetry(caller, group) ? () => setGroupToRetry(group) : null}
        />
      ))}
      {groups.length > shown && (
        <button type="button" onClick={() => setShown(shown + GROUPS_PER_PAGE)}>
          Show more groups
        </button>
      )}
      {groupToRetry !== null && (
        <BulkDialog
          action={RETRY_GROUP}
          rows={null}
          filter={{ state: 'failed', ...filter, fingerprint: groupToRetry.fingerprint }}
          samples={groupToRetry.samples.map((text) => `${groupToRetry.what}: ${text}`)}
          caller={caller}
          onClose={(hasRun) => {
            setGroupToRetry(null);
            if (hasRun) onRetried();
          }}
        />
      )}
    </div>
  );
}
