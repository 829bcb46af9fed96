import type { Outcome } from '../../model/command.js';
import type { TaskId } from '../../model/ids.js';
import { isJob } from '../../model/kind.js';
import type { FullSpec, TaskLinks, TaskTemplate, WorkflowSpec } from '../../model/model.js';
import { NO_INPUT, OWN_OPTIONS, SHARED_OPTIONS } from '../../model/model.js';
import { queueOf } from '../../model/queue.js';
import type { ScheduleSpec } from '../../model/schedule.js';
import { canSee } from '../../model/scope.js';
import { getStateLimit } from '../../model/settings.js';
import { withOptions } from '../../model/spec.js';
import {
  conditionOf,
  dependencyId,
  fromTemplate,
  memberId,
  NO_LINKS,
  withId,
  workflowOf,
  workflowSize,
} from '../../model/workflow.js';
import { nonDefaultFields } from '../codec/fields.js';
import { toTemplateInput } from '../codec/payload.js';
import { findCachedSlot, findSlot } from '../state/finished.js';
import { checkQueueSpace } from '../state/queues/queue-table.js';
import {
  elementBytes,
  expandedPayloadBytes,
  expandedTextBytes,
  optionsText,
  specBytes,
} from '../state/sizes.js';
import type { ApplyContext } from '../state/state.js';
import { type CheckContext, checkQueueShare, checkTaskSpace, mayOverdraw } from '../state/usage.js';
import { withQueueDefaults } from './queue-defaults.js';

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

  const members: FullSpec[] = [];
  for (const template of links.workflow?.members ?? []) {
    const { links: own = NO_LINKS } = template;
    const dependsOn = (own as TaskLinks).dependsOn.map((each) =>
      dependencyId(each).startsWith(':') ? withId(each, id + dependencyId(each)) : each,
    );
    const spec = withQueueDefaults(
      context.state.queues,
      fromTemplate({
        ...template,
        id: (id + template.id) as TaskId,
        links: { ...own, dependsOn, parent: id, ...(template.unique && { lacksKey: true }) },
      }),
    );
    const outcome = checkId(context, spec.id) ?? checkTask(spec);
    if (outcome !== null) return outcome;
    members.push(spec);
  }

  if (links.workflow?.members !== undefined) {
    const { members: _, ...workflow } = links.workflow;
    const names = members.map((member) => member.id.slice(id.length + 1));
    links.workflow = {
      ...workflow,
      names,
      ...(members.some(toleratesFailure) && { rerunsSuccesses: true }),
    };
  }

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

const toleratesFailure = ({ options, own }: FullSpec): boolean =>
  options.allowFailure ||
  own.links?.dependsOn.some((each) => conditionOf(each) !== 'succeeded') === true;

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
  const { state } = context;
  const known = new Set<TaskId>();
  for (const [index, spec] of specs.entries()) {
    for (const each of spec.own.links?.dependsOn ?? []) {
      const id = dependencyId(each);
      if (known.has(id)) continue;

      const slot = state.tasks.has(id) ? undefined : findCachedSlot(context, id);
      const isFound =
        slot !== null &&
        slot?.isDeleted !== true &&
        (scope === undefined ||
          canSee(scope, (slot?.getTask() ?? state.tasks.get(id)) as FullSpec));
      if (!isFound) return { code: 'dependencyNotFound', taskId: spec.id, dependency: id };
      known.add(id);
    }
    if (index > 0) known.add(spec.id);
  }
  return null;
}

/**
 * The share by which children may exceed the state's limit. It is half of the share that tasks in
 * progress may add to a full state.
 */
const CHILDREN_OVERDRAFT = 0.05;

function checkRoom({ state }: ApplyContext, specs: readonly FullSpec[]): Outcome | null {
  // Children get more room than other tasks. If their parents have filled a queue or the state,
  // that room becomes free only after the children have run.
  const areChildren = specs[0]?.own.links?.owner !== undefined;

  const counts = new Map<string, number>();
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
    if (jobs > 0) counts.set(queueOf(spec), (counts.get(queueOf(spec)) ?? 0) + jobs);
  }

  let newQueues = 0;
  for (const [queue, count] of counts) {
    const error = checkQueueSpace(state.queues, queue, count, newQueues);
    if (error !== null && !(areChildren && error.code === 'queueFull')) return error;
    if (!state.queues.byName.has(queue)) newQueues++;
  }

  const { settings } = state;
  const fitsAlone =
    bytes <= getStateLimit(settings) && payloadBytes <= settings.maxPayloadStorageBytes;
  if (specs[0]?.own.links?.isOverdraft && fitsAlone) return null;
  const fits = areChildren && mayOverdraw(state, bytes, CHILDREN_OVERDRAFT);
  const tooMuch = areChildren ? null : checkQueueShare(state, specs[0] as FullSpec, bytes);
  return tooMuch ?? checkTaskSpace(state, fits ? 0 : bytes, payloadBytes, textBytes);
}

/** PERF: two hash lookups for each element, which is a small part of creating it. */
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
