/*
 * Turns the records that were saved from a damaged disk into a valid state. Any record may be
 * missing or outdated. For example, a task may depend on another task whose record is lost, and
 * would then wait for ever. Each rule in this file restores one invariant, by failing tasks or by
 * rebuilding records from other records.
 */

import { type DeploymentHistory, listPlannedSchedules } from '../../model/deployment.ts';
import type { Event } from '../../model/event.ts';
import { type NodeId, type Revision, session, type TaskId } from '../../model/ids.ts';
import type { Node } from '../../model/node.ts';
import type { Schedule } from '../../model/schedule.ts';
import type { Instance, Service } from '../../model/service.ts';
import type { OpenWait } from '../../model/steps/stored-history.ts';
import { FINISHED, type RetainedKey, type Task, type TaskState } from '../../model/task.ts';
import { isTaskEvent } from '../../model/tasks/kind.ts';
import { withStatus } from '../../model/tasks/spec.ts';
import { type ClusterVersion, OLDEST_DATA_VERSION } from '../../model/versions.ts';
import {
  dependencyId,
  getEnding,
  memberId,
  NO_TALLY,
  type WorkflowRecord,
  workflowOf,
  workflowSize,
} from '../../model/workflow.ts';
import { decodeMeta, encodeMeta, META_KEY, rangeOf } from '../codec/records.ts';
import { NODES } from '../state/entities.ts';
import { createNodeEntry } from '../state/entries.ts';
import { createState } from '../state/state.ts';
import type { AttemptLogRecord } from '../state/steps/attempt-logs.ts';
import { Histories } from '../state/steps/histories.ts';
import { isLater, scopedKey, toClaim } from '../state/tasks/unique-keys.ts';
import type { EarlyEnd } from '../state/workflows/graph-node.ts';
import { reconcileEvents } from './events.ts';
import type { Records } from './records.ts';
import { readHistory } from './steps.ts';
import { type Counters, SalvagedTasks, type TaskLoss } from './tasks.ts';

export interface Reconciliation {
  readonly losses: readonly TaskLoss[];
  /** The unfinished tasks that the event log shows as finished. */
  readonly returned: readonly TaskId[];
  /** A sentence for each loss of something other than a known task. */
  readonly findings: readonly string[];
}

interface Context {
  readonly records: Records;
  readonly counters: Counters;
  readonly tasks: SalvagedTasks;
  readonly findings: string[];
}

/** The prefixes of the records' keys, as in state/entities.ts. */
const PREFIX = {
  attemptLogs: 'tl',
  calls: 'c',
  deployments: 'vd',
  earlyEnds: 'ge',
  instances: 'vi',
  nodes: 'n',
  retainedKeys: 'u',
  schedules: 's',
  services: 'v',
  waits: 'w',
  workflows: 'g',
} as const;

const UNREADABLE = 'its record is unreadable';

/** Replaces a lost meta record. */
export const encodeDefaultMeta = (version: ClusterVersion): Uint8Array =>
  encodeMeta({ ...createState(), version });

/**
 * Changes `records` into a valid state at `revision`, and reports what was lost. The state gets the
 * cluster version `assumedVersion` if the meta record is lost.
 */
export function reconcile(
  records: Records,
  revision: Revision,
  assumedVersion = OLDEST_DATA_VERSION,
): Reconciliation {
  const stored = records.get(META_KEY);
  const findings =
    stored === undefined ? ['the settings of the cluster have their defaults again'] : [];
  const counters: Counters = {
    ...decodeMeta(stored ?? encodeDefaultMeta(assumedVersion)),
    revision,
  };
  const countJobs = (): number =>
    Object.values(counters.counts).reduce((sum, count) => sum + count);
  const jobs = countJobs();

  const tasks = new SalvagedTasks(records, counters);
  const context = { records, counters, tasks, findings };
  // The order matters, because a task that one rule fails counts as finished for the later rules.
  const returned = failMissingTasks(context);
  failInstances(context);
  freeUniqueKeys(context);
  failOrphans(context);
  rebuildWaits(context);
  dropEarlyEnds(context);
  failMissingDependencies(context);
  rebuildWorkflowRecords(context);
  dropAttemptLogs(context);
  addNodes(context);
  updateSchedules(context);
  releasePrunedSchedules(context);

  tasks.write();
  records.set(META_KEY, encodeMeta(counters));

  if (countJobs() < jobs)
    findings.push(
      `${jobs - countJobs()} tasks are missing: finished ones, or ones that the event log does not name`,
    );
  return {
    losses: tasks.losses,
    returned: returned.filter((id) => tasks.unfinished.has(id)),
    findings,
  };
}

