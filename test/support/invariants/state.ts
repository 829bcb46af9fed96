import {
  decodePack,
  decodeRecord,
  groupStart,
  PAYLOAD_RANGE,
  payloadKey,
} from '../../../src/cluster/codec/records.ts';
import { listOpenChildren } from '../../../src/cluster/queries/steps/history.ts';
import type { Archive } from '../../../src/cluster/state/archives.ts';
import { indexedPairs } from '../../../src/cluster/state/nodes/label-index.ts';
import { addDevices } from '../../../src/cluster/state/nodes/placement.ts';
import { dueAt, sameRequirements } from '../../../src/cluster/state/queues/waiting-tasks.ts';
import {
  diskBytes,
  droppableBytes,
  nodeBytes,
  optionsBytes,
  optionsText,
  retainedKeyBytes,
  scheduleBytes,
  taskBytes,
  waitBytes,
} from '../../../src/cluster/state/sizes.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../../src/cluster/state/state.ts';
import type { DroppedHistory } from '../../../src/cluster/state/steps/histories.ts';
import { nextDeadline } from '../../../src/cluster/state/tasks/deadlines.ts';
import { sumOutcomes } from '../../../src/cluster/state/tasks/finished.ts';
import { hasTexts } from '../../../src/cluster/state/tasks/inputs-on-disk.ts';
import { headBytes, type PackSummary } from '../../../src/cluster/state/tasks/pack-header.ts';
import { payloadsOf } from '../../../src/cluster/state/tasks/payloads.ts';
import { scopedKey } from '../../../src/cluster/state/tasks/unique-keys.ts';
import { queueOf } from '../../../src/model/queue.ts';
import { getWaitingRun, isDeferred } from '../../../src/model/schedule.ts';
import { hasUndoBegun } from '../../../src/model/steps/undo.ts';
import { FINISHED, NEW_STATUS, OWN_OPTIONS, SHARED_OPTIONS } from '../../../src/model/task.ts';
import { isFree, MAX_RETAINED_ATTEMPTS, mayRunAgain } from '../../../src/model/tasks/attempts.ts';
import { isBeforeRollout } from '../../../src/model/tasks/kind.ts';
import { invariant } from '../../../src/model/util/invariant.ts';
import { addToSum } from '../../../src/model/util/multimap.ts';
import { checkGraph } from './graph.ts';
import { checkNamedQueues } from './queues.ts';
import { checkQueues } from './scheduling.ts';
import { checkSignals } from './signals.ts';
import { checkKinds } from './task-kinds.ts';

/** Checks what must hold after every batch. Throws InvariantError. */
export function checkInvariants(state: ClusterState): void {
  checkTasks(state);
  checkNodes(state);
  checkQueues(state);
  checkNamedQueues(state);
  checkKinds(state);
  checkPacks(state);
  checkSharedOptions(state);
  checkDeadlines(state);
  checkUniques(state);
  checkSchedules(state);
  checkGraph(state);
  checkUsage(state);
  checkWaits(state);
}

/** Checks that stored payloads and the references of stored tasks match one to one. */
export function checkPayloads(records: ReadonlyMap<string, Uint8Array>): void {
  const unused = new Set([...records.keys()].filter((key) => key.startsWith(PAYLOAD_RANGE.gte)));
  const byOwner = Map.groupBy(unused, (key) => key.slice(0, payloadKey(0).length));
  const claim = ({ id, length, counts }: DroppedHistory): void => {
    const found = byOwner.get(payloadKey(id))?.filter((key) => unused.delete(key)).length ?? 0;
    const expected = Object.values(counts).reduce((sum, rows) => sum + 2 * rows, length);
    invariant(found === expected, 'no record of a history is lost or shared', id, found, expected);
  };

  for (const [key, value] of records) {
    if (key.startsWith('wd/')) claim(decodeRecord(value, key));
    if (key.startsWith('ta/')) {
      const { payload } = decodeRecord<Archive>(value, key);
      invariant(unused.delete(payloadKey(payload.id)), 'no archive is lost or shared', key);
    }
    if (!key.startsWith('t/') && !key.startsWith('f/')) continue;
    for (const task of decodePack(value)) {
      if (task.status.history !== null) {
        claim(task.status.history);
        checkSignals(records, task.status.history);
      }
      for (const { id } of payloadsOf(task))
        invariant(unused.delete(payloadKey(id)), 'no payload is lost or shared', task.id);
    }
  }

  invariant(unused.size === 0, 'no payload is left behind', [...unused].join());
}

