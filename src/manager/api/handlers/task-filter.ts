import { ANY_TASK, type TaskQuery } from '../../../cluster/queries/pages.js';
import { type ClockSegment, toClusterTime } from '../../../model/dates.js';
import type { WallTime } from '../../../model/time.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { QueryOf } from '../../../protocol/http.js';
import { timeMs } from './task-options.js';
import type { Scope } from '../../../model/scope.js';
import { getSelectedKind } from '../../../model/kind.js';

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
    nodeId: nodeId ?? null,
    handler: handler ?? null,
    queue: queue ?? null,
    group: group ?? null,
    key: key ?? null,
    label: label === undefined ? null : parseLabel(label),
    sinceMs:
      since === undefined
        ? ANY_TASK.sinceMs
        : toClusterTime(clockSegments, parseDate(since, 'since')),
    untilMs:
      until === undefined
        ? ANY_TASK.untilMs
        : toClusterTime(clockSegments, parseDate(until, 'until')),
    text: text ?? null,
  };
}

function parseState({ state, pendingReason }: QueryOf<'listTasks'>): TaskQuery['state'] {
  if (pendingReason === undefined) return state ?? null;
  if (state !== undefined && state !== 'pending')
    throw new QuorateError(
      'invalidRequest',
      `query.state is ${state}, but only pending tasks have a pendingReason: leave out one of them`,
    );
  return 'pending';
}

function parseLabel(text: string): TaskQuery['label'] {
  const index = text.indexOf('=');
  if (index < 1)
    throw new QuorateError(
      'invalidRequest',
      `query.label is ${JSON.stringify(text)}: write it as NAME=VALUE`,
    );
  return { name: text.slice(0, index), value: text.slice(index + 1) };
}

/** Numbers in a query arrive as text. */
function parseDate(value: number | string, name: string): WallTime {
  const time = timeMs(typeof value === 'string' && /^\d+$/.test(value) ? Number(value) : value);
  if (Number.isNaN(time))
    throw new QuorateError(
      'invalidRequest',
      `query.${name} is ${JSON.stringify(value)}: give milliseconds since 1970, or a time like 2026-12-24T18:00:00Z`,
    );
  return time;
}
