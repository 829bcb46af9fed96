import type { Event } from '../../model/event.js';
import { type NodeId, type Revision, session, type TaskId } from '../../model/ids.js';
import { isTaskEvent } from '../../model/kind.js';
import {
  FINISHED,
  type Node,
  type RetainedKey,
  type Task,
  type TaskState,
} from '../../model/model.js';
import type { Schedule } from '../../model/schedule.js';
import type { Instance, Service } from '../../model/service.js';
import { withStatus } from '../../model/spec.js';
import { OLDEST_VERSION } from '../../model/versions.js';
import {
  dependencyId,
  getEnding,
  memberId,
  NO_TALLY,
  type WorkflowRecord,
  workflowOf,
  workflowSize,
} from '../../model/workflow.js';
import { decodeMeta, encodeMeta, META_KEY, rangeOf } from '../codec/records.js';
import { NODES } from '../state/entities.js';
import { createNodeEntry } from '../state/entries.js';
import type { EarlyEnd } from '../state/graph.js';
import type { AttemptLogRecord } from '../state/history/attempt-logs.js';
import { Histories } from '../state/history/histories.js';
import { createState } from '../state/state.js';
import { isLater, scopedKey, toClaim } from '../state/unique-keys.js';
import { reconcileEvents } from './events.js';
import { readHistory } from './histories.js';
import type { Records } from './records.js';
import { type Counters, SalvagedTasks, type TaskLoss } from './tasks.js';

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

const UNREADABLE = 'its record is unreadable';

/** Replaces a lost meta record. The cluster's version is unknown, so it is the oldest possible. */
export const encodeDefaultMeta = (): Uint8Array =>
  encodeMeta({ ...createState(), version: OLDEST_VERSION });

/**
 * Turns the records that were saved from a damaged disk into a valid state at `revision`. Any
 * record may be missing or outdated. For example, a task may depend on a task whose pack is lost.
 * Each rule below restores one invariant, by failing tasks or by rebuilding records from others.
 */
export function reconcile(records: Records, revision: Revision): Reconciliation {
  const stored = records.get(META_KEY);
  const findings =
    stored === undefined ? ['the settings of the cluster have their defaults again'] : [];
  const counters: Counters = { ...decodeMeta(stored ?? encodeDefaultMeta()), revision };
  const countJobs = (): number =>
    Object.values(counters.counts).reduce((sum, count) => sum + count);
  const jobs = countJobs();

  const tasks = new SalvagedTasks(records, counters);
  const context = { records, counters, tasks, findings };
  const returned = failMissingTasks(context);
  for (const rule of [
    failInstances,
    freeUniqueKeys,
    failOrphans,
    rebuildWaits,
    addDependencies,
    countMembers,
    dropAttemptLogs,
    addNodes,
    updateSchedules,
  ])
    rule(context);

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
  const services = new Map(records.entities<Service>('v').map(([, each]) => [each.id, each]));
  const kept = new Set<TaskId>();
  for (const [key, { id, serviceId, version, failedAt }] of records.entities<Instance>('vi')) {
    const hasVersion = services.get(serviceId)?.versions.some(({ number }) => number === version);
    if (hasVersion && tasks.unfinished.has(id) === (failedAt === 0)) kept.add(id);
    else records.set(key, null);
  }

  const lost = new Set<string>();
  for (const {
    id,
    options: { kind, serviceId },
  } of tasks.unfinished.values()) {
    if (serviceId === null) continue;
    if (!services.has(serviceId)) lost.add(serviceId);
    const { beforeRolloutTaskId, preflights } = services.get(serviceId) ?? {};
    const isAwaited = beforeRolloutTaskId === id || preflights?.some(({ taskId }) => taskId === id);
    if (kind === 'instance' ? !kept.has(id) : !isAwaited)
      tasks.fail(id, `a record of its service ${serviceId} is unreadable`);
  }

  for (const id of lost) findings.push(`service ${id} is missing: apply it again`);
}

/**
 * A key has one holder and at most one waiter. If more unfinished tasks claim the key, the older
 * tasks must have finished in a record that is lost, so they are failed.
 */
function freeUniqueKeys({ records, tasks }: Context): void {
  const claims = new Map<string, Task[]>();
  for (const task of tasks.unfinished.values()) {
    const { unique, links } = task.own;
    if (unique === null || links?.lacksKey) continue;
    const key = scopedKey(task, unique.key);
    claims.set(key, [...(claims.get(key) ?? []), task]);
  }

  for (const rivals of claims.values()) {
    rivals.sort((a, b) => (isLater(toClaim(a), toClaim(b)) ? -1 : 1));
    for (const { id } of rivals.slice(rivals[0]?.status.state === 'pending' ? 2 : 1))
      tasks.fail(id, 'the record of its end is unreadable');
  }

  for (const [name, { key, taskId }] of records.entities<RetainedKey>('u').reverse()) {
    if (claims.has(key) || tasks.unfinished.has(taskId)) records.set(name, null);
    claims.set(key, []);
  }
}

/** An unfinished member needs an unfinished workflow. Workflows nest, so this is repeated. */
function failOrphans({ tasks }: Context): void {
  for (let size = -1; size !== tasks.unfinished.size; ) {
    size = tasks.unfinished.size;
    for (const {
      id,
      own: { links },
    } of tasks.unfinished.values())
      if (
        links?.parent !== undefined &&
        tasks.unfinished.get(links.parent)?.options.kind !== 'workflow'
      )
        tasks.fail(id, `a record of its workflow ${links.parent} is unreadable`);
  }
}

