/**
 * The filters of the Tasks page. A condition, such as `backlog` or `blocked`, is a broad answer to
 * why a task waits, and covers one or more detailed pending reasons.
 */
import { useLayoutEffect, useState } from 'preact/hooks';
import { UNDO_LABELS } from '../../../model/steps/undo.ts';
import { TASK_STATES } from '../../../model/task.ts';
import { CONDITIONS, listReasons, PENDING_CONDITIONS } from '../../../model/tasks/condition.ts';
import { getSelectedKind, type KindFilter } from '../../../model/tasks/kind.ts';
import { type Tab, Tabs } from '../../components/common.tsx';
import { Choice, Field, Form } from '../../components/form.tsx';
import { formatReason, toListFilter } from '../../conditions.ts';
import { linkTo, navigate } from '../../router.ts';
import { capitalize, count } from '../../text.ts';
import { FILTER_TITLES, type Filter, type FilterName, parseDate } from './filter.ts';
import type { CountTasks } from './total.ts';

/** The title of each value of `pendingReason`, in the order of their conditions. */
const PENDING_TITLES: Record<string, string> = {};
for (const condition of PENDING_CONDITIONS) {
  for (const reason of listReasons(condition)) PENDING_TITLES[reason] = formatReason(reason);
}

const TABS: readonly (readonly [title: string, filter: Filter])[] = [
  ['All', {}],
  ...CONDITIONS.map((condition) => [capitalize(condition), toListFilter(condition)] as const),
  ['Running', { state: 'running' }],
  ['Succeeded', { state: 'succeeded' }],
  ['Failed', { state: 'failed' }],
];

/** Links to the most used states, which keep the other filters. */
export function StateTabs({
  filter,
  countTasks,
}: {
  readonly filter: Filter;
  readonly countTasks: CountTasks;
}) {
  const tabs = TABS.map(([title, { state, pendingReason }]): Tab => {
    const total = countTasks(state, pendingReason);
    const text = [`${title} `, total !== null && <b key="total">{count(total)}</b>];
    const isCurrent = state === filter.state && pendingReason === filter.pendingReason;
    return [text, linkTo(['tasks'], { ...filter, state, pendingReason }), isCurrent];
  });
  return <Tabs class="tabs" aria-label="Common lists" tabs={tabs} />;
}

const PLACEHOLDERS: Filter = {
  label: 'name=value',
  since: '2h or 2026-12-24 18:00',
  until: 'now',
};
const FIELDS: readonly FilterName[] = [
  'queue',
  'group',
  'handler',
  'nodeId',
  'schedule',
  'label',
  'since',
  'until',
];
/** Filters that get an input field only if the URL contains them. */
const RARE_FIELDS: readonly FilterName[] = ['serviceId', 'key', 'fingerprint'];

/**
 * Reformats the dates of a filter. The URL has dates in UTC, so that a shared link means the same
 * to everybody, but the form shows local dates.
 */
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

function applyFilter(draft: Filter): void {
  const trimmed = Object.entries(draft).map(([name, value]) => [name, value.trim()]);
  navigate(linkTo(['tasks'], convertDates(Object.fromEntries(trimmed), toUtc)));
}

const KIND_TITLES: { readonly [Name in KindFilter]: string } = {
  job: 'jobs',
  workflow: 'workflows and arrays',
  instance: 'instances of services',
  rollout: 'tasks of rollouts',
  backup: 'backups of volumes',
  all: 'all',
};
const STATE_TITLES = {
  '': 'all',
  unfinished: 'unfinished',
  retrying: 'retrying',
  delayed: 'delayed',
  backlog: 'backlog',
  ...PENDING_TITLES,
  ...Object.fromEntries(TASK_STATES.map((state) => [state, state])),
  pending: 'pending, for any reason',
};

/** The form has one list of choices for the two filters `state` and `pendingReason`. */
const getStateChoice = ({ state = '', pendingReason }: Filter): string => pendingReason ?? state;

function withStateChoice(filter: Filter, choice: string): Filter {
  if (choice in PENDING_TITLES) return { ...filter, state: 'pending', pendingReason: choice };
  return { ...filter, state: choice, pendingReason: '' };
}