function checkWaits({ histories, tasks, nowMs }: ClusterState): void {
  for (const [id, { taskId, workflowId }] of histories.waits()) {
    const status = tasks.get(taskId)?.status;
    invariant(status?.closing === null, 'an open wait belongs to a task that can run', id);
    invariant(
      workflowId === null || tasks.has(workflowId) || status.history?.retriesChildren === true,
      'a wait ends with its children',
      id,
    );
  }

  for (const { id, status } of tasks.values())
    if (status.closing === null && (status.suspension?.until ?? 0) > nowMs)
      invariant(histories.countWaits(id) > 0, 'a suspended task waits for something', id);
}

function checkUsage(state: ClusterState): void {
  const check = <Thing>(
    what: string,
    counted: number,
    things: Iterable<Thing>,
    sizeOf: (thing: Thing) => number,
  ): void => {
    let bytes = 0;
    for (const thing of things) bytes += sizeOf(thing);
    invariant(counted === bytes, 'the counted size is the sum of all sizes', what, counted, bytes);
  };

  const { usage, nodes, schedules, uniqueKeys, finished } = state;
  check('tasks of services', usage.serviceTaskBytes, state.tasks.values(), (task) =>
    task.options.serviceId === null ? 0 : taskBytes(task),
  );
  check('tasks', usage.taskBytes, state.tasks.values(), (task) => taskBytes(task));
  check('payloads', usage.payloadBytes, state.tasks.values(), diskBytes);
  check('droppable', usage.droppableBytes, state.tasks.values(), droppableBytes);
  check('own options', usage.droppableWithOptions, state.tasks.values(), (task) =>
    Number(droppableBytes(task) > 0 && task.own !== OWN_OPTIONS),
  );
  check('sharing', state.tasks.sharingCount, state.tasks.inspect().packs.values(), (first) => {
    const batches: number[] = [];
    for (let task: typeof first | null = first; task !== null; task = task.nextInPack)
      batches.push(task.submitted.revision);
    return batches.length - new Set(batches).size;
  });
  check('texts', usage.textBytes, state.tasks.values(), droppableBytes);
  check('held texts', state.tasks.texts.heldBytes, state.tasks.values(), (task) =>
    hasTexts(task) ? droppableBytes(task) : 0,
  );

  const byQueue = new Map<string, number>();
  for (const task of state.tasks.values())
    if (task.options.serviceId === null)
      addToSum(byQueue, task.schedulingClass.queue, taskBytes(task));
  const counted = state.queueUsage.taskBytes;
  invariant(
    counted.size === byQueue.size &&
      [...byQueue].every(([name, bytes]) => counted.get(name) === bytes),
    'the size of a queue is that of its tasks',
  );

  check('waits', state.histories.bytes, state.histories.waits(), ([, wait]) => waitBytes(wait));
  check('nodes', usage.nodeBytes, nodes.values(), nodeBytes);
  check('schedules', schedules.bytes, schedules.values(), (schedule) => scheduleBytes(schedule));
  check('unique keys', uniqueKeys.retainedBytes, uniqueKeys.retained, retainedKeyBytes);
  check('finished packs', finished.headBytes, finished.heads, headBytes);
}

