/**
 * Converts the definition of a workflow into the single task that stands for it in the log.
 *
 * The tasks of a workflow are called its members. The member `build` of the workflow `release` is
 * stored as a template with the relative id `:build`, and later becomes the task `release:build`.
 * The members are validated one by one, and then sorted so that each follows its dependencies.
 */

import { toTemplate } from '../../../../cluster/commands/workflows/check-submit.ts';
import { scopedKey } from '../../../../cluster/state/tasks/unique-keys.ts';
import type { Rejection } from '../../../../model/command.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import { TASK_ROWS } from '../../../../model/options/task.ts';
import { sortedKeys } from '../../../../model/options/types.ts';
import type { Dependency, FullSpec, ParameterValues } from '../../../../model/task.ts';
import type { Payload } from '../../../../model/tasks/payload.ts';
import { withOptions } from '../../../../model/tasks/spec.ts';
import { nameRefused } from '../../../../model/text/refused.ts';
import {
  dependencyId,
  MAX_ARRAY_SIZE,
  MAX_DEPENDENCIES,
  MAX_EARLIER_DEPENDENCIES,
  MAX_WORKFLOW_EDGES,
  withId,
} from '../../../../model/workflow.ts';
import { didYouMean } from '../../../../protocol/did-you-mean.ts';
import {
  type FieldPath,
  type FieldProblem,
  formatFieldProblem,
  fromProblem,
  nestError,
  QuorateError,
} from '../../../../protocol/errors.ts';
import type { WorkflowDefinition } from '../../../../protocol/schemas/workflows.ts';
import type { Caller } from '../../../shared/roles.ts';
import { acceptArchive, validateArchive, withArchiveMark } from '../../../tasks/archives.ts';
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
} from '../../../tasks/dependencies.ts';
import { hasMaxWait, MAX_WAIT_PROBLEM, parseOptions } from '../../../tasks/options.ts';
import { fillKey } from '../../../tasks/parameters.ts';
import { type SubmitDeps, toTaskSpec, validateTask } from '../../../tasks/spec.ts';

/** Members are validated and hashed in *slices* of this size. Other work runs between slices. */
const SLICE_TASKS = 500;
const MAX_SHOWN_CYCLE = 50;

export interface WorkflowOptions {
  /** For a schedule, an id as long as those of its runs. */
  readonly id: TaskId;
  readonly maxBytes: number;
}

type Deps = Pick<SubmitDeps, 'maxTaskBytes' | 'replica'>;
type MemberRequest = WorkflowDefinition['tasks'][number];

/** Validates a workflow, and returns its task and its size in bytes. Throws QuorateError. */
export async function toWorkflowSpec(
  deps: Deps,
  definition: WorkflowDefinition,
  options: WorkflowOptions,
  caller: Caller | null,
): Promise<{ spec: FullSpec; bytes: number }> {
  const archive = parseArchive(deps, definition);
  const tasks = definition.tasks.map((task) => withArchiveMark(task, archive));

  const builder = new WorkflowBuilder(deps, { ...definition, tasks }, options, caller);
  for (const [index, request] of tasks.entries()) {
    const task = builder.fillUniqueKey(request, index);
    if (index > 0 && index % SLICE_TASKS === 0) await deps.replica.work.resume('submit');
    builder.addMember(task, index);
  }

  const { spec, bytes } = builder.build();
  if (archive === null) return { spec, bytes };
  return { spec: { ...spec, input: archive }, bytes: bytes + archive.storedBytes };
}

function parseArchive({ replica }: Deps, { archive, tasks }: WorkflowDefinition): Payload | null {
  if (archive === undefined) return null;
  const refusal = validateArchive(replica.state, archive, tasks);
  if (refusal !== null) throw fromProblem({ ...refusal, detail: formatFieldProblem(refusal) });
  return acceptArchive(archive);
}

