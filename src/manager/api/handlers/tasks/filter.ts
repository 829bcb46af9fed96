import { ANY_TASK, type TaskQuery } from '../../../../cluster/queries/tasks/list.ts';
import type { Scope } from '../../../../model/access/scope.ts';
import { type ClockSegment, toClusterTime } from '../../../../model/dates.ts';
import { isCondition } from '../../../../model/tasks/condition.ts';
import { getSelectedKind } from '../../../../model/tasks/kind.ts';
import { fieldError } from '../../../../protocol/errors.ts';
import type { QueryOf } from '../../../../protocol/http.ts';
import { timeMs } from '../../../tasks/options.ts';

/** Converts the query of a list into a filter. Throws QuorateError invalidRequest. */
export function taskFilter(
  query: QueryOf<'listTasks'>,
  clockSegments: readonly ClockSegment[],
  scope: Scope,
): TaskQuery {
  const { nodeId, handler, queue, group, key, label, since, until, text } = query;
  return {
    scope,
    kind: getSelectedKind(query),
    serviceId: query.serviceId ?? null,
    state: parseState(query),
    isRetrying: query.state === 'retrying',
    nodeId: nodeId ?? null,
    handler: handler ?? null,
    queue: queue ?? null,
    group: group ?? null,
    hasGroup: query.hasGroup ?? null,
    key: key ?? null,
    label: label === undefined ? null : parseLabel(label),
    undo: query.undo ?? null,
    atMostOnce: query.atMostOnce ?? null,
    sinceMs: since === undefined ? ANY_TASK.sinceMs : parseTime(clockSegments, since, 'since'),
    untilMs: until === undefined ? ANY_TASK.untilMs : parseTime(clockSegments, until, 'until'),
    text: text ?? null,
    ignoreCase: query.ignoreCase === true,
  };
}

/**
 * The stored state that matching tasks must have, or null for any. The query's `state` may also be
 * `unfinished`, or a condition such as `backlog` or `retrying`, which the list checks separately.
 */
function parseState({ state, pendingReason }: QueryOf<'listTasks'>): TaskQuery['state'] {
  // A task can be running while one of its steps waits for a retry.
  if (isCondition(state))
    return state === 'retrying' && pendingReason === undefined ? null : 'pending';

  if (pendingReason === undefined) return state === 'unfinished' ? null : (state ?? null);
  const includesPending = state === undefined || state === 'pending' || state === 'unfinished';
  if (!includesPending)
    throw fieldError(
      ['state'],
      `only pending tasks have a pendingReason, and not ${state} ones: leave out one of them`,
      'query',
    );
  return 'pending';
}

function parseLabel(text: string): TaskQuery['label'] {
  const index = text.indexOf('=');
  if (index < 1)
    throw fieldError(
      ['label'],
      `${JSON.stringify(text)} is not valid: write it as NAME=VALUE`,
      'query',
    );
  return { name: text.slice(0, index), value: text.slice(index + 1) };
}

/** Converts a date into cluster time. Numbers in a query arrive as text. */
function parseTime(clockSegments: readonly ClockSegment[], value: number | string, name: string) {
  const time = timeMs(typeof value === 'string' && /^\d+$/.test(value) ? Number(value) : value);
  if (Number.isNaN(time))
    throw fieldError(
      [name],
      `${JSON.stringify(value)} is not valid: give milliseconds since 1970, or a time like 2026-12-24T18:00:00Z`,
      'query',
    );
  return toClusterTime(clockSegments, time);
}