function checkSchedules({ schedules, deployments, nowMs }: ClusterState): void {
  const waking = new Set(
    [...schedules.due(Number.MAX_VALUE, Number.MAX_VALUE)].map(({ id }) => id),
  );
  for (const schedule of schedules.values()) {
    const { id, waitingRuns, dueAt, exhaustedAt, lastDueAt, task } = schedule;
    invariant(
      schedules.get(id)?.id === id && task.id === '',
      'a schedule is found under its id, and its task has none yet',
      id,
    );
    invariant(
      (dueAt === null) === (exhaustedAt !== null),
      'a schedule has a next due time, or is over',
      id,
      dueAt,
      exhaustedAt,
    );
    invariant(
      exhaustedAt === null || exhaustedAt <= nowMs,
      'no schedule is over before its time',
      id,
      exhaustedAt,
    );
    invariant(
      dueAt === null || lastDueAt === null || dueAt > lastDueAt,
      'no due time comes twice',
      id,
      dueAt,
      lastDueAt,
    );
    const { plan } = deployments.byApplication.get(schedule.task.options.application) ?? {};
    invariant(
      !schedule.isPruned ||
        plan?.prunedSchedules.includes(id) === true ||
        plan?.schedules.some((pending) => pending.schedule.id === id) === true,
      'only a deployment holds a schedule back',
      id,
    );
    invariant(
      waking.delete(id) ===
        (!schedule.isPruned &&
          ((dueAt === null ? waitingRuns.length === 0 : !isDeferred(schedule)) ||
            getWaitingRun(schedule) !== undefined)),
      'the leader finds each schedule that has something left to do',
      id,
    );
  }
  invariant(waking.size === 0, 'only schedules come due', [...waking].join());
}

function checkUniques(state: ClusterState): void {
  const { uniqueKeys, nowMs } = state;
  const keys = new Map<string, number>();
  for (const task of state.tasks.values()) {
    const { id } = task;
    const { unique } = task.own;
    if (unique === null || task.own.links?.lacksKey) continue;

    const key = scopedKey(task, unique.key);
    keys.set(key, (keys.get(key) ?? 0) + 1);
    const holder = uniqueKeys.getHolder(key, nowMs);
    const isHeldByOther = holder?.taskId !== id;
    invariant(
      holder?.retained === null && (!isHeldByOther || uniqueKeys.getWaiter(key) === id),
      'an unfinished task has its unique key, or waits for it',
      id,
      key,
    );
    invariant(
      !isHeldByOther || task.status.state === 'pending',
      'of tasks with one unique key one is tried at a time',
      id,
      key,
    );
  }

  for (const [key, alive] of keys)
    invariant(
      alive === (uniqueKeys.getWaiter(key) === null ? 1 : 2),
      'a unique key has one task, and one at most that waits for its end',
      key,
    );
  invariant(
    uniqueKeys.size === keys.size + uniqueKeys.retained.length,
    'a unique key is known as long as it is taken',
    uniqueKeys.size,
    keys.size,
  );
}

function checkDeadlines(state: ClusterState): void {
  let withDeadline = 0;
  for (const task of state.tasks.values()) {
    const atMs = nextDeadline(task)?.at ?? null;
    invariant(
      state.deadlines.get(task.id) === atMs,
      'the next deadline of every unfinished task is known',
      task.id,
      atMs,
    );
    if (atMs !== null) withDeadline++;
  }
  invariant(
    state.deadlines.size === withDeadline,
    'only unfinished tasks have deadlines',
    state.deadlines.size,
    withDeadline,
  );
}

