import { toTemplate } from '../../../../cluster/commands/links.js';
import { scopedKey } from '../../../../cluster/state/unique-keys.js';
import type { Rejection } from '../../../../model/command.js';
import { type TaskId, taskId } from '../../../../model/ids.js';
import type { FullSpec, ParameterValues } from '../../../../model/model.js';
import { TASK_ROWS } from '../../../../model/options/task.js';
import { sortedKeys } from '../../../../model/options/types.js';
import { withOptions } from '../../../../model/spec.js';
import {
  dependencyId,
  MAX_ARRAY_SIZE,
  MAX_DEPENDENCIES,
  MAX_EARLIER_DEPENDENCIES,
  MAX_WORKFLOW_EDGES,
  withId,
} from '../../../../model/workflow.js';
import {
  type FieldPath,
  type FieldProblem,
  formatFieldProblem,
  fromProblem,
  nestError,
  QuorateError,
} from '../../../../protocol/errors.js';
import { didYouMean } from '../../../../protocol/nearest.js';
import type { WorkflowDefinition } from '../../../../protocol/schemas/workflows.js';
import type { Caller } from '../../access/roles.js';
import { type SubmitDeps, toTaskSpec, validateTask } from '../submit.js';
import { hasMaxWait, MAX_WAIT_PROBLEM, parseOptions } from '../task-options.js';
import {
  countElements,
  countOrderedWork,
  digestRequests,
  parseDependencies,
  toLinks,
  toWorkflowTask,
  validateIdLength,
  validateLinks,
  validateOrderedWork,
} from './links.js';
import { fillKey } from './parameters.js';

/** Other work runs after this many tasks. */
const SLICE_TASKS = 500;
const MAX_SHOWN_CYCLE = 50;

export interface WorkflowOptions {
  /** For a schedule, an id as long as those of its runs. */
  readonly id: TaskId;
  readonly maxBytes: number;
}

/** Validates a workflow, and returns its task and its size in bytes. Throws QuorateError. */
export async function toWorkflowSpec(
  deps: Pick<SubmitDeps, 'maxTaskBytes' | 'replica'>,
  definition: WorkflowDefinition,
  { id, maxBytes }: WorkflowOptions,
  caller: Caller | null,
): Promise<{ spec: FullSpec; bytes: number }> {
  const { tasks, dependsOn = [], labels = {}, parameters: given, failFast = false } = definition;
  const invalid = (path: FieldPath, reason: string): QuorateError => {
    const detail = `workflow ${id}: ${formatFieldProblem({ path, reason })}`;
    return new QuorateError('invalidRequest', detail, null, { path, reason });
  };
  const check = (problem: FieldProblem | null, ...prefix: FieldPath): void => {
    if (problem !== null) throw invalid([...prefix, ...problem.path], problem.reason);
  };

  check(validateLinks({ dependsOn }, id));
  for (const [name, value] of Object.entries(given ?? {}))
    if (value === null)
      throw invalid(
        ['parameters', name],
        `it has no value: give one, as with --param ${name}=VALUE`,
      );

  const parameters = given && (sortedKeys(given) as ParameterValues);
  const keyed = fillKey(definition, parameters, (why) => invalid(['unique'], why));
  const { unique = null } = parseOptions(deps.replica, { unique: TASK_ROWS.unique }, keyed);
  if (hasMaxWait(keyed)) throw invalid([...MAX_WAIT_PROBLEM.path], MAX_WAIT_PROBLEM.reason);
  const parametersText = JSON.stringify(parameters) ?? '';

  const indexes = new Map(tasks.map((task, index) => [task.id, index]));
  const earlier = new Set<string>(parseDependencies(dependsOn).map(dependencyId));
  const keys = new Set<string>();
  const members: FullSpec[] = [];
  const edges: number[][] = [];
  const totals = { bytes: parametersText.length, edges: 0, elements: 0, orderedWork: 0 };
  let digest = parametersText;

  for (const [index, written] of tasks.entries()) {
    const task = fillKey(written, parameters, (why) => invalid(['tasks', index, 'unique'], why));
    if (index > 0 && index % SLICE_TASKS === 0) await deps.replica.work.resume('submit');
    const fullId = taskId(`${id}:${task.id}`);
    if (indexes.get(task.id) !== index)
      throw invalid(
        ['tasks', indexes.get(task.id) as number, 'id'],
        `two tasks are named ${task.id}`,
      );
    check(validateIdLength(fullId), 'tasks', index);
    const bytes = validateTask(deps, task, fullId, caller, {
      maxDependencies: MAX_DEPENDENCIES,
      parameters,
    });
    if (typeof bytes !== 'number') throw nestError(['tasks', index], fromProblem(bytes));

    const spec = toTaskSpec(deps.replica, task, taskId(`:${task.id}`), caller);
    const local: number[] = [];
    const own = (spec.own.links?.dependsOn ?? []).map((dependency) => {
      const name = dependencyId(dependency);
      const target = indexes.get(name);
      if (target === undefined) earlier.add(name);
      else local.push(target);
      return target === undefined ? dependency : withId(dependency, `:${name}`);
    });
    const { scope: _, ...links } = { ...spec.own.links, dependsOn: own };
    // Pass `failFast` on to an array. Otherwise the workflow would notice a failed element only
    // after the whole array had ended.
    if (failFast && links.workflow && task.failFast !== false && !task.allowFailure)
      links.workflow = { ...links.workflow, failFast };
    members.push(spec.own.links === null ? spec : withOptions(spec, { links }));
    edges.push(local);

    if (hasMaxWait(task))
      throw invalid(['tasks', index, ...MAX_WAIT_PROBLEM.path], MAX_WAIT_PROBLEM.reason);
    if (spec.own.unique !== null) {
      const key = scopedKey(spec, spec.own.unique.key);
      if (keys.has(key) || spec.own.unique.key === unique?.key)
        throw invalid(
          ['tasks', index, 'unique'],
          `task ${task.id} repeats the unique key ${JSON.stringify(spec.own.unique.key)}`,
        );
      keys.add(key);
    }

    // Hash a slice only after it was validated, because the digest recurses into the inputs.
    if ((index + 1) % SLICE_TASKS === 0 || index === tasks.length - 1)
      digest = digestRequests(tasks.slice(index - (index % SLICE_TASKS), index + 1), digest);

    totals.bytes += bytes;
    totals.edges += own.length;
    totals.elements += task.array === undefined ? 0 : countElements(task.array);
    totals.orderedWork += countOrderedWork(deps.replica, task, bytes);
    if (totals.bytes > maxBytes)
      throw new QuorateError(
        'bodyTooLarge',
        `workflow ${id} is larger than ${maxBytes} bytes: put the data elsewhere, or use an array`,
      );
  }

  for (const [what, count, max] of [
    ['dependencies', totals.edges, MAX_WORKFLOW_EDGES],
    ['dependencies on earlier tasks', earlier.size, MAX_EARLIER_DEPENDENCIES],
    ['elements of arrays', totals.elements, MAX_ARRAY_SIZE],
  ] as const)
    if (count > max)
      throw invalid(['tasks'], `it has ${count} ${what}, and at most ${max} are allowed: split it`);
  check(validateOrderedWork(totals.orderedWork, 'tasks'));

  const { order, cycle } = sortTopologically(edges);
  if (cycle !== null) {
    const names = cycle.map((index) => tasks[index]?.id);
    if (names.length > MAX_SHOWN_CYCLE)
      names.splice(MAX_SHOWN_CYCLE - 2, names.length - MAX_SHOWN_CYCLE + 1, '...');
    throw invalid(
      ['tasks', cycle[0] as number, 'dependsOn'],
      `it forms a cycle: ${names.join(' -> ')}`,
    );
  }

  const own = { id, labels, unique, submittedBy: caller?.name ?? '', tokenId: caller?.token ?? '' };
  const spec = toWorkflowTask(own, members, toLinks(dependsOn, caller), {
    digest,
    ...(parameters && { parameters }),
    ...(failFast && { failFast }),
    members: order.map((index) => toTemplate(members[index] as FullSpec)),
  });
  return { spec, bytes: totals.bytes };
}