/** A member's `index` is its position in the definition. Any method may throw a QuorateError. */
class WorkflowBuilder {
  readonly #deps: Deps;
  readonly #definition: WorkflowDefinition;
  readonly #options: WorkflowOptions;
  readonly #caller: Caller | null;
  readonly #parameters: ParameterValues | undefined;
  /** The unique key of the workflow as a whole. */
  readonly #unique: FullSpec['own']['unique'];
  /** If two members have the same name, this has the index of the later member. */
  readonly #indexByName: ReadonlyMap<string, number>;

  readonly #members: FullSpec[] = [];
  /** For each member, the indexes of the members that it depends on. */
  readonly #edges: number[][] = [];
  /** The ids of the dependencies that are not members, and so must have been submitted earlier. */
  readonly #earlierIds: Set<string>;
  readonly #uniqueKeys = new Set<string>();
  readonly #totals = { bytes: 0, edges: 0, elements: 0, orderedWork: 0 };
  /** A hash of the parameters and members, by which a repeated submit is recognized. */
  #digest: string;

  constructor(
    deps: Deps,
    definition: WorkflowDefinition,
    options: WorkflowOptions,
    caller: Caller | null,
  ) {
    this.#deps = deps;
    this.#definition = definition;
    this.#options = options;
    this.#caller = caller;

    const { tasks, dependsOn = [] } = definition;
    this.#check(validateLinks({ dependsOn }, options.id));
    this.#parameters = this.#parseParameters();
    this.#unique = this.#parseUnique();
    this.#indexByName = new Map(tasks.map((task, index) => [task.id, index]));
    this.#earlierIds = new Set(parseDependencies(dependsOn).map(dependencyId));

    const parametersText = JSON.stringify(this.#parameters) ?? '';
    this.#totals.bytes = parametersText.length;
    this.#digest = parametersText;
  }

  fillUniqueKey(task: MemberRequest, index: number): MemberRequest {
    return fillKey(task, this.#parameters, (reason) =>
      this.#invalid(['tasks', index, 'unique'], reason),
    );
  }

  addMember(task: MemberRequest, index: number): void {
    const bytes = this.#validateMember(task, index);
    const spec = toTaskSpec(this.#deps.replica, task, taskId(`:${task.id}`), this.#caller);
    const dependsOn = this.#addEdges(spec);
    this.#members.push(this.#withMemberLinks(task, spec, dependsOn));

    this.#addUniqueKey(task, spec, index);
    this.#hashIfSliceEnds(index);
    this.#addToTotals(task, bytes, dependsOn.length);
  }

  build(): { spec: FullSpec; bytes: number } {
    this.#checkTotals();
    const order = this.#sortMembers();

    const { dependsOn, labels = {}, failFast } = this.#definition;
    const workflowOptions = {
      id: this.#options.id,
      labels,
      unique: this.#unique,
      submittedBy: this.#caller?.name ?? '',
      tokenId: this.#caller?.token ?? '',
    };
    const spec = toWorkflowTask(workflowOptions, this.#members, toLinks(dependsOn, this.#caller), {
      digest: this.#digest,
      ...(this.#parameters && { parameters: this.#parameters }),
      ...(failFast && { failFast }),
      members: order.map((index) => toTemplate(this.#members[index] as FullSpec)),
    });
    return { spec, bytes: this.#totals.bytes };
  }

  #parseParameters(): ParameterValues | undefined {
    const { parameters } = this.#definition;
    if (parameters === undefined) return undefined;

    for (const [name, value] of Object.entries(parameters)) {
      if (value !== null) continue;
      const reason = `it has no value: give one, as with --param ${name}=VALUE`;
      throw this.#invalid(['parameters', name], reason);
    }
    return sortedKeys(parameters) as ParameterValues;
  }

  #parseUnique(): FullSpec['own']['unique'] {
    const filled = fillKey(this.#definition, this.#parameters, (reason) =>
      this.#invalid(['unique'], reason),
    );
    const { unique = null } = parseOptions(
      this.#deps.replica,
      { unique: TASK_ROWS.unique },
      filled,
    );
    if (hasMaxWait(filled))
      throw this.#invalid([...MAX_WAIT_PROBLEM.path], MAX_WAIT_PROBLEM.reason);
    return unique;
  }

  /** Returns the size of the member in bytes. */
  #validateMember(task: MemberRequest, index: number): number {
    const fullId = taskId(`${this.#options.id}:${task.id}`);
    const lastIndex = this.#indexByName.get(task.id) as number;
    if (lastIndex !== index)
      throw this.#invalid(['tasks', lastIndex, 'id'], `two tasks are named ${task.id}`);
    this.#check(validateIdLength(fullId), 'tasks', index);

    const workflow = {
      maxDependencies: MAX_DEPENDENCIES,
      parameters: this.#parameters,
      hasArchive: this.#definition.archive !== undefined,
    };
    const bytesOrRejection = validateTask(this.#deps, task, fullId, this.#caller, workflow);
    if (typeof bytesOrRejection === 'number') return bytesOrRejection;
    throw nestError(['tasks', index], fromProblem(bytesOrRejection));
  }

  /** Records a member's dependencies, and returns them with relative ids for the other members. */
  #addEdges(spec: FullSpec): Dependency[] {
    const dependsOn: Dependency[] = [];
    const edges: number[] = [];
    for (const dependency of spec.own.links?.dependsOn ?? []) {
      const name = dependencyId(dependency);
      const index = this.#indexByName.get(name);
      if (index === undefined) {
        this.#earlierIds.add(name);
        dependsOn.push(dependency);
      } else {
        edges.push(index);
        dependsOn.push(withId(dependency, `:${name}`));
      }
    }

    this.#edges.push(edges);
    return dependsOn;
  }

  #withMemberLinks(task: MemberRequest, spec: FullSpec, dependsOn: Dependency[]): FullSpec {
    if (spec.own.links === null) return spec;

    // The caller's scope is stored once, in the links of the workflow itself.
    const { scope: _, ...links } = { ...spec.own.links, dependsOn };

    // A member that is an array is stored as a nested workflow of its elements.
    const array = links.workflow;
    // Pass `failFast` on to an array. Otherwise the workflow would notice a failed element only
    // after the whole array had ended.
    const inheritsFailFast =
      this.#definition.failFast && task.failFast !== false && !task.allowFailure;
    if (array && inheritsFailFast) links.workflow = { ...array, failFast: true };
    return withOptions(spec, { links });
  }

  #addUniqueKey(task: MemberRequest, spec: FullSpec, index: number): void {
    if (hasMaxWait(task))
      throw this.#invalid(['tasks', index, ...MAX_WAIT_PROBLEM.path], MAX_WAIT_PROBLEM.reason);
    const { unique } = spec.own;
    if (unique === null) return;

    const key = scopedKey(spec, unique.key);
    if (this.#uniqueKeys.has(key) || unique.key === this.#unique?.key) {
      const reason = `task ${task.id} repeats the unique key ${JSON.stringify(unique.key)}`;
      throw this.#invalid(['tasks', index, 'unique'], reason);
    }
    this.#uniqueKeys.add(key);
  }

