/*
 * Checks the submit of a task with *links*: a task with dependencies, a workflow or an array. A
 * workflow brings its members as *templates*, whose ids are relative. For example, `:test` in the
 * workflow `ci` becomes the task `ci:test`. An array has one template, from which advance.ts will
 * create the elements later. Either all of these tasks are accepted, or none.
 */

import { canSee } from '../../../model/access/scope.ts';
import type { Outcome } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import { queueOf } from '../../../model/queue.ts';
import type { ScheduleSpec } from '../../../model/schedule.ts';
import { getStateLimit } from '../../../model/settings.ts';
import {
  type FullSpec,
  NO_INPUT,
  OWN_OPTIONS,
  SHARED_OPTIONS,
  type TaskLinks,
  type TaskTemplate,
  type WorkflowSpec,
} from '../../../model/task.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import { withOptions } from '../../../model/tasks/spec.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import { hasRule } from '../../../model/versions.ts';
import {
  conditionOf,
  dependencyId,
  fromTemplate,
  memberId,
  NO_LINKS,
  withId,
  workflowOf,
  workflowSize,
} from '../../../model/workflow.ts';
import { nonDefaultFields } from '../../codec/fields.ts';
import { toTemplateInput } from '../../codec/payload.ts';
import { checkQueueSpace } from '../../state/queues/table.ts';
import {
  elementBytes,
  expandedPayloadBytes,
  expandedTextBytes,
  optionsText,
  specBytes,
} from '../../state/sizes.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { findSlot } from '../../state/tasks/finished.ts';
import {
  type CheckContext,
  checkQueueShare,
  checkTaskSpace,
  mayOverdraw,
} from '../../state/usage.ts';
import { withQueueDefaults } from '../queues/defaults.ts';

export const toTemplate = (spec: FullSpec): TaskTemplate => ({
  id: spec.id,
  run: spec.run,
  ...(spec.input !== NO_INPUT && { input: toTemplateInput(spec.input) }),
  ...nonDefaultFields(SHARED_OPTIONS, spec.options),
  ...nonDefaultFields(OWN_OPTIONS, spec.own),
});

/**
 * Checks a submit with links, and changes nothing. Returns the tasks to add, each after its
 * workflow and its dependencies. `checkTask` returns an outcome if a task cannot be added on its
 * own.
 */
export function planLinkedTasks(
  context: ApplyContext,
  requested: FullSpec,
  checkTask: (spec: FullSpec) => Outcome | null,
): FullSpec[] | Outcome {
  const { id } = requested;
  const { scope, ...links } = requested.own.links as TaskLinks;
  const rejection = checkTask(requested);
  if (rejection !== null) return rejection;

  const ancestors = listAncestors(context, links.owner);
  const members: FullSpec[] = [];
  for (const template of links.workflow?.members ?? []) {
    const spec = withQueueDefaults(context.state.queues, toMember(id, template, ancestors));
    const outcome = checkId(context, spec.id) ?? checkTask(spec);
    if (outcome !== null) return outcome;
    members.push(spec);
  }

  if (links.workflow?.members !== undefined)
    links.workflow = toStoredWorkflow(id, links.workflow, members);

  const specs = [withOptions(requested, { links }), ...members].map((spec) =>
    withElementDefaults(context, spec),
  );
  return (
    checkDependencies(context, specs, scope) ??
    checkRoom(context, specs) ??
    checkElements(context, specs, checkTask) ??
    specs
  );
}

/** Limited, because a handler may run itself as its own child without end. */
export const MAX_ANCESTORS = 8;

/** The nearest ancestors of the children of `owner`. Returns null for any other workflow. */
function listAncestors({ state }: ApplyContext, owner: TaskId | undefined): TaskId[] | null {
  if (owner === undefined || !hasRule(state, 'deletedDescendants')) return null;
  const above = state.tasks.get(owner)?.own.links?.ancestors ?? [];
  return [...above, owner].slice(-MAX_ANCESTORS);
}

