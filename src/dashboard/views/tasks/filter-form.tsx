import { useLayoutEffect, useState } from 'preact/hooks';
import { PENDING_FILTERS, type PendingFilter } from '../../../model/queue.js';
import { linkTo, navigate } from '../../router.js';
import { FILTER_TITLES, type Filter, type FilterName, parseDate, STATES } from './filter.js';
import { getSelectedKind, KIND_FILTERS, type KindFilter } from '../../../model/kind.js';

const PENDING_TITLES: { readonly [Name in PendingFilter]: string } = {
  backlog: 'backlog',
  scheduled: 'due later',
  backoff: 'retrying',
  suspended: 'suspended',
  paused: 'paused',
  limit: 'held by a limit',
  dependency: 'waiting for a task',
  capacity: 'waiting for capacity',
  noSuchNode: 'no node can run it',
};

const TABS: readonly (readonly [title: string, state?: string, pendingReason?: PendingFilter])[] = [
  ['All'],
  ['Backlog', 'pending', 'backlog'],
  ['Due later', 'pending', 'scheduled'],
  ['Retrying', 'pending', 'backoff'],
  ['Running', 'running'],
  ['Failed', 'failed'],
];

/** Links to the most used states, which keep the other filters. */
export const StateTabs = ({ filter }: { readonly filter: Filter }) => (
  <nav class="task-tabs" aria-label="Common lists">
    {TABS.map(([title, state, pendingReason]) => (
      <a
        key={title}
        href={linkTo(['tasks'], { ...filter, state, pendingReason })}
        aria-current={
          state === filter.state && pendingReason === filter.pendingReason ? 'true' : undefined
        }
      >
        {title}
      </a>
    ))}
  </nav>
);

const PLACEHOLDERS: Filter = {
  text: 'id, input, output, error',
  label: 'name=value',
  since: '2h or 2026-12-24 18:00',
  until: 'now',
};
const FIELDS: readonly FilterName[] = [
  'text',
  'queue',
  'handler',
  'nodeId',
  'schedule',
  'label',
  'since',
  'until',
];
/** Filters that get an input field only if the URL contains them. */
const RARE_FIELDS: readonly FilterName[] = ['serviceId', 'group', 'key', 'fingerprint'];

/** The address has dates in UTC, so that it means the same to everybody. The form has local ones. */
function convertDates(filter: Filter, format: (date: Date) => string): Filter {
  const convert = (text = ''): string => {
    const at = parseDate(text);
    return Number.isNaN(at) ? text : format(new Date(at));
  };
  return { ...filter, since: convert(filter.since), until: convert(filter.until) };
}
const toUtc = (date: Date): string => date.toISOString().replace('.000', '');
/** Formats local time. The Swedish locale is used because it has the field order of ISO 8601. */
const toLocal = (date: Date): string => date.toLocaleString('sv');

function show(draft: Filter): void {
  const trimmed = Object.entries(draft).map(([name, value]) => [name, value.trim()]);
  navigate(linkTo(['tasks'], convertDates(Object.fromEntries(trimmed), toUtc)));
}

export function FilterForm({
  filter,
  invalid,
}: {
  readonly filter: Filter;
  /** The name of the filter that has an error. */
  readonly invalid: string | undefined;
}) {
  const [draft, setDraft] = useState(filter);
  const [isOpen, setOpen] = useState(false);
  useLayoutEffect(() => setDraft(convertDates(filter, toLocal)), [filter]);
  const used = Object.keys(filter).filter((name) => name !== 'pendingReason').length;
  return (
    <div class="task-filters">
      <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        Filters{used > 0 && ` (${used})`}
      </button>
      <form
        aria-label="Filters"
        onSubmit={(event) => {
          event.preventDefault();
          show(draft);
        }}
      >
        <StateSelect filter={filter} choose={(state) => show({ ...draft, ...state })} />
        <KindSelect filter={filter} choose={(kind) => show({ ...draft, kind, serviceId: '' })} />
        {[...FIELDS, ...RARE_FIELDS.filter((name) => name in filter)].map((name) => (
          <label key={name}>
            {FILTER_TITLES[name]}
            <input
              name={name}
              value={draft[name] ?? ''}
              placeholder={PLACEHOLDERS[name]}
              autocapitalize="off"
              spellcheck={false}
              aria-invalid={name === invalid}
              onInput={({ currentTarget: { value } }) =>
                setDraft((before) => ({ ...before, [name]: value }))
              }
            />
          </label>
        ))}
        <div>
          <button type="submit">Show</button>
          {used > 0 && <a href={linkTo(['tasks'])}>Clear filters</a>}
        </div>
      </form>
    </div>
  );
}

const KIND_TITLES: { readonly [Name in KindFilter]: string } = {
  job: 'jobs',
  workflow: 'workflows and arrays',
  instance: 'instances of services',
  all: 'all',
};

/** Jobs are the default, so the address does not name them. */
const KindSelect = ({
  filter,
  choose,
}: {
  readonly filter: Filter;
  readonly choose: (kind: string) => void;
}) => (
  <label>
    Kind
    <select
      name="kind"
      value={getSelectedKind(filter as Parameters<typeof getSelectedKind>[0])}
      onChange={({ currentTarget: { value } }) => choose(value === 'job' ? '' : value)}
    >
      {KIND_FILTERS.map((kind) => (
        <option key={kind} value={kind}>
          {KIND_TITLES[kind]}
        </option>
      ))}
    </select>
  </label>
);

const StateSelect = ({
  filter,
  choose,
}: {
  readonly filter: Filter;
  readonly choose: (state: Filter) => void;
}) => (
  <label>
    State
    <select
      name="state"
      value={filter.pendingReason ?? filter.state ?? ''}
      onChange={({ currentTarget: { value } }) =>
        choose(
          value in PENDING_TITLES
            ? { state: 'pending', pendingReason: value }
            : { state: value, pendingReason: '' },
        )
      }
    >
      <option value="">all</option>
      {STATES.map((state) => (
        <option key={state} value={state}>
          {state}
        </option>
      ))}
      <optgroup label="Pending, by reason">
        {PENDING_FILTERS.map((reason) => (
          <option key={reason} value={reason}>
            {PENDING_TITLES[reason]}
          </option>
        ))}
      </optgroup>
    </select>
  </label>
);