/**
 * Fails the tasks that are unfinished according to the event log, but have no record. Returns the
 * tasks whose record is unfinished although the event log shows that they have finished.
 */
function failMissingTasks({ records, counters, tasks }: Context): TaskId[] {
  const missing = new Map<TaskId, Event>();
  const returned = new Set<TaskId>();
  reconcileEvents(records, (event) => {
    counters.nowMs = Math.max(counters.nowMs, event.at);
    if (!isTaskEvent(event) || event.after === null) return;
    if (event.kind === 'instance') return;

    const id = event.id as TaskId;
    const hasFinished = FINISHED.has(event.after as TaskState);
    if (hasFinished || tasks.has(id)) missing.delete(id);
    else missing.set(id, event);
    if (hasFinished && tasks.unfinished.has(id)) returned.add(id);
    else returned.delete(id);
  });

  for (const [id, event] of missing) tasks.fail(id, UNREADABLE, event);
  return [...returned];
}

/** An instance needs its task, its record, and its version of the service. */
function failInstances({ records, tasks, findings }: Context): void {
  const services = new Map(
    records.entities<Service>(PREFIX.services).map(([, service]) => [service.id, service]),
  );
  const kept = new Set<TaskId>();
  for (const [key, instance] of records.entities<Instance>(PREFIX.instances)) {
    const { id, serviceId, version, failedAt } = instance;
    const hasVersion = services.get(serviceId)?.versions.some(({ number }) => number === version);
    const shouldBeUnfinished = failedAt === 0;
    const agreesWithTask = tasks.unfinished.has(id) === shouldBeUnfinished;
    if (hasVersion && agreesWithTask) kept.add(id);
    else records.set(key, null);
  }

  const missingServices = new Set<string>();
  for (const { id, options } of tasks.unfinished.values()) {
    const { kind, serviceId } = options;
    if (serviceId === null) continue;
    if (!services.has(serviceId)) missingServices.add(serviceId);
    const { beforeRolloutTaskId, preflights } = services.get(serviceId) ?? {};
    const isAwaited = beforeRolloutTaskId === id || preflights?.some(({ taskId }) => taskId === id);
    const isKnownToService = kind === 'instance' ? kept.has(id) : isAwaited;
    if (!isKnownToService) tasks.fail(id, `a record of its service ${serviceId} is unreadable`);
  }

  for (const id of missingServices) findings.push(`service ${id} is missing: apply it again`);
}

/**
 * A key has one holder and at most one waiter. If more unfinished tasks claim the key, the older
 * tasks must have finished in a record that is lost, so they are failed.
 */
function freeUniqueKeys(context: Context): void {
  const { tasks } = context;
  const claims = new Map<string, Task[]>();
  for (const task of tasks.unfinished.values()) {
    const { unique, links } = task.own;
    // A member of a workflow `lacksKey` while it neither holds its key nor waits for it.
    if (unique === null || links?.lacksKey) continue;
    const key = scopedKey(task, unique.key);
    claims.set(key, [...(claims.get(key) ?? []), task]);
  }

  for (const rivals of claims.values()) {
    rivals.sort((a, b) => (isLater(toClaim(a), toClaim(b)) ? -1 : 1));
    const newestMayBeWaiter = rivals[0]?.status.state === 'pending';
    const keptCount = newestMayBeWaiter ? 2 : 1;
    for (const { id } of rivals.slice(keptCount))
      tasks.fail(id, 'the record of its end is unreadable');
  }

  dropRetainedKeys(context, claims.keys());
}

/** A finished task may retain a key only if no unfinished or newer task has that key. */
function dropRetainedKeys({ records, tasks }: Context, claimedKeys: Iterable<string>): void {
  const takenKeys = new Set(claimedKeys);
  const newestFirst = records.entities<RetainedKey>(PREFIX.retainedKeys).reverse();
  for (const [recordKey, { key, taskId }] of newestFirst) {
    if (takenKeys.has(key) || tasks.unfinished.has(taskId)) records.set(recordKey, null);
    takenKeys.add(key);
  }
}

