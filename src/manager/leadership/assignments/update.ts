/**
 * An *assignment* tells a worker everything that it needs to run one attempt of a task. The state
 * does not store assignments, so the leader builds each from the task and its surroundings when
 * sending it. A function named `with…` returns the extended assignment, which may be the same
 * object. A function named `add…` only changes the assignment in place.
 */
import { sameJson } from '../../../cluster/codec/json.ts';
import { getApplication } from '../../../cluster/queries/deployments/applications.ts';
import {
  findRulesVersion,
  getStepKey,
  mayBeKept,
  readHistory,
  readLastEnds,
} from '../../../cluster/queries/steps/history.ts';
import { declaresPrefetch } from '../../../cluster/queries/tasks/prefetch.ts';
import {
  getDependencyTraces,
  hasResults,
  lacksDependency,
  type Reader,
} from '../../../cluster/queries/workflows/workflows.ts';
import { getQueueSettings } from '../../../cluster/state/queues/table.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import { toWallTime } from '../../../model/dates.ts';
import type { NodeId } from '../../../model/ids.ts';
import { EMPTY_MAP } from '../../../model/options/types.ts';
import { getGroupLimits, queueOf } from '../../../model/queue.ts';
import { paceOf, toTokenBucket } from '../../../model/queues/rate-limit.ts';
import { isLongHistory } from '../../../model/steps/history.ts';
import {
  type FullTask,
  MAX_JSON_DEPTH,
  TASK_OPTIONS,
  type Task,
  type TaskSpec,
} from '../../../model/task.ts';
import { findDueTime } from '../../../model/tasks/due-time.ts';
import { hasRule } from '../../../model/versions.ts';
import { arraySize, getArrayIndex, workflowOf } from '../../../model/workflow.ts';
import { fillRun, getCombination } from '../../../model/workflow-parameters.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { countCharacters, measureJson } from '../../shared/json-size.ts';
import { measureView } from '../../shared/page-size.ts';
import { withSecrets } from './secrets.ts';
import { withInstance, withRollout } from './services.ts';
import { withVolumes } from './volumes.ts';

/**
 * Adds the parts of an assignment that depend on more than the task itself: the date of the submit,
 * the rate limits, and the task's workflow or service. May modify `given`.
 */
export function withContext(given: Assignment, spec: FullTask, reader: Reader): Assignment {
  const { state } = reader;
  const application = getApplication(state, spec);
  if (application !== '') Object.assign(given, { application });
  addPrefetch(given, spec, state);
  const assignment = spec.options.volumes.length === 0 ? given : withVolumes(given, spec, state);

  if (spec.options.kind === 'instance') return withInstance(assignment, spec, state);
  // Backups and restores of volumes share this kind. Only a restore is pinned to a node.
  if (spec.options.kind === 'backup')
    return { ...assignment, volumeTask: spec.options.pinnedNodeId === null ? 'backup' : 'restore' };
  if (spec.options.serviceId !== null) return withRollout(assignment, spec, state);
  return withJob(assignment, spec, reader);
}

function withJob(given: Assignment, spec: FullTask, { state, lookup }: Reader): Assignment {
  addSubmit(given, spec, state);
  const assignment = withDueTime(withRateLimits(given, spec, state), spec, state);
  if (spec.run.type === 'handler') addHistory(assignment, spec, { state, lookup });
  // Only a task with dependencies, or in a workflow or array, has links.
  if (spec.own.links === null) return withSecrets(assignment, spec, state);

  const dependencyTraces = getDependencyTraces({ state, lookup }, spec);
  // An array or workflow cannot finish before its tasks do, so it is still in `tasks`.
  const getParent = ({ own }: Task) => own.links?.parent && state.tasks.get(own.links.parent);
  return {
    // Parameters are filled in first: they can be part of the image name, which selects the login.
    ...withResults(withSecrets(withParents(assignment, spec, getParent), spec, state), spec, state),
    ...(dependencyTraces && { dependencyTraces }),
  };
}

/** Reading this file fails, and its name says why (cluster/commands/tasks/lost-dependencies.ts). */
const MISSING_RESULTS_FILE = '/dev/null/the-results-of-the-dependencies-are-no-longer-kept';