/** A chip for each filter that is in effect. Clicking the chip removes the filter. */
function ActiveFilters({ filter }: { readonly filter: Filter }) {
  // The chip for the state stands for the pending reason too.
  const choice = getStateChoice(filter);
  const stateTitle = STATE_TITLES[choice as keyof typeof STATE_TITLES] ?? choice;
  const texts = {
    ...convertDates(filter, toLocal),
    state: filter.state ? stateTitle : '',
    pendingReason: '',
  };
  const chips = Object.entries(texts).filter(
    ([name, text]) => text !== '' && Object.hasOwn(FILTER_TITLES, name),
  );

  const without = (name: string): Filter =>
    name === 'state' ? withStateChoice(filter, '') : { ...filter, [name]: '' };

  return (
    <>
      {chips.map(([name, text]) => (
        <a key={name} class="chip" title="Remove" href={linkTo(['tasks'], without(name))}>
          <span class="hidden">Remove the filter </span>
          <span class="quiet">{FILTER_TITLES[name as FilterName]}</span> {text}
        </a>
      ))}
      {chips.length > 0 && <a href={linkTo(['tasks'])}>Clear filters</a>}
    </>
  );
}

/** The search, a link that removes each filter in effect, and a folded form with the other filters. */
export function FilterForm({
  filter,
  invalid,
}: {
  readonly filter: Filter;
  /** The name of the filter that has an error. */
  readonly invalid: string | undefined;
}) {
  const local = convertDates(filter, toLocal);
  const [draft, setDraft] = useState(local);
  // The style sheet hides the second form while the button has aria-expanded="false".
  const [isOpen, setOpen] = useState(false);
  useLayoutEffect(() => setDraft(local), [filter]);

  return (
    <div class="task-filters">
      <div class="buttons">
        <Form class="task-search" aria-label="Search" act={() => applyFilter(draft)}>
          <input
            type="text"
            aria-label="Text to search for"
            aria-invalid={invalid === 'text'}
            placeholder="id, command, handler input, output or error"
            autocapitalize="off"
            spellcheck={false}
            value={draft.text ?? ''}
            onInput={({ currentTarget: { value } }) =>
              setDraft((before) => ({ ...before, text: value }))
            }
          />
          <button type="submit">Search</button>
        </Form>
        <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          Filters
        </button>
        <ActiveFilters filter={filter} />
      </div>
      <Form class="filter" aria-label="Filters" act={() => applyFilter(draft)}>
        <Choice
          label="State"
          value={getStateChoice(filter)}
          titles={STATE_TITLES}
          onChange={(value) => applyFilter(withStateChoice(draft, value))}
        />
        <Choice
          label="Kind"
          value={getSelectedKind(filter as Parameters<typeof getSelectedKind>[0])}
          titles={KIND_TITLES}
          // Jobs are the default, so the address does not name them.
          onChange={(kind) =>
            applyFilter({ ...draft, kind: kind === 'job' ? '' : kind, serviceId: '' })
          }
        />
        <Choice
          label={FILTER_TITLES.matchCase}
          value={filter.matchCase ?? ''}
          titles={{ '': 'no', yes: 'yes' }}
          onChange={(matchCase) => applyFilter({ ...draft, matchCase })}
        />
        <Choice
          label={FILTER_TITLES.undo}
          value={filter.undo ?? ''}
          titles={{ '': 'any', ...UNDO_LABELS }}
          onChange={(undo) => applyFilter({ ...draft, undo })}
        />
        {[...FIELDS, ...RARE_FIELDS.filter((name) => name in filter)].map((name) => (
          <Field
            key={name}
            label={FILTER_TITLES[name]}
            value={draft[name] ?? ''}
            placeholder={PLACEHOLDERS[name]}
            // The message is below the form, which may be folded.
            error={name === invalid ? '' : undefined}
            onChange={(value) => setDraft((before) => ({ ...before, [name]: value }))}
          />
        ))}
        <button type="submit">Show</button>
      </Form>
    </div>
  );
}