  /**
   * Adds a slice to the digest once its last member has been validated. Hashing is recursive, so an
   * input that has not been validated could be nested deeply enough to overflow the stack.
   */
  #hashIfSliceEnds(index: number): void {
    const { tasks } = this.#definition;
    const start = index - (index % SLICE_TASKS);
    const end = Math.min(start + SLICE_TASKS, tasks.length);
    const isLastOfSlice = index === end - 1;
    if (isLastOfSlice) this.#digest = digestRequests(tasks.slice(start, end), this.#digest);
  }

  #addToTotals(task: MemberRequest, bytes: number, edges: number): void {
    const totals = this.#totals;
    totals.bytes += bytes;
    totals.edges += edges;
    if (task.array !== undefined) totals.elements += countElements(task.array);
    // If an array's group runs its tasks in order, a single log entry must create all elements.
    // `orderedWork` is the cost of that entry.
    totals.orderedWork += countOrderedWork(this.#deps.replica, task, bytes);

    const { id, maxBytes } = this.#options;
    if (totals.bytes > maxBytes)
      throw new QuorateError(
        'bodyTooLarge',
        `${nameRefused('workflow', id)} is larger than ${maxBytes} bytes: put the data elsewhere, or use an array`,
      );
  }

  #checkTotals(): void {
    const checkLimit = (noun: string, count: number, max: number): void => {
      if (count <= max) return;
      const reason = `it has ${count} ${noun}, and at most ${max} are allowed: split it`;
      throw this.#invalid(['tasks'], reason);
    };

    checkLimit('dependencies', this.#totals.edges, MAX_WORKFLOW_EDGES);
    checkLimit('dependencies on earlier tasks', this.#earlierIds.size, MAX_EARLIER_DEPENDENCIES);
    checkLimit('elements of arrays', this.#totals.elements, MAX_ARRAY_SIZE);
    this.#check(validateOrderedWork(this.#totals.orderedWork, 'tasks'));
  }

  /** Returns the indexes of the members, with each member after its dependencies. */
  #sortMembers(): number[] {
    const { order, cycle } = sortTopologically(this.#edges);
    if (cycle === null) return order;

    let names = cycle.map((index) => this.#definition.tasks[index]?.id);
    if (names.length > MAX_SHOWN_CYCLE)
      names = [...names.slice(0, MAX_SHOWN_CYCLE - 2), '...', names.at(-1)];
    const reason = `it forms a cycle: ${names.join(' -> ')}`;
    throw this.#invalid(['tasks', cycle[0] as number, 'dependsOn'], reason);
  }

  #check(problem: FieldProblem | null, ...prefix: FieldPath): void {
    if (problem !== null) throw this.#invalid([...prefix, ...problem.path], problem.reason);
  }

  #invalid(path: FieldPath, reason: string): QuorateError {
    const detail = `${nameRefused('workflow', this.#options.id)}: ${formatFieldProblem({ path, reason })}`;
    return new QuorateError('invalidRequest', detail, null, { path, reason });
  }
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
    const path = index < 0 ? [rejection.deadline] : ['tasks', index, rejection.deadline];
    return new QuorateError(error.code, error.message, null, { path });
  }

  if (rejection?.code !== 'dependencyNotFound') return error;
  const findDependency = (list: WorkflowDefinition['dependsOn']): number =>
    parseDependencies(list).map(dependencyId).indexOf(rejection.dependency);

  for (const [index, member] of tasks.entries()) {
    const position = findDependency(member.dependsOn);
    if (position < 0) continue;

    const siblings = tasks.toSpliced(index, 1).map((task) => task.id);
    const reason = error.message + didYouMean(rejection.dependency, siblings);
    const path = ['tasks', index, 'dependsOn', position];
    return new QuorateError(error.code, reason, null, { path });
  }

  const position = findDependency(dependsOn);
  if (position < 0) return error;
  return new QuorateError(error.code, error.message, null, { path: ['dependsOn', position] });
}