function withResults(assignment: Assignment, spec: TaskSpec, state: ClusterState): Assignment {
  if (!hasResults(state, spec)) return assignment;
  return spec.run.type !== 'handler' && lacksDependency(state, spec)
    ? withVariable(assignment, 'QUORATE_RESULTS_FILE', MISSING_RESULTS_FILE)
    : { ...assignment, hasResults: true };
}

/** The members of a scheduled workflow or array have its due time. */
function withDueTime(assignment: Assignment, spec: FullTask, { tasks }: ClusterState): Assignment {
  let run: TaskSpec = spec;
  while (run.own.links?.parent !== undefined) run = tasks.get(run.own.links.parent) as TaskSpec;

  const dueTime = findDueTime(run.id, run.options.scheduleId, spec.own.headers);
  if (dueTime === null) return assignment;
  if (spec.run.type !== 'handler') return withVariable(assignment, 'QUORATE_SCHEDULED_AT', dueTime);

  // A submitter may have written an impossible date into the header.
  const scheduledAt = Date.parse(dueTime);
  return Number.isNaN(scheduledAt) ? assignment : { ...assignment, scheduledAt };
}

function withVariable(assignment: Assignment, name: string, value: string): Assignment {
  const { run } = assignment;
  if (run.type === 'handler') return assignment;
  return { ...assignment, run: { ...run, env: { ...run.env, [name]: value } } };
}

/**
 * Marks a *prefetched* task, which is sent before its worker has a free slot. Also says how many
 * slots the task needs, because a worker that prefetches counts its own slots. PERF: changes the
 * assignment in place.
 */
function addPrefetch(assignment: Assignment, { options, status }: Task, state: ClusterState): void {
  if (status.prefetch === 'waiting') Object.assign(assignment, { prefetched: true });
  const { slots } = options.resources;
  if (slots === 1) return;

  const node = state.nodes.get(status.nodeId as NodeId);
  if (node !== undefined && declaresPrefetch(node)) Object.assign(assignment, { slots });
}

/** A worker reads the rest of a longer history itself, so that an update stays small. */
const FIRST_PAGE_BYTES = 32 << 10;

/**
 * Adds what the steps of a handler need, above all the *history*, which records the steps that
 * earlier attempts have run. PERF: changes the assignment in place.
 */
function addHistory(assignment: Assignment, task: Task, reader: Reader): void {
  const { backoff } = task.options;
  const stepKey = getStepKey(reader.state, task);
  if (stepKey !== task.id) Object.assign(assignment, { stepKey });
  if (!sameJson(backoff, TASK_OPTIONS.backoff)) Object.assign(assignment, { backoff });
  if (hasRule(reader.state, 'irreversibleSteps'))
    Object.assign(assignment, { allowsIrreversible: true });
  if (hasRule(reader.state, 'longStepNames')) Object.assign(assignment, { allowsLongNames: true });

  const { history: header, state } = task.status;
  Object.assign(assignment, { streamLength: header?.stream?.length ?? 0 });

  const rulesVersion = findRulesVersion(reader, task);
  if (rulesVersion !== undefined) Object.assign(assignment, { rulesVersion });

  const isEmpty = header === null || header.length + header.counts.value === 0;
  if (isEmpty) return;
  // The worker of a running attempt has its history already. The worker has to request a long
  // history anyway, and may still have the first entries from an earlier run.
  const maxBytes = state === 'running' || isLongHistory(header.length) ? 0 : FIRST_PAGE_BYTES;
  const history = readHistory(reader, task, { from: 0, valuesFrom: 0 }, maxBytes);
  Object.assign(assignment, { history });

  const previous = task.status.attempts.at(-2);
  if (state !== 'running' && mayBeKept(task, previous) && previous.nodeId === task.status.nodeId) {
    const ends = readLastEnds(reader, task, FIRST_PAGE_BYTES);
    Object.assign(assignment, { continues: { epoch: previous.epoch, ends } });
  }
}

/**
 * Adds the queue, and the details of the submit that a handler can read from its context.
 * PERF: leaves out empty fields, and modifies the assignment in place, because V8 gives each spread
 * copy with a new field a hidden class of its own.
 */