/** Adds to the rejection of workflow `id` the field of the definition that caused it, if any. */
export function locateRejection(
  id: TaskId,
  { tasks, dependsOn }: WorkflowDefinition,
  error: unknown,
): unknown {
  if (!(error instanceof QuorateError)) return error;

  const rejection = error.cause as Rejection | undefined;
  if (rejection?.code === 'deadlineExceeded') {
    const index = tasks.findIndex((task) => `${id}:${task.id}` === rejection.taskId);
    const path = [...(index < 0 ? [] : ['tasks', index]), rejection.deadline];
    return new QuorateError(error.code, error.message, null, { path });
  }

  if (rejection?.code !== 'dependencyNotFound') return error;
  for (const [at, owner] of [...tasks, { dependsOn }].entries()) {
    const index = parseDependencies(owner.dependsOn)
      .map(dependencyId)
      .indexOf(rejection.dependency);
    if (index < 0) continue;

    const isMember = at < tasks.length;
    const siblings = isMember ? tasks.toSpliced(at, 1).map((task) => task.id) : [];
    const reason = error.message + didYouMean(rejection.dependency, siblings);
    const path = [...(isMember ? ['tasks', at] : []), 'dependsOn', index];
    return new QuorateError(error.code, reason, null, { path });
  }
  return error;
}

/**
 * Orders the indexes so that each comes after those in its `edges`, and otherwise keeps their
 * order. If there is a cycle, it is returned with its first index repeated at the end.
 */
function sortTopologically(edges: readonly (readonly number[])[]) {
  const order: number[] = [];
  const isSorted = new Uint8Array(edges.length);
  /** For each index, 1 plus the number of edges followed so far, or 0 if it was not yet reached. */
  const progress = new Uint32Array(edges.length);

  for (let root = 0; root < edges.length; root++) {
    const path = isSorted[root] ? [] : [root];
    progress[root] ||= 1;
    for (let index = path.at(-1); index !== undefined; index = path.at(-1)) {
      const next = edges[index]?.[(progress[index] as number) - 1];
      (progress[index] as number)++;
      if (next === undefined) {
        isSorted[index] = 1;
        order.push(path.pop() as number);
      } else if (progress[next] === 0) {
        progress[next] = 1;
        path.push(next);
      } else if (!isSorted[next])
        return { order, cycle: [...path.slice(path.indexOf(next)), next] };
    }
  }
  return { order, cycle: null };
}