/** The states of an index during `sortTopologically`. */
const UNVISITED = 0;
const ON_PATH = 1;
const SORTED = 2;

/**
 * Orders the indexes so that each comes after those in its `edges`, and otherwise keeps their
 * order. If there is a cycle, it is returned with its first index repeated at the end.
 */
function sortTopologically(edges: readonly (readonly number[])[]) {
  const order: number[] = [];
  const states = new Uint8Array(edges.length);
  const followedEdges = new Uint32Array(edges.length);

  // This is a depth-first search. It keeps its own stack, because a chain can be very long.
  for (let root = 0; root < edges.length; root++) {
    if (states[root] === SORTED) continue;
    const path = [root];
    states[root] = ON_PATH;

    while (path.length > 0) {
      const index = path.at(-1) as number;
      const followed = followedEdges[index] as number;
      const next = edges[index]?.[followed];
      followedEdges[index] = followed + 1;

      if (next === undefined) {
        states[index] = SORTED;
        order.push(index);
        path.pop();
      } else if (states[next] === UNVISITED) {
        states[next] = ON_PATH;
        path.push(next);
      } else if (states[next] === ON_PATH) {
        return { order, cycle: [...path.slice(path.indexOf(next)), next] };
      }
    }
  }
  return { order, cycle: null };
}