function checkTasks(state: ClusterState): void {
  const alive = { pending: 0, assigned: 0, running: 0, succeeded: 0, failed: 0, cancelled: 0 };
  const epochs = new Set<number>();
  const indexes = new Set<number>();
  for (const task of state.tasks.values()) {
    const { id } = task;
    invariant(state.tasks.get(id) === task, 'a task is found under its id', id);
    invariant(
      !FINISHED.has(task.status.state) &&
        task.status.finishedSeq === 0 &&
        task.status.finishedAt === null &&
        (task.status.result === null || task.status.stuckAt > 0 || task.status.closing !== null),
      'only unfinished tasks are in memory',
      id,
      task.status.state,
    );

    if (task.options.kind === 'job') alive[task.status.state]++;
    invariant(
      task.queuedSeq >= 1 && task.queuedSeq <= state.queuedSeq && !indexes.has(task.queuedSeq),
      'every task has a place of its own in the order',
      id,
      task.queuedSeq,
    );
    indexes.add(task.queuedSeq);

    checkAttempts(state, task, epochs);
    invariant(
      task.status.closing === null ||
        (task.status.state === 'pending' && listOpenChildren(state, task).length > 0),
      'a closing task waits for children',
      id,
    );

    if (task.status.state === 'pending') {
      invariant(
        task.status.nodeId === null &&
          (!task.status.cancelRequested || task.status.inProgress || state.graph.workflows.has(id)),
        'a pending task is on no node, and has no pending cancel',
        id,
      );
      invariant(
        state.graph.nodes.get(id)?.isUnsettled === true ||
          (state.uniqueKeys.getPredecessor(task) !== null || state.graph.holds(task)
            ? task.queued === 'blocked'
            : isInItsQueue(state, task)),
        'a pending task is in the right queue, or waits for another to end',
        id,
        task.queued,
        dueAt(task),
        state.nowMs,
      );
    } else {
      invariant(task.queued === 'no', 'only pending tasks are queued', id, task.queued);
      invariant(
        task.status.nodeId !== null &&
          (state.nodes.get(task.status.nodeId)?.assigned.get(id) === task) ===
            (task.status.revocation === null) &&
          state.revoked.has(task) === (task.status.revocation !== null),
        'an assigned task is on its node, or else its lease is revoked',
        id,
        task.status.nodeId,
      );
    }

    invariant(
      sameRequirements(task, task.schedulingClass) &&
        state.queues.classes.get(task.schedulingClass.key) === task.schedulingClass,
      'a task shares its scheduling class',
      id,
    );
  }

  const { counts } = state;
  for (const name of ['pending', 'assigned', 'running'] as const)
    invariant(
      counts[name] === alive[name],
      'the counts have exactly the jobs',
      name,
      counts[name],
      alive[name],
    );
  checkFinished(state);
}

function isInItsQueue({ queues, nowMs }: ClusterState, task: TaskEntry): boolean {
  if (task.queued === 'delayed') return dueAt(task) > nowMs || queues.hasDueBacklog;
  return task.queued !== 'no' && task.queued !== 'blocked' && dueAt(task) <= nowMs;
}

function checkFinished({ counts, finished, finishedSeq }: ClusterState): void {
  const { byQueue, dirty, unflushed, heads, emptyHeads } = finished;
  for (const outcome of ['succeeded', 'failed', 'cancelled'] as const) {
    const sum = [...byQueue.values()].reduce((total, queue) => total + queue[outcome], 0);
    invariant(sum === counts[outcome], 'the queues have all finished tasks', outcome, sum);
  }

  invariant(finished.index.size >= sumOutcomes(counts), 'the index has every finished task');
  invariant((heads.at(-1)?.last ?? 0) <= finishedSeq, 'no pack is ahead of the counter');
  invariant(
    heads.filter(({ groups }) => groups.length === 0).length === emptyHeads,
    'deleted packs are counted',
  );
  for (const [first, pack] of dirty)
    invariant(pack === (unflushed.get(first) ?? null), 'memory has the unwritten packs', first);
  for (const first of finished.cache.packs.keys()) {
    const isStored = !unflushed.has(first) && !dirty.has(first);
    invariant(isStored, 'the cache has no pack that has changed', first);
  }
  const { open } = finished;
  invariant(open === null || unflushed.get(open.header.first) === open, 'memory has the open pack');

  for (let index = 1; index < heads.length; index++) {
    const [before, head] = [heads[index - 1] as PackSummary, heads[index] as PackSummary];
    invariant(
      head.first > before.last && head.fromMs >= before.untilMs && head.untilMs >= head.fromMs,
      'packs lie in order',
      index,
    );
  }
}

