import { ANY_TASK, type TaskFilter } from '../../../cluster/queries/pages.js';
import { type ClockSegment, toClusterTime } from '../../../model/dates.js';
import type { WallTime } from '../../../model/time.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { QueryOf } from '../../../protocol/http.js';
import { timeMs } from './task-options.js';

/** Converts the query of a list into a filter. Throws QuorateError invalidRequest. */
export function taskFilter(
  { state, nodeId, handler, key, label, since, until, text }: QueryOf<'listTasks'>,
  stretches: readonly ClockSegment[],
): TaskFilter {
  return {
    state: state ?? null,
    nodeId: nodeId ?? null,
    handler: handler ?? null,
    key: key ?? null,
    label: label === undefined ? null : labelOf(label),
    sinceMs: since === undefined ? ANY_TASK.sinceMs : toClusterTime(stretches, dateOf(since, 'since')),
    untilMs: until === undefined ? ANY_TASK.untilMs : toClusterTime(stretches, dateOf(until, 'until')),
    text: text ?? null,
  };
}

function labelOf(text: string): TaskFilter['label'] {
  const at = text.indexOf('=');
  if (at < 1)
    throw new QuorateError(
      'invalidRequest',
      `query.label is ${JSON.stringify(text)}: write it as NAME=VALUE`,
    );
  return { name: text.slice(0, at), value: text.slice(at + 1) };
}

/** Numbers in a query arrive as text. */
function dateOf(given: number | string, name: string): WallTime {
  const time = timeMs(typeof given === 'string' && /^\d+$/.test(given) ? Number(given) : given);
  if (Number.isNaN(time))
    throw new QuorateError(
      'invalidRequest',
      `query.${name} is ${JSON.stringify(given)}: give milliseconds since 1970, or a time like 2026-12-24T18:00:00Z`,
    );
  return time;
}
