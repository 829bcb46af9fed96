/*
 * Creates specs and tasks. Requests, views and records have all the options of a task in one flat
 * object, but a spec divides the options between `options` and `own`. If a spec sets nothing in one
 * of those two parts, the part is the shared table of defaults itself.
 *
 * A *spec* is what was submitted, and a task adds the status. `options` has what many tasks have in
 * common, such as the queue, and `own` has what differs, such as labels. The types named `Full`
 * have their input, labels and headers in memory. `queuedSeq` numbers tasks in order of submission.
 */

import type { TaskId } from '../ids.ts';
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
  TASK_OPTIONS,
  type Task,
  type TaskSpec,
  type TaskSpecOptions,
  type TaskStatus,
} from '../task.ts';
import type { StoredValue } from './payload.ts';

export type OptionChanges = {
  readonly [Name in keyof StoredOptions]?: StoredOptions[Name] | undefined;
};
type Fields = Record<string, unknown>;

const PARTS: ReadonlyMap<string, 'options' | 'own'> = new Map([
  ...Object.keys(SHARED_OPTIONS).map((name) => [name, 'options'] as const),
  ...Object.keys(OWN_OPTIONS).map((name) => [name, 'own'] as const),
]);

/** The TASK_OPTIONS that a spec keeps in `options`, and those that it keeps in `own`. */
export const SHARED_TASK_OPTIONS = selectTaskOptions(SHARED_OPTIONS);
export const OWN_TASK_OPTIONS = selectTaskOptions(OWN_OPTIONS);

function selectTaskOptions(part: object): Partial<TaskSpecOptions> {
  return Object.fromEntries(Object.entries(TASK_OPTIONS).filter(([name]) => name in part));
}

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

/**
 * Returns a new spec with these options. Fields of `changes` are ignored if they are undefined, or
 * if they are not options.
 */
export function withOptions(spec: FullSpec, changes: OptionChanges): FullSpec;
export function withOptions(spec: TaskSpec, changes: OptionChanges): TaskSpec;
export function withOptions(spec: TaskSpec, changes: OptionChanges): TaskSpec {
  let { options, own } = spec;
  for (const name in changes) {
    const value = (changes as Fields)[name];
    const part = PARTS.get(name);
    if (value === undefined || part === undefined) continue;
    if (value === (spec[part] as Fields)[name]) continue;

    // Other specs may share a part, so each part is copied before its first change.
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

/** Copies a task's spec. Unlike the task, the copy never changes, and can be written as JSON. */
export const specOf = (task: TaskSpec): TaskSpec => withOptions(task, {});

/** All options of a spec, side by side. */
export const optionsOf = ({ options, own }: FullSpec): StoredOptions => ({ ...options, ...own });

/** A task has its input, labels and headers in memory if it was made from a spec that has them. */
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
