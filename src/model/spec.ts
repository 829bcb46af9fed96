import type { TaskId } from './ids.js';
import {
  type FullSpec,
  type FullTask,
  NEW_STATUS,
  NO_INPUT,
  OWN_OPTIONS,
  SHARED_OPTIONS,
  type StoredOptions,
  type StoredRun,
  type Submission,
  type Task,
  type TaskSpec,
  type TaskStatus,
} from './model.js';
import type { StoredValue } from './payload.js';

/*
 * Makes specs and tasks. Requests, views and records list the options of a task side by side. A spec
 * divides them between `options` and `own`, and has the tables of defaults where nothing is set.
 */

export type OptionChanges = {
  readonly [Name in keyof StoredOptions]?: StoredOptions[Name] | undefined;
};
type Fields = Record<string, unknown>;

const PARTS: ReadonlyMap<string, 'options' | 'own'> = new Map([
  ...Object.keys(SHARED_OPTIONS).map((name) => [name, 'options'] as const),
  ...Object.keys(OWN_OPTIONS).map((name) => [name, 'own'] as const),
]);

/** A spec with the default options. */
export const createSpec = (
  id: TaskId,
  run: StoredRun,
  input: StoredValue = NO_INPUT,
): FullSpec => ({
  id,
  run,
  input,
  options: SHARED_OPTIONS,
  own: OWN_OPTIONS,
});

/** A new spec with these options. Fields of `changes` that are undefined or no option are ignored. */
export function withOptions(spec: FullSpec, changes: OptionChanges): FullSpec;
export function withOptions(spec: TaskSpec, changes: OptionChanges): TaskSpec;
export function withOptions(spec: TaskSpec, changes: OptionChanges): TaskSpec {
  let { options, own } = spec;
  for (const name in changes) {
    const value = (changes as Fields)[name];
    const part = PARTS.get(name);
    if (value === undefined || part === undefined || value === (spec[part] as Fields)[name])
      continue;
    if (part === 'own') {
      if (own === spec.own) own = { ...own };
      (own as Fields)[name] = value;
    } else {
      if (options === spec.options) options = { ...options };
      (options as Fields)[name] = value;
    }
  }
  return { id: spec.id, run: spec.run, input: spec.input, options, own };
}

/** The spec of a task alone. Unlike the task, it does not change, and it can be written as JSON. */
export const specOf = (task: TaskSpec): TaskSpec => withOptions(task, {});

/** All options of a spec, side by side. */
export const optionsOf = ({ options, own }: FullSpec): StoredOptions => ({ ...options, ...own });

/** A task has its texts if the spec from which it is made has them. */
export type TaskFrom<Spec extends TaskSpec> = Spec extends FullSpec ? FullTask : Task;

/** A task that is not part of a state, such as one that was read from a record. */
export const createTask = <Spec extends TaskSpec>(
  { id, run, input, options, own }: Spec,
  submitted: Submission,
  queuedSeq: number,
  status: TaskStatus = NEW_STATUS,
) => ({ id, run, input, options, own, status, submitted, queuedSeq }) as TaskFrom<Spec>;

/** A copy of the task with another status. */
export const withStatus = <Given extends Task>(
  task: Given,
  changes: Partial<TaskStatus>,
): TaskFrom<Given> =>
  createTask(task, task.submitted, task.queuedSeq, { ...task.status, ...changes });