function addSubmit(
  assignment: Assignment,
  { run, options: { queue, priority }, own: { group, labels }, submitted }: FullTask,
  { clockSegments }: ClusterState,
): void {
  if (run.type !== 'handler') {
    if (queue !== '') Object.assign(assignment, { queue });
    return;
  }
  Object.assign(assignment, {
    submittedAt: toWallTime(clockSegments, submitted.at),
    ...(queue !== '' && { queue }),
    ...(group !== '' && { group }),
    ...(priority !== 0 && { priority }),
    ...(labels !== EMPTY_MAP && { labels }),
  });
}

/** Adds what a task inherits from its array and its workflow. */
export function withParents(
  assignment: Assignment,
  spec: Task,
  getParent: (task: Task) => Task | null | undefined,
): Assignment {
  const arrayIndex = getArrayIndex(spec);
  // The member of a workflow is the task itself, or the array of which the task is an element.
  const member = arrayIndex === null ? spec : (getParent(spec) as Task);
  const workflow = getParent(member);
  const { array, inputs, matrix } = workflowOf(member) ?? {};

  const values = {
    ...(workflow && workflowOf(workflow)?.parameters),
    ...(matrix && getCombination(matrix, arrayIndex as number)),
  };

  const hasValues = Object.keys(values).length > 0;
  const extended = {
    ...assignment,
    // A member's id consists of the workflow's id, one separator, and the member's name.
    ...(workflow && { workflowId: workflow.id, member: member.id.slice(workflow.id.length + 1) }),
    ...(array && { arrayIndex: arrayIndex as number, arraySize: arraySize(array) }),
  };

  if (extended.run.type === 'handler')
    return hasValues ? { ...extended, parameters: values } : extended;
  const run = hasValues ? fillRun(extended.run, values) : extended.run;
  if (inputs === undefined) return { ...extended, run };
  const env = { ...run.env, QUORATE_ARRAY_INPUT: inputs[arrayIndex as number] as string };
  return { ...extended, run: { ...run, env } };
}

function withRateLimits(assignment: Assignment, spec: TaskSpec, state: ClusterState): Assignment {
  const name = queueOf(spec);
  const settings = getQueueSettings(state.queues, name);
  const groupLimit = getGroupLimits(settings, spec.own.group).rateLimit;
  const { limitedBy } = settings;
  const shared = limitedBy === null ? null : getQueueSettings(state.queues, limitedBy);
  const sharedLimit = shared?.rateLimit ?? null;
  const sharedGroupLimit =
    shared && state.queues.sharesGroups ? getGroupLimits(shared, spec.own.group).rateLimit : null;
  if ((settings.rateLimit ?? sharedLimit ?? groupLimit ?? sharedGroupLimit) === null)
    return assignment;

  // The cluster counts the starts of a quota, such as 1,000 a day, so the worker only paces them.
  const rateLimits = [
    settings.rateLimit && {
      key: name,
      ...toTokenBucket(paceOf(settings.rateLimit)),
    },
    sharedLimit && {
      key: limitedBy ?? name,
      ...toTokenBucket(paceOf(sharedLimit)),
    },
    groupLimit && {
      key: `${name}/${spec.own.group}`,
      ...toTokenBucket(paceOf(groupLimit)),
    },
    sharedGroupLimit && {
      key: `${limitedBy}/${spec.own.group}`,
      ...toTokenBucket(paceOf(sharedGroupLimit)),
    },
  ].filter((limit) => limit !== null);
  return { ...assignment, rateLimits };
}

/** The approximate size of an assignment as JSON. */
export function assignmentBytes(assignment: Assignment): number {
  const { run, headers, labels, rateLimits, parameters, history, config } = assignment;
  const { continues, secretValues, registryLogin } = assignment;

  const parts = [
    headers,
    labels,
    rateLimits,
    parameters,
    history,
    continues,
    config,
    secretValues,
    registryLogin,
  ];

  let bytes = OVERHEAD_BYTES + measureView(run);
  for (const part of parts) {
    if (part !== undefined) bytes += measureJson(part, MAX_JSON_DEPTH, countCharacters);
  }
  return bytes + PORT_BYTES * (assignment.instance?.staticPorts?.length ?? 0);
}

const OVERHEAD_BYTES = 200;
const PORT_BYTES = 6;