function checkAttempts(state: ClusterState, task: TaskEntry, epochs: Set<number>): void {
  const { id } = task;
  const { attempts } = task.status;
  const spent = attempts.reduce((sum, { outcome }) => sum + (isFree(outcome) ? 0 : 1), 0);
  // A full state drops earlier attempts.
  const dropped = (attempts[0]?.attempt ?? 1) - 1;
  const isCountExact =
    attempts.length <= MAX_RETAINED_ATTEMPTS && task.status.attempt === dropped + spent;
  const maxAttempts = task.options.maxAttempts + (hasUndoBegun(task) ? 1 : 0);
  const isValidAfterRetry =
    task.status.retriedAt > 0 &&
    attempts.length <= MAX_RETAINED_ATTEMPTS &&
    task.status.attempt - task.status.lostAttempts <= maxAttempts;
  invariant(
    isCountExact || isValidAfterRetry,
    'the last attempts are kept, and each counts unless it was returned',
    id,
    attempts.length,
    spent,
    task.status.attempt,
  );

  // EXCUSE(rerun-of-a-single-attempt)
  const survivesLoss = mayRunAgain(task) || isBeforeRollout(task.options);
  // EXCUSE(losses-before-a-step) and EXCUSE(lost-prefetched-task)
  const excusedLosses = Math.max(
    task.status.history?.lostBefore ?? 0,
    Number(task.status.prefetch === 'lost'),
  );
  invariant(
    task.status.attempt - task.status.lostAttempts <= Math.max(1, maxAttempts) &&
      task.status.lostAttempts - excusedLosses <= (survivesLoss ? task.options.maxLostAttempts : 0),
    'no more attempts than allowed',
    id,
    task.status.attempt,
  );

  let previousEpoch = 0;
  attempts.forEach((attempt, i) => {
    invariant(
      attempt.epoch > previousEpoch && attempt.epoch <= state.epoch && !epochs.has(attempt.epoch),
      'every attempt has an epoch of its own, larger than the last',
      id,
      attempt.epoch,
      previousEpoch,
      state.epoch,
    );
    previousEpoch = attempt.epoch;
    epochs.add(attempt.epoch);

    const open = task.status.state !== 'pending' && i === attempts.length - 1;
    invariant(
      (attempt.outcome === null) === open && (attempt.finishedAt === null) === open,
      'only the current attempt is open',
      id,
      attempt.epoch,
      attempt.outcome,
    );
    invariant(
      !open ||
        (attempt.epoch === task.status.epoch &&
          attempt.nodeId === task.status.nodeId &&
          (attempt.startedAt !== null) === (task.status.state === 'running')),
      'the open attempt is the current one',
      id,
      attempt.epoch,
    );
  });

  invariant(
    attempts.length === 0 ? task.status.epoch === 0 : task.status.epoch === previousEpoch,
    'the epoch of a task is that of its last attempt',
    id,
    task.status.epoch,
    previousEpoch,
  );
}

function checkNodes(state: ClusterState): void {
  const sessions = new Set<number>();
  let labels = 0;
  for (const [id, node] of state.nodes) {
    invariant(node.id === id, 'a node is found under its id', id, node.id);
    invariant(
      node.session >= 1 && node.session <= state.session && !sessions.has(node.session),
      'every registration has a session of its own',
      id,
      node.session,
    );
    sessions.add(node.session);

    invariant(
      node.state === 'lost'
        ? [...node.assigned.values()].every(
            ({ options }) => options.kind === 'instance' && !options.exclusive,
          )
        : (node.state === 'draining') === node.draining,
      'a lost node has only instances, and any other is draining if requested',
      id,
      node.state,
    );

    checkUsed(state, node);
    for (const [name, count] of node.usedHandlers ?? [])
      invariant(
        count ===
          [...node.assigned.values()].filter(
            (task) => task.run.type === 'handler' && task.run.name === name,
          ).length,
        'a node counts the attempts of its handlers',
        id,
        name,
      );

    for (const [label, value] of indexedPairs(node)) {
      labels++;
      invariant(
        state.labels.get(label)?.get(value)?.has(node) === true,
        'a node is found by its labels and handlers',
        id,
        label,
      );
    }
  }

  for (const values of state.labels.values()) {
    invariant(values.size > 0, 'the index of labels holds no empty sets');
    for (const nodes of values.values()) {
      invariant(nodes.size > 0, 'the index of labels holds no empty sets');
      labels -= nodes.size;
    }
  }
  invariant(labels === 0, 'the index of labels holds what nodes have, no more', labels);
}