/** A missing dependency counts as failed, because its dependents would wait for ever. */
function addDependencies({ records, tasks }: Context): void {
  const needed = new Set<TaskId>();
  for (const {
    own: { links },
  } of tasks.unfinished.values()) {
    for (const each of links?.dependsOn ?? []) needed.add(dependencyId(each));
    if (links?.joined !== undefined) needed.add(links.joined);
  }

  for (const [key, { id, waitsFor }] of records.entities<EarlyEnd>('ge'))
    if (tasks.unfinished.has(id) || !tasks.has(id)) records.set(key, null);
    else for (const each of waitsFor) needed.add(each);

  for (const id of needed) if (tasks.find(id) === null) tasks.fail(id, UNREADABLE);
}

/** Gives each unfinished workflow all its members, and a record that counts them. */
function countMembers({ records, tasks }: Context): void {
  for (const [key, { id }] of records.entities<WorkflowRecord>('g'))
    if (tasks.unfinished.get(id)?.options.kind !== 'workflow') records.set(key, null);

  for (const task of tasks.unfinished.values()) {
    const workflow = workflowOf(task);
    if (workflow === undefined) continue;

    const { id } = task;
    const stored = records.getEntity<WorkflowRecord>(`g/${id}`);
    const ids = Array.from({ length: workflowSize(workflow) }, (_, index) =>
      memberId(id, workflow, index),
    );
    const expanded = Math.max(
      ids.length - (stored?.unexpanded ?? 0),
      ids.findLastIndex((each) => tasks.has(each)) + 1,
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

    for (const each of ids.slice(0, expanded)) {
      if (tasks.unfinished.get(each)?.own.links?.parent === id) continue;
      if (tasks.find(each) === null) tasks.fail(each, UNREADABLE);
      const { outcome, cause, hasRun, isAllowed } = getEnding(tasks.find(each) as Task);
      // Another task may have the id by now.
      record[tasks.unfinished.has(each) ? 'failed' : outcome]++;
      record.ran += Number(hasRun);
      record.allowed += Number(isAllowed);
      if (outcome === 'cancelled' || (outcome === 'failed' && !isAllowed))
        record.causedBy ??= cause;
    }

    records.setEntity(`g/${id}`, record);
  }
}

/**
 * Derives the open waits from the histories. A task fails if it has missed the end of its children.
 */
function rebuildWaits({ records, tasks, counters: { nowMs } }: Context): void {
  for (const key of records.keys(rangeOf('w'))) records.set(key, null);

  const owners = new Set(Array.from(tasks.unfinished.values(), ({ own }) => own.links?.owner));
  const histories = new Histories();
  for (const task of tasks.unfinished.values()) {
    const { closing, history, suspension } = task.status;
    const waits = readHistory(records, task)?.waits ?? [];
    const lacksChildren =
      closing === null
        ? !history?.retriesChildren &&
          waits.some(({ workflowId }) => workflowId !== null && !tasks.unfinished.has(workflowId))
        : !owners.has(task.id);

    if (lacksChildren) tasks.fail(task.id, 'a record of its children is unreadable');
    // The stored time may be older than the moment at which the task was resumed.
    else if (closing === null && waits.length === 0 && (suspension?.until ?? 0) > nowMs)
      tasks.unfinished.set(task.id, withStatus(task, { suspension: { until: nowMs } }));
    else for (const wait of waits) histories.addWait(wait);
  }

  for (const [id, wait] of histories.waits()) records.setEntity(`w/${id}`, wait);
}

function dropAttemptLogs({ records, tasks }: Context): void {
  for (const [key, [id]] of records.entities<AttemptLogRecord>('tl'))
    if (!tasks.unfinished.has(id)) records.set(key, null);
}

/** An open attempt needs a live node, whose loss then ends it in the usual way. */
function addNodes({ records, counters, tasks }: Context): void {
  const nodes = new Map(records.entities<Node>('n').map(([, node]) => [node.id, node]));
  for (const node of nodes.values())
    counters.session = session(Math.max(counters.session, node.session));

  const added = createState();
  for (const {
    options,
    status: { state, nodeId, revocation },
  } of tasks.unfinished.values()) {
    const id = nodeId as NodeId;
    if (state === 'pending' || revocation !== null || added.nodes.has(id)) continue;
    const node = nodes.get(id);
    const outlivesNode = options.kind === 'instance' && !options.exclusive;
    if (node !== undefined && (node.state !== 'lost' || outlivesNode)) continue;

    counters.session = session(counters.session + 1);
    added.nodes.set(
      id,
      createNodeEntry(
        { ...node, id, state: node?.draining ? 'draining' : 'ready', session: counters.session },
        null,
      ),
    );
  }

  records.write(NODES.records(added));
}

/** A schedule must not wait for a run that will never end. */
function updateSchedules({ records, counters, tasks }: Context): void {
  for (const [key, schedule] of records.entities<Schedule>('s')) {
    counters.nowMs = Math.max(counters.nowMs, schedule.exhaustedAt ?? 0);
    if (schedule.activeTaskId !== null && !tasks.unfinished.has(schedule.activeTaskId))
      records.setEntity(key, { ...schedule, activeTaskId: null });
  }
}