/** An unfinished member needs an unfinished workflow. Workflows nest, so this is repeated. */
function failOrphans({ tasks }: Context): void {
  let sizeBefore: number;
  do {
    sizeBefore = tasks.unfinished.size;
    for (const { id, own } of tasks.unfinished.values()) {
      const parent = own.links?.parent;
      if (parent !== undefined && !isUnfinishedWorkflow(tasks, parent))
        tasks.fail(id, `a record of its workflow ${parent} is unreadable`);
    }
  } while (tasks.unfinished.size !== sizeBefore);
}

function isUnfinishedWorkflow(tasks: SalvagedTasks, id: TaskId): boolean {
  return tasks.unfinished.get(id)?.options.kind === 'workflow';
}

/**
 * An early end says that a task has finished before its own dependencies (`waitsFor`). It is valid
 * only if that task is still stored as finished.
 */
function dropEarlyEnds({ records, tasks }: Context): void {
  for (const [key, { id }] of records.entities<EarlyEnd>(PREFIX.earlyEnds)) {
    if (tasks.unfinished.has(id) || !tasks.has(id)) records.set(key, null);
  }
}

/** A missing dependency counts as failed, because its dependents would wait for ever. */
function failMissingDependencies({ records, tasks }: Context): void {
  const needed = new Set<TaskId>();
  for (const task of tasks.unfinished.values()) {
    const { links } = task.own;
    if (links?.skipsDependencies) continue;
    for (const dependency of links?.dependsOn ?? []) needed.add(dependencyId(dependency));
    if (links?.joined !== undefined) needed.add(links.joined);
  }

  for (const [, { waitsFor }] of records.entities<EarlyEnd>(PREFIX.earlyEnds)) {
    for (const dependency of waitsFor) needed.add(dependency);
  }

  for (const id of needed) {
    if (tasks.find(id) === null) tasks.fail(id, UNREADABLE);
  }
}

/** Gives each unfinished workflow all its members, and a record that counts them. */
function rebuildWorkflowRecords({ records, tasks }: Context): void {
  for (const [key, { id }] of records.entities<WorkflowRecord>(PREFIX.workflows)) {
    if (!isUnfinishedWorkflow(tasks, id)) records.set(key, null);
  }

  for (const task of tasks.unfinished.values()) {
    const workflow = workflowOf(task);
    if (workflow === undefined) continue;

    const { id } = task;
    const stored = records.getEntity<WorkflowRecord>(`${PREFIX.workflows}/${id}`);
    const ids = Array.from({ length: workflowSize(workflow) }, (_, index) =>
      memberId(id, workflow, index),
    );
    // The elements of an array become tasks gradually, and the stored record may lag behind.
    const expanded = Math.max(
      ids.length - (stored?.unexpanded ?? 0),
      ids.findLastIndex((member) => tasks.has(member)) + 1,
    );

    const record: WorkflowRecord = {
      id,
      retry: null,
      stop: null,
      lastFinishedAt: 0,
      ...stored,
      ...NO_TALLY,
      causedBy: stored?.causedBy ?? null,
      notRetried: stored?.notRetried ?? 0,
      unexpanded: ids.length - expanded,
    };

    for (const member of ids.slice(0, expanded)) {
      const isUnfinishedMember = tasks.unfinished.get(member)?.own.links?.parent === id;
      if (!isUnfinishedMember) countEndedMember(tasks, record, member);
    }

    // A retry can clear the cause, so a record without a cause is not always out of date.
    const knowsAllFailures =
      stored?.failed === record.failed && stored.cancelled === record.cancelled;
    if (knowsAllFailures) record.causedBy = stored.causedBy;

    records.setEntity(`${PREFIX.workflows}/${id}`, record);
  }
}

function countEndedMember(tasks: SalvagedTasks, record: WorkflowRecord, id: TaskId): void {
  if (tasks.find(id) === null) tasks.fail(id, UNREADABLE);
  const { outcome, cause, hasRun, isAllowed } = getEnding(tasks.find(id) as Task);

  const isIdReused = tasks.unfinished.has(id);
  record[isIdReused ? 'failed' : outcome]++;
  if (hasRun) record.ran++;
  if (isAllowed) record.allowed++;

  const preventsSuccess = outcome === 'cancelled' || (outcome === 'failed' && !isAllowed);
  if (preventsSuccess) record.causedBy ??= cause;
}

