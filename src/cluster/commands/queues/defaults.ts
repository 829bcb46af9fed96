/*
 * A task inherits the defaults of its queue for the options that its caller has left out. Two bit
 * masks, with one bit for each of DEFAULTABLE_OPTIONS, record what the values alone cannot show:
 *
 * - `explicitMask`: the caller has set the option to its built-in default, such as `priority: 0`.
 * - `inheritedMask`: the value has come from the queue.
 */

import {
  DEFAULTABLE_OPTIONS,
  type DefaultableOption,
  QUEUE_SETTINGS,
  type QueueDefaults,
  schedulingQueueOf,
} from '../../../model/queue.ts';
import { type FullSpec, type Json, TASK_OPTIONS } from '../../../model/task.ts';
import { type OptionChanges, withOptions } from '../../../model/tasks/spec.ts';
import { sameJson } from '../../codec/json.ts';
import type { Queues } from '../../state/entries.ts';
import { getQueueSettings } from '../../state/queues/table.ts';

const ALL_OPTIONS_MASK = ~0;

const isBuiltIn = (options: OptionChanges, name: DefaultableOption): boolean =>
  sameJson(options[name] as Json, TASK_OPTIONS[name] as Json);

/** The `explicitMask` of a task whose request has these options and no others. */
export function getExplicitMask(given: OptionChanges): number {
  let mask = 0;
  for (const name in given) {
    const bit = DEFAULTABLE_OPTIONS.indexOf(name as DefaultableOption);
    if (bit >= 0 && isBuiltIn(given, name as DefaultableOption)) mask |= 1 << bit;
  }
  return mask;
}

/**
 * Fills in the options that the caller left out with `defaults`. Only options in `mask` are filled.
 */
function inherit(spec: FullSpec, defaults: QueueDefaults, mask: number): FullSpec {
  const { options } = spec;
  const inherited = { inheritedMask: options.inheritedMask };
  DEFAULTABLE_OPTIONS.forEach((name, bit) => {
    const isOpen = (mask & ~options.explicitMask & (1 << bit)) !== 0;
    if (!isOpen || defaults[name] === undefined || !isBuiltIn(options, name)) return;
    (inherited as Record<string, unknown>)[name] = defaults[name];
    inherited.inheritedMask |= 1 << bit;
  });
  return withOptions(spec, inherited);
}

/** The submitted spec with the current defaults of its queue. */
export function withQueueDefaults(queues: Queues, spec: FullSpec): FullSpec {
  const { defaults } = getQueueSettings(queues, schedulingQueueOf(spec));
  return defaults === QUEUE_SETTINGS.defaults ? spec : inherit(spec, defaults, ALL_OPTIONS_MASK);
}

/**
 * Gives a repeated submit the defaults that the first submit got, because the queue's defaults may
 * have changed since.
 */
export const withDefaultsOf = (first: FullSpec, spec: FullSpec): FullSpec =>
  inherit(spec, first.options, first.options.inheritedMask);
