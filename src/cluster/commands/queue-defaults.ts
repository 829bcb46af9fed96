import { type Json, TASK_OPTIONS, type TaskSpec } from '../../model/model.js';
import {
  DEFAULTABLE_OPTIONS,
  type DefaultableOption,
  QUEUE_SETTINGS,
  type QueueDefaults,
  schedulingQueueOf,
} from '../../model/queue.js';
import { compileComparison } from '../codec/fields.js';
import { sameJson } from '../codec/json.js';
import type { Queues } from '../state/entries.js';
import { getQueueSettings } from '../state/queues/queue-table.js';

const isBuiltIn = (spec: TaskSpec, name: DefaultableOption): boolean =>
  sameJson(spec[name] as Json, TASK_OPTIONS[name] as Json);

const NO_OPTIONS = Object.fromEntries(DEFAULTABLE_OPTIONS.map((name) => [name, undefined]));
const hasSameOptions = compileComparison(NO_OPTIONS);

/** The `explicitMask` of the spec that was made from this request. */
export function getExplicitMask(
  request: { readonly [Name in DefaultableOption]?: unknown },
  spec: TaskSpec,
): number {
  if (hasSameOptions(request, NO_OPTIONS)) return 0;
  return DEFAULTABLE_OPTIONS.reduce(
    (mask, name, bit) =>
      request[name] !== undefined && isBuiltIn(spec, name) ? mask | (1 << bit) : mask,
    0,
  );
}

/** Takes the options in `mask` that the caller left out from `defaults`. */
function inherit(spec: TaskSpec, defaults: QueueDefaults, mask: number): TaskSpec {
  const result = { ...spec };
  DEFAULTABLE_OPTIONS.forEach((name, bit) => {
    const isOpen = (mask & ~spec.explicitMask & (1 << bit)) !== 0;
    if (!isOpen || defaults[name] === undefined || !isBuiltIn(spec, name)) return;
    (result as Record<DefaultableOption, unknown>)[name] = defaults[name];
    result.inheritedMask |= 1 << bit;
  });
  return result;
}

/** The submitted spec with the current defaults of its queue. */
export function withQueueDefaults(queues: Queues, spec: TaskSpec): TaskSpec {
  const { defaults } = getQueueSettings(queues, schedulingQueueOf(spec));
  return defaults === QUEUE_SETTINGS.defaults ? spec : inherit(spec, defaults, ~0);
}

/** A repeated submit with the defaults that the first one got, which may have changed since. */
export const withDefaultsOf = (first: TaskSpec, spec: TaskSpec): TaskSpec =>
  inherit(spec, first, first.inheritedMask);