/**
 * Derives the open waits from the histories. A task fails if it has missed the end of its children.
 */
function rebuildWaits({ records, tasks, counters: { nowMs } }: Context): void {
  for (const key of records.keys(rangeOf(PREFIX.waits))) records.set(key, null);

  const owners = new Set(Array.from(tasks.unfinished.values(), ({ own }) => own.links?.owner));
  const histories = new Histories();
  for (const task of tasks.unfinished.values()) {
    const { closing, suspension } = task.status;
    const waits = readHistory(records, task)?.waits ?? [];
    // A closing task does nothing but wait for its children to stop.
    const isClosing = closing !== null;
    const lacksChildren = isClosing
      ? !owners.has(task.id)
      : awaitsEndedChildren(tasks, task, waits);
    if (lacksChildren) {
      tasks.fail(task.id, 'a record of its children is unreadable');
      continue;
    }

    const isSuspended = !isClosing && (suspension?.until ?? 0) > nowMs;
    const hasMissedResume = isSuspended && waits.length === 0;
    if (hasMissedResume)
      tasks.unfinished.set(task.id, withStatus(task, { suspension: { until: nowMs } }));
    for (const wait of waits) histories.addWait(wait);
  }

  for (const [id, wait] of histories.waits()) records.setEntity(`${PREFIX.waits}/${id}`, wait);
}

function awaitsEndedChildren(
  tasks: SalvagedTasks,
  task: Task,
  waits: readonly OpenWait[],
): boolean {
  // Ended children are expected if the next attempt will retry them.
  if (task.status.history?.retriesChildren) return false;
  return waits.some(({ workflowId }) => workflowId !== null && !tasks.unfinished.has(workflowId));
}

function dropAttemptLogs({ records, tasks }: Context): void {
  for (const [key, [id]] of records.entities<AttemptLogRecord>(PREFIX.attemptLogs)) {
    if (!tasks.unfinished.has(id)) records.set(key, null);
  }
}

/**
 * An open attempt needs a live node, so a missing or lost node is added again. If that node's
 * worker does not return, the leader will lose the node and end the attempt in the usual way.
 */
function addNodes({ records, counters, tasks }: Context): void {
  const nodes = new Map(records.entities<Node>(PREFIX.nodes).map(([, node]) => [node.id, node]));
  for (const node of nodes.values())
    counters.session = session(Math.max(counters.session, node.session));

  // This empty state only collects the nodes, because `NODES` encodes those of a state.
  const collector = createState();
  const added = collector.dirty.nodes;
  for (const { options, status } of tasks.unfinished.values()) {
    const id = status.nodeId as NodeId;
    const isOnNode = status.state !== 'pending' && status.revocation === null;
    if (!isOnNode || added.has(id)) continue;

    const node = nodes.get(id);
    const outlivesNode = options.kind === 'instance' && !options.exclusive;
    const hasValidNode = node !== undefined && (node.state !== 'lost' || outlivesNode);
    if (hasValidNode) continue;

    counters.session = session(counters.session + 1);
    const state = node?.draining ? 'draining' : 'ready';
    added.set(id, createNodeEntry({ ...node, id, state, session: counters.session }, null));
  }

  records.write(NODES.takeDirty(collector));
}

/** A schedule must not wait for a run that will never end. */
function updateSchedules({ records, counters, tasks }: Context): void {
  for (const [key, schedule] of records.entities<Schedule>(PREFIX.schedules)) {
    counters.nowMs = Math.max(counters.nowMs, schedule.exhaustedAt ?? 0);
    if (schedule.activeTaskId !== null && !tasks.unfinished.has(schedule.activeTaskId))
      records.setEntity(key, { ...schedule, activeTaskId: null });
  }
}

/** A schedule would never run again if the deployment that holds it back were lost. */
function releasePrunedSchedules({ records, findings }: Context): void {
  const histories = records.entities<DeploymentHistory>(PREFIX.deployments);
  const planned = new Set(histories.flatMap(([, { plan }]) => listPlannedSchedules(plan)));
  for (const [key, schedule] of records.entities<Schedule>(PREFIX.schedules)) {
    if (!schedule.isPruned || planned.has(schedule.id)) continue;
    records.setEntity(key, { ...schedule, isPruned: false });
    findings.push(
      `the deployment that holds back schedule ${schedule.id} is missing: apply its file again`,
    );
  }
}