/** The members become tasks of their own, so the stored workflow keeps only their names. */
function toStoredWorkflow(
  id: TaskId,
  requested: WorkflowSpec,
  members: readonly FullSpec[],
): WorkflowSpec {
  const { members: _, ...workflow } = requested;
  const names = members.map((member) => member.id.slice(id.length + 1));
  return { ...workflow, names, ...(members.some(toleratesFailure) && { rerunsSuccesses: true }) };
}

/**
 * Makes the ids absolute. A member takes its unique key only when it is ready, hence `lacksKey`.
 */
function toMember(
  workflowId: TaskId,
  template: TaskTemplate,
  ancestors: readonly TaskId[] | null,
): FullSpec {
  const { links = NO_LINKS } = template;
  const dependsOn = (links as TaskLinks).dependsOn.map((dependency) => {
    const id = dependencyId(dependency);
    const isRelative = id.startsWith(':');
    return isRelative ? withId(dependency, workflowId + id) : dependency;
  });
  return fromTemplate({
    ...template,
    id: (workflowId + template.id) as TaskId,
    links: {
      ...links,
      dependsOn,
      parent: workflowId,
      ...(ancestors && { ancestors }),
      ...(template.unique && { lacksKey: true }),
    },
  });
}

/**
 * With such a member, a task can succeed after another has failed. A retry may then run the
 * successful task again (`rerunsSuccesses`), so its input must be kept.
 */
const toleratesFailure = ({ options, own }: FullSpec): boolean =>
  options.allowFailure ||
  own.links?.dependsOn.some((dependency) => conditionOf(dependency) !== 'succeeded') === true;

/** Returns an outcome if the runs of a schedule would depend on a task that does not exist. */
export function checkScheduledDependencies(
  context: CheckContext,
  { id, task }: ScheduleSpec,
): Outcome | null {
  const members = workflowOf(task)?.members?.map(fromTemplate) ?? [];
  const outcome = checkDependencies(context, [task, ...members], task.own.links?.scope);
  return outcome && { ...outcome, taskId: (id + outcome.taskId) as TaskId };
}

/** All elements get the defaults that their queue has now. */
function withElementDefaults({ state }: ApplyContext, spec: FullSpec): FullSpec {
  const workflow = workflowOf(spec);
  if (workflow?.template === undefined) return spec;
  const template = toTemplate(withQueueDefaults(state.queues, fromTemplate(workflow.template)));
  return withOptions(spec, {
    links: { ...(spec.own.links as TaskLinks), workflow: { ...workflow, template } },
  });
}

function checkId(context: ApplyContext, id: TaskId): Outcome | null {
  const { state, lookup } = context;
  if (state.tasks.has(id) || state.graph.findReservation(id) !== null)
    return { code: 'taskConflict', taskId: id };
  const slot = findSlot(state.finished, id, lookup);
  if (slot === null) return null;
  return { code: 'taskConflict', taskId: id, ...(slot.isDeleted ? { isDeleted: true } : null) };
}

/**
 * Returns an outcome if a dependency does not exist, else null. A task outside `scope` counts as
 * missing, because the caller could otherwise read its result through a dependent task.
 */
function checkDependencies(
  context: CheckContext,
  specs: readonly FullSpec[],
  scope: TaskLinks['scope'],
): Extract<Outcome, { code: 'dependencyNotFound' }> | null {
  const known = new Set<TaskId>();
  for (const [index, spec] of specs.entries()) {
    for (const dependency of spec.own.links?.dependsOn ?? []) {
      const id = dependencyId(dependency);
      if (known.has(id)) continue;

      if (!isVisibleTask(context, id, scope))
        return { code: 'dependencyNotFound', taskId: spec.id, dependency: id };
      known.add(id);
    }
    // Members may depend on earlier members, but not on the workflow itself, which comes first.
    if (index > 0) known.add(spec.id);
  }
  return null;
}

