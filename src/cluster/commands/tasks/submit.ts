/*
 * The command `submit`. A client repeats a submit whose response was lost, so a submit with a known
 * id and the same contents succeeds with `existing`. With other contents, it is a conflict.
 */

import type { Outcome } from '../../../model/command.ts';
import { queueOf } from '../../../model/queue.ts';
import {
  type FullSpec,
  type FullTask,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
} from '../../../model/task.ts';
import { createTask, withOptions } from '../../../model/tasks/spec.ts';
import { workflowOf } from '../../../model/workflow.ts';
import { pickFields } from '../../codec/fields.ts';
import { payloadBytes } from '../../codec/payload.ts';
import { checkQueueSpace } from '../../state/queues/table.ts';
import { dueAt } from '../../state/queues/waiting-tasks.ts';
import { droppableBytes, specBytes } from '../../state/sizes.ts';
import type { ApplyContext } from '../../state/state.ts';
import { nextDeadline } from '../../state/tasks/deadlines.ts';
import { findSlot } from '../../state/tasks/finished.ts';
import { readTexts } from '../../state/tasks/inputs-on-disk.ts';
import { checkQueueShare, checkTaskSpace } from '../../state/usage.ts';
import { withDefaultsOf, withQueueDefaults } from '../queues/defaults.ts';
import { recordCaller } from '../repeated-calls.ts';
import { expandIfOrdered } from '../workflows/advance.ts';
import { planLinkedTasks } from '../workflows/check-submit.ts';
import { withoutArchive } from './archives.ts';
import { addTask } from './create.ts';
import { digestSpec } from './purge.ts';
import { sameInput, sameSpec } from './spec.ts';
import { addInPlaceOf, checkRival, findRival } from './unique-keys.ts';

export function submit(context: ApplyContext, requested: FullSpec, callerId?: string): Outcome {
  const outcome = findOrAdd(context, requested);
  recordCaller(context, outcome, callerId);
  return outcome;
}

function findOrAdd(context: ApplyContext, requested: FullSpec): Outcome {
  const { state } = context;
  const spec = withQueueDefaults(state.queues, requested);
  const unfinished = state.tasks.get(spec.id);
  // A slot is the record of a finished task. `readTexts` loads an input that is only on disk.
  const slot = unfinished === undefined ? findSlot(state.finished, spec.id, context.lookup) : null;
  const existing = unfinished === undefined ? slot?.getTask() : readTexts(state, unfinished);

  if (existing !== undefined) {
    const isDeleted = slot?.isDeleted === true;
    // The hash of an archive is part of the run, so the archive itself need not be compared.
    return answerRepeat(context, withoutArchive(requested), existing, isDeleted);
  }

  // The id may be reserved for an element of an array that has yet to be created.
  if (state.graph.findReservation(spec.id) !== null)
    return { code: 'taskConflict', taskId: spec.id };
  if (spec.own.links !== null) return submitLinked(context, spec);
  return submitSingle(context, spec);
}

/**
 * Adds a task that has neither dependencies nor members. If there are several reasons not to add
 * it, a missed deadline is reported first, then a taken unique key, and then a lack of space.
 */
function submitSingle(context: ApplyContext, spec: FullSpec): Outcome {
  const { state, index } = context;
  const missed = checkDeadlines(context, spec);
  if (missed !== null) return missed;
  const bytes = specBytes(spec) + state.optionPool.getAddedBytes(spec.options);
  const spaceError =
    checkQueueShare(state, spec, bytes) ??
    checkTaskSpace(state, bytes, payloadBytes(spec), droppableBytes(spec)) ??
    checkQueueSpace(state.queues, queueOf(spec));

  // The *rival* is the task that already has the same unique key, or waits for that key.
  const rival = findRival(context, spec);
  // A pending task that is replaced makes room in its queue.
  const makesRoom =
    rival?.state === 'pending' &&
    !rival.task?.status.inProgress &&
    spaceError?.code === 'queueFull';
  // The rival's outcome takes precedence over a lack of space. For example, a duplicate with
  // `onConflict: 'ignore'` adds nothing, so it succeeds with `existing` even in a full queue.
  const refusal = (rival && checkRival(context, spec, rival)) ?? (makesRoom ? null : spaceError);
  if (refusal !== null) return refusal;

  addInPlaceOf(context, spec, rival);
  return { code: 'submitted', taskId: spec.id, state: 'pending', revision: index };
}