function checkScope({ id, queues, assigned }: NodeEntry): void {
  if (queues === undefined) return;
  const isCovered = (name: string): boolean =>
    queues.some((pattern) =>
      pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern,
    );

  for (const task of assigned.values()) {
    const names = [queueOf(task), ...task.options.volumes.map(({ name }) => name)];
    if (task.run.type === 'handler') names.push(task.run.name);
    invariant(names.every(isCovered), 'a node holds no attempt outside its scope', id, task.id);
  }
}

function checkUsed(state: ClusterState, node: NodeEntry): void {
  checkScope(node);
  const sum = { cpuMillis: 0, memoryMiB: 0, slots: 0 };
  const devices = new Map<string, number>();
  let previousEpoch = 0;
  for (const [id, task] of node.assigned) {
    invariant(
      state.tasks.get(id) === task && task.status.nodeId === node.id,
      'a node holds only its own unfinished tasks',
      node.id,
      id,
    );
    invariant(
      task.status.epoch > previousEpoch,
      'tasks of a node are in order of epoch',
      node.id,
      id,
      task.status.epoch,
      previousEpoch,
    );
    previousEpoch = task.status.epoch;

    invariant(
      task.status.quarantinedUntil <= state.nowMs ||
        [...node.assigned.values()].every(
          (other) => other === task || (state.version.number > 1 && other.options.kind !== 'job'),
        ),
      'no other job runs beside a quarantined task',
      node.id,
      id,
      node.assigned.size,
    );

    sum.cpuMillis += task.options.resources.cpuMillis;
    sum.memoryMiB += task.options.resources.memoryMiB;
    sum.slots += task.options.resources.slots;
    addDevices(devices, task.options.devices, 1);
  }

  for (const name of ['cpuMillis', 'memoryMiB', 'slots'] as const)
    invariant(
      node.used[name] === sum[name],
      'a node uses what its tasks were promised',
      node.id,
      name,
      node.used[name],
      sum[name],
    );
  for (const kind of new Set([...devices.keys(), ...node.usedDevices.keys()]))
    invariant(
      node.usedDevices.get(kind) === devices.get(kind),
      'a node uses the devices that its tasks were promised',
      node.id,
      kind,
    );
}

function checkPacks({ tasks }: ClusterState): void {
  let count = 0;
  for (const [pack, first] of tasks.inspect().packs)
    for (let task: TaskEntry | null = first; task !== null; task = task.nextInPack) {
      invariant(
        tasks.get(task.id) === task &&
          (pack === groupStart(task.queuedSeq) || pack === -task.queuedSeq),
        'a pack holds its own unfinished tasks',
        pack,
        task.id,
      );
      count++;
    }
  invariant(count === tasks.size, 'every unfinished task is in its pack', count, tasks.size);
}

function checkSharedOptions({ tasks, optionPool }: ClusterState): void {
  const byText = new Map([['', SHARED_OPTIONS]]);
  let bytes = 0;
  let chars = 0;
  for (const { id, options } of tasks.values()) {
    const text = optionsText(options);
    if (!byText.has(text)) {
      byText.set(text, options);
      bytes += optionsBytes(options);
    }
    invariant(byText.get(text) === options, 'tasks with equal options share them', id, text);
    chars += text.length;
  }

  invariant(
    optionPool.size === byText.size - 1 &&
      optionPool.bytes === bytes &&
      optionPool.recordChars === chars,
    'shared options live and count as long as a task has them',
    optionPool.size,
    byText.size - 1,
  );
  invariant(NEW_STATUS.revision === 0, 'the status that new tasks share never changes');
}
