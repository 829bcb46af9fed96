/** Reads the filters for tasks from the address, checks them, and converts them for the API. */

import { isId } from '../../../model/ids.ts';
import { PENDING_REASONS } from '../../../model/queue.ts';
import { UNDO_STATES } from '../../../model/steps/undo.ts';
import { FINISHED, TASK_STATES, type TaskState } from '../../../model/task.ts';
import { CONDITIONS, isCondition } from '../../../model/tasks/condition.ts';
import { isFingerprint } from '../../../model/tasks/error-groups.ts';
import { KIND_FILTERS } from '../../../model/tasks/kind.ts';
import { parseDurationMs } from '../../../model/text/durations.ts';
import type { QueryOf } from '../../../protocol/http.ts';
import type { Query } from '../../router.ts';
import { clusterNow } from '../../text.ts';

/** The filters in the address, with their titles. `toApiQuery` converts them for the API. */
export const FILTER_TITLES = {
  kind: 'Kind',
  serviceId: 'Service',
  state: 'State',
  pendingReason: 'Pending reason',
  text: 'Text',
  matchCase: 'Match case',
  queue: 'Queue',
  handler: 'Handler',
  nodeId: 'Node',
  schedule: 'Schedule',
  label: 'Label',
  since: 'Since',
  until: 'Until',
  group: 'Group',
  hasGroup: 'Has a group',
  key: 'Unique key',
  fingerprint: 'Error group',
  undo: 'Undoing',
} as const;
export type FilterName = keyof typeof FILTER_TITLES;
export type Filter = { readonly [Name in FilterName]?: string };

/** Returns the filter of an address. It may be invalid: see `findFilterError`. */
export function readFilter({ cursor: _, ...query }: Query): Filter {
  const filter = Object.fromEntries(Object.entries(query).filter(([, value]) => value !== ''));
  return 'pendingReason' in filter ? { state: 'pending', ...filter } : filter;
}

/** Whether a filter with the state `wanted` selects the tasks in `state`. */
export const includesState = (wanted: string | undefined, state: string): boolean =>
  wanted === 'unfinished' ? !FINISHED.has(state as TaskState) : (wanted ?? state) === state;

/** Captures a day, an optional time and an optional offset, as in `2026-12-24 18:00+01:00`. */
const DATE = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d:\d\d)?)?$/;

/** Parses a date, which is local unless it has an offset, or milliseconds since 1970. Else NaN. */
export function parseDate(text: string): number {
  if (/^\d{12,14}$/.test(text)) return Number(text);
  const [, day, time = '00:00', offset = ''] = DATE.exec(text) ?? [];
  if (day === undefined) return Number.NaN;

  // Date.parse would turn 31 February into a day in March.
  const isRealDay = new Date(day).toJSON()?.startsWith(day);
  return isRealDay ? Date.parse(`${day}T${time}${offset}`) : Number.NaN;
}

const TIME_OF_DAY = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/;

/**
 * Like `parseDate`, but `2h` means two hours ago, and `14:05` the latest time at which it was 14:05.
 * If that time lies before `notBefore`, the next day is meant.
 */
function parseTime(text: string, notBefore = 0): number {
  const [, hours, minutes, seconds = 0] = TIME_OF_DAY.exec(text) ?? [];
  if (hours !== undefined) {
    const date = new Date(clusterNow());
    date.setHours(Number(hours), Number(minutes), Number(seconds), 0);
    if (date.getTime() > clusterNow()) date.setDate(date.getDate() - 1);
    if (date.getTime() < notBefore) date.setDate(date.getDate() + 1);
    return date.getTime();
  }

  const agoMs = parseDurationMs(text);
  return Math.max(0, Number.isNaN(agoMs) ? parseDate(text) : Math.floor(clusterNow() - agoMs));
}

const parseUntil = (until: string, since: string | undefined): number =>
  parseTime(until, since === undefined ? 0 : parseTime(since));

type Rule = readonly [isValid: (value: string) => boolean, advice: string];
const oneOf = (values: readonly string[]): Rule => [
  (value) => values.includes(value),
  `Use one of ${values.join(', ')}.`,
];
const atMost = (max: number): Rule => [
  ({ length }) => length <= max,
  `Use at most ${max} characters.`,
];
const NAME: Rule = [isId, 'Give the whole name, which has only letters, digits and . _ : -'];
const TIME: Rule = [
  (value) => !Number.isNaN(parseTime(value)),
  'Give a time ago such as 15m, 2h or 7d, a time such as 14:05, or a date such as 2026-12-24 18:00.',
];
const RULES: { readonly [Name in FilterName]: Rule } = {
  kind: oneOf(KIND_FILTERS),
  serviceId: NAME,
  state: oneOf([...TASK_STATES, 'unfinished', ...CONDITIONS]),
  pendingReason: oneOf(PENDING_REASONS),
  text: atMost(256),
  matchCase: oneOf(['yes']),
  queue: NAME,
  handler: NAME,
  nodeId: NAME,
  schedule: NAME,
  label: [(value) => value.indexOf('=') > 0, 'Write it as name=value, such as customer=acme.'],
  since: TIME,
  until: TIME,
  group: atMost(128),
  hasGroup: oneOf(['yes', 'no']),
  key: atMost(256),
  undo: oneOf(UNDO_STATES),
  fingerprint: [
    isFingerprint,
    'A fingerprint has 12 characters. Copy it from the link of a group on the Failures page.',
  ],
};

export interface FilterError {
  /** The name of the filter that causes the error. */
  readonly name: string;
  readonly message: string;
}

/** An unknown filter is an error too: if it were ignored, a bulk action would change too much. */
export function findFilterError(filter: Filter): FilterError | null {
  for (const [name, value] of Object.entries(filter)) {
    if (!Object.hasOwn(RULES, name))
      return {
        name,
        message: `There is no filter “${name}”. Use one of ${Object.keys(RULES).join(', ')}.`,
      };

    const [isValid, advice] = RULES[name as FilterName];
    if (!isValid(value))
      return {
        name,
        message: `${FILTER_TITLES[name as FilterName]} “${value.slice(0, 80)}” is not valid. ${advice}`,
      };
  }

  const { state, pendingReason, since, until } = filter;
  const selectsPendingTasks = state === 'pending' || state === 'unfinished' || isCondition(state);
  if (pendingReason !== undefined && !selectsPendingTasks)
    return { name: 'pendingReason', message: 'Only pending tasks have a pending reason.' };

  const hasBothTimes = since !== undefined && until !== undefined;
  if (hasBothTimes && parseTime(since) > parseUntil(until, since))
    return { name: 'until', message: 'Since is later than Until, so no task can match.' };
  return null;
}

/** The API accepts only one label, so `schedule` is left out if the filter also has a `label`. */
export const toApiQuery = ({
  schedule,
  since,
  until,
  hasGroup,
  matchCase,
  ...rest
}: Filter): QueryOf<'listTasks'> =>
  ({
    ...(schedule !== undefined && { label: `schedule=${schedule}` }),
    ...(since !== undefined && { since: parseTime(since) }),
    ...(until !== undefined && { until: parseUntil(until, since) }),
    ...(hasGroup !== undefined && { hasGroup: hasGroup === 'yes' }),
    ...(rest.text !== undefined && matchCase === undefined && { ignoreCase: true }),
    ...rest,
  }) as QueryOf<'listTasks'>;