/**
 * Answers a submit whose id is already in use: with `existing` if it repeats the original submit,
 * and otherwise with `taskConflict`. A deleted task has only a digest left, in which a hash
 * replaces the caller's data, so the request is then reduced to a digest too.
 */
function answerRepeat(
  context: ApplyContext,
  requested: FullSpec,
  existing: FullTask,
  isDeleted: boolean,
): Outcome {
  const { id: taskId } = requested;
  const { revision } = existing.submitted;
  // Compare with the task as it was submitted, before any `updateTask`.
  const submitted = withOptions(existing, existing.status.original ?? {});
  // The queue's defaults may have changed, so use those that the original submit has inherited.
  const repeated = withDefaultsOf(submitted, isDeleted ? digestSpec(requested) : requested);
  const conflict = { code: 'taskConflict', taskId, ...(isDeleted && { isDeleted }) } as const;

  if (!sameSpec(submitted, repeated) && !sameIgnoringDates(context, submitted, repeated))
    return conflict;
  // Inputs with different bytes may still encode the same value. `otherInputAt` tells the API that
  // only the input differs, so that it can compare the values. A deleted task has no input left.
  if (!sameInput(context, submitted.input, repeated.input))
    return isDeleted ? conflict : { ...conflict, otherInputAt: revision };
  return { code: 'existing', taskId, state: existing.status.state, revision };
}

/** Adds a task with dependencies, an array, or a workflow with all its members; or nothing. */
function submitLinked(context: ApplyContext, requested: FullSpec): Outcome {
  const { state, index } = context;
  const rival = findRival(context, requested);
  const refusal = rival && checkRival(context, requested, rival);
  if (refusal !== null) return refusal;

  // A handler cannot catch the refusal of its children, and so could not undo its earlier steps. A
  // late child is therefore accepted, and fails like a child that is late a moment afterwards.
  const mayBeLate = requested.own.links?.owner !== undefined;
  const specs = planLinkedTasks(context, requested, (spec) =>
    mayBeLate ? null : checkDeadlines(context, spec),
  );
  if ('code' in specs) return specs;

  // The children of a handler (the `owner`) take its place in the queue, ahead of new tasks.
  const owner = requested.own.links?.owner && state.tasks.get(requested.own.links.owner);
  const inherited = owner ? { status: { begunPlace: owner.status.begunPlace } } : null;
  for (const spec of specs) {
    const workflow = workflowOf(spec);
    if (workflow !== undefined) state.graph.openWorkflow(spec.id, workflow, null);
    // Only the requested task takes its unique key now. A member does so when it becomes ready.
    if (spec.id === requested.id) addInPlaceOf(context, spec, rival);
    else addTask(context, spec, inherited);
    if (workflow !== undefined) expandIfOrdered(context, spec.id);
  }
  return { code: 'submitted', taskId: requested.id, state: 'pending', revision: index };
}

/**
 * Compares two specs without their dates, if the clock has been corrected. After a correction, a
 * repeated submit may convert the same date to another cluster time.
 */
function sameIgnoringDates(context: ApplyContext, existing: FullSpec, spec: FullSpec): boolean {
  // Both specs must set the same dates, whatever their values. An unset date is 0.
  const alike = TIME_OPTION_NAMES.every(
    (name) => (existing.own[name] === 0) === (spec.own[name] === 0),
  );
  return (
    context.state.clockSegments.length > 0 &&
    alike &&
    sameSpec(existing, withOptions(spec, pickFields(TIME_OPTIONS, existing.own)))
  );
}

/** Rejects a new task that would miss a deadline even if it started at once. */
function checkDeadlines({ submitted }: ApplyContext, spec: FullSpec): Outcome | null {
  if (spec.own.startDeadline === 0 && spec.own.deadline === 0) return null;
  const task = createTask(spec, submitted, 0);
  const next = nextDeadline(task);
  return next !== null && next.at <= Math.max(submitted.at, dueAt(task))
    ? { code: 'deadlineExceeded', taskId: spec.id, deadline: next.deadline }
    : null;
}