function isVisibleTask(context: CheckContext, id: TaskId, scope: TaskLinks['scope']): boolean {
  const unfinished = context.state.tasks.get(id);
  // A slot is the record of a finished task. It is null if the id is unknown.
  const slot =
    unfinished === undefined ? findSlot(context.state.finished, id, context.lookup) : undefined;
  const exists = slot !== null && slot?.isDeleted !== true;
  return (
    exists && (scope === undefined || canSee(scope, (unfinished ?? slot?.getTask()) as FullSpec))
  );
}

/**
 * The share by which children may exceed the state's limit. It is half of the share that tasks in
 * progress may add to a full state. *Children* are the members of a workflow that a running
 * handler, its `owner`, has submitted.
 */
const CHILDREN_OVERDRAFT = 0.05;

/** What these tasks will add to the state, including the elements of arrays. */
function measureTasks(state: ClusterState, specs: readonly FullSpec[]) {
  const jobsByQueue = new Map<string, number>();
  const texts = new Set<string>();
  let bytes = 0;
  let payloadBytes = 0;
  let textBytes = 0;
  for (const spec of specs) {
    // Options count once for all members that share them.
    const text = optionsText(spec.options);
    if (!texts.has(text)) bytes += state.optionPool.getAddedBytes(spec.options);
    texts.add(text);
    const workflow = workflowOf(spec);
    const elements = workflow?.array === undefined ? 0 : workflowSize(workflow);
    bytes += specBytes(spec) + elements * elementBytes(spec);
    payloadBytes += expandedPayloadBytes(spec);
    textBytes += expandedTextBytes(spec);
    const jobs = isJob(spec.options) ? 1 : elements;
    if (jobs > 0) addToSum(jobsByQueue, queueOf(spec), jobs);
  }
  return { jobsByQueue, bytes, payloadBytes, textBytes };
}

function checkRoom({ state }: ApplyContext, specs: readonly FullSpec[]): Outcome | null {
  const { jobsByQueue, bytes, payloadBytes, textBytes } = measureTasks(state, specs);
  // Children get more room than other tasks. If their parents have filled a queue or the state,
  // that room becomes free only after the children have run.
  const areChildren = specs[0]?.own.links?.owner !== undefined;

  let newQueues = 0;
  for (const [queue, count] of jobsByQueue) {
    const error = checkQueueSpace(state.queues, queue, count, newQueues);
    if (error !== null && !(areChildren && error.code === 'queueFull')) return error;
    if (!state.queues.byName.has(queue)) newQueues++;
  }

  const { settings } = state;
  const fitsAlone =
    bytes <= getStateLimit(settings) && payloadBytes <= settings.maxPayloadStorageBytes;
  // steps/children.ts has allowed these children to exceed the limit of a full state.
  if (specs[0]?.own.links?.isOverdraft && fitsAlone) return null;

  const fitsOverdraft = areChildren && mayOverdraw(state, bytes, CHILDREN_OVERDRAFT);
  const tooMuch = areChildren ? null : checkQueueShare(state, specs[0] as FullSpec, bytes);
  return tooMuch ?? checkTaskSpace(state, fitsOverdraft ? 0 : bytes, payloadBytes, textBytes);
}

/**
 * Checks the template of each array, and that the ids of its future elements are free. PERF: two
 * hash lookups for each element, which is a small part of creating it.
 */
function checkElements(
  context: ApplyContext,
  specs: readonly FullSpec[],
  checkTask: (spec: FullSpec) => Outcome | null,
): Outcome | null {
  for (const spec of specs) {
    const workflow = workflowOf(spec) as WorkflowSpec;
    if (workflow?.template === undefined) continue;
    let outcome = checkTask({ ...fromTemplate(workflow.template), id: spec.id });
    for (let index = 0; outcome === null && index < workflowSize(workflow); index++)
      outcome = checkId(context, memberId(spec.id, workflow, index));
    if (outcome !== null) return outcome;
  }
  return null;
}
