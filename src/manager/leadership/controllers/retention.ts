import { holdsTask } from '../../../cluster/codec/records.js';
import { isLeftByInstance } from '../../../cluster/queries/instance-nodes.js';
import {
  computeExcess,
  isOlderThan,
  MAX_PURGED_TASKS,
  selectPurge,
} from '../../../cluster/queries/retention.js';
import {
  type OutcomeCounts,
  type RecordLookup,
  sumOutcomes,
} from '../../../cluster/state/finished.js';
import type { SlotGroup } from '../../../cluster/state/pack-header.js';
import type { ClusterState, NodeEntry } from '../../../cluster/state/state.js';
import { downtimeSince } from '../../../model/dates.js';
import { toSchedulingQueue } from '../../../model/queue.js';
import { DEFAULT_SETTINGS } from '../../../model/settings.js';
import type { ClusterTime, MonotonicTime } from '../../../model/time.js';
import { type ClusterFlag, getLargest } from '../../shared/cluster-flags.js';
import type { Limits } from '../../shared/config.js';
import { REPORT_TTL_MS } from '../machines.js';
import type { Controller, ControllerContext } from './controller.js';

/** The pause after a pass that found little to delete. */
const IDLE_INTERVAL_MS = 5000;

/** Whether the finished index takes too much heap. Lowering `maxStateBytes` never deletes tasks. */
const isIndexFull = ({ finished, settings }: ClusterState): boolean =>
  finished.headBytes >
  (settings.heapCapacityBytes ?? Math.max(settings.maxStateBytes, DEFAULT_SETTINGS.maxStateBytes)) /
    2;

/** The limit on finished tasks protects the disk, so it counts all kinds. */
const countFinished = ({ counts, finished }: ClusterState): number =>
  [counts, ...finished.internal.values()].reduce((sum, each) => sum + sumOutcomes(each), 0);

/** Purges finished tasks beyond the limits on age, count and heap size, in passes over all packs. */
export function taskRetentionController({ host, startedAt }: ControllerContext): Controller {
  // Use the largest limit of any manager, so that a change of leader deletes nothing early.
  const getLimit = (name: ClusterFlag & keyof Limits): number =>
    Math.max(host.config.limits[name], getLargest(host.flags(), name));
  const lookup: RecordLookup = (key) => host.storage.getState(key);

  let nextAt: MonotonicTime = 0;
  let from = 1;
  let purgedInPass = 0;
  let isFull = false;
  let excess: Map<string, OutcomeCounts> | null = null;

  return {
    idleMs: () => (from === 1 ? Number.POSITIVE_INFINITY : 0),
    *reconcile(state, now) {
      isFull = (isFull || from === 1) && isIndexFull(state);
      if (now.monotonic < nextAt && !isFull) return;
      // A restarted manager may have a longer retention than its stored flags say, so a new leader
      // waits briefly for all managers to report.
      const isAnyUnknown = host.flags().some(({ isRunning }) => !isRunning);
      if (isAnyUnknown && from === 1 && now.monotonic - startedAt < REPORT_TTL_MS) return;

      const maxFinishedTasks = getLimit('maxFinishedTasks');
      const taskRetentionMs = getLimit('taskRetentionMs');
      const retryWindowMs = getLimit('retryWindowMs');

      // The excess is computed only at the start of a pass, while the oldest tasks still lie ahead.
      const { byQueue, internal } = state.finished;
      if (countFinished(state) <= maxFinishedTasks) excess = null;
      else if (from === 1)
        excess = computeExcess(new Map([...byQueue, ...internal]), maxFinishedTasks);

      const hasAge = (time: ClusterTime, ageMs: number): boolean =>
        isOlderThan(state.clockSegments, time, ageMs, now.cluster);
      const isDue = (slot: SlotGroup): boolean => {
        const { state: outcome, finishedAt, heldUntil } = slot;
        const queue = toSchedulingQueue(slot.kind, slot.queue);
        if (!holdsTask(outcome)) return heldUntil <= now.cluster;
        if (isFull) return true;
        // Keep tasks within the retry window: a caller may repeat its submit, or fetch the result.
        if (!hasAge(finishedAt, retryWindowMs)) return false;
        if ((excess?.get(queue)?.[outcome] ?? 0) > 0) return true;
        return (
          hasAge(
            finishedAt,
            state.queues.byName.get(queue)?.settings.retention[outcome] ?? taskRetentionMs,
          ) && hasAge(heldUntil, retryWindowMs)
        );
      };

      const { upTo, seqs, slots, next } = selectPurge(state, lookup, from, isDue, (slot) => {
        const counts = excess?.get(toSchedulingQueue(slot.kind, slot.queue));
        if (counts !== undefined && holdsTask(slot.state)) counts[slot.state]--;
        return true;
      });

      purgedInPass += slots;
      from = next ?? 1;
      if (next === null) {
        if (purgedInPass < MAX_PURGED_TASKS) nextAt = now.monotonic + IDLE_INTERVAL_MS;
        purgedInPass = 0;
      }

      if (slots > 0)
        yield { commands: [{ type: 'purge', upTo, seqs, retryWindowMs }], requeue: next !== null };
    },
  };
}

/** The number of nodes that one call checks. */
const MAX_NODES_PER_TICK = 1000;

/**
 * Removes the nodes that have been lost for too long, and those that an ended instance has left
 * behind. PERF: one scan per IDLE_INTERVAL_MS, spread over ticks.
 */
export function nodeRetentionController({ host, liveness }: ControllerContext): Controller {
  const lookup: RecordLookup = (key) => host.storage.getState(key);
  let nextAt: MonotonicTime = 0;
  let cursor: Iterator<NodeEntry> | null = null;
  return {
    *reconcile(state, now) {
      const { nodes, clockSegments, services } = state;
      // Not while many nodes are silent: operators need the list then, and the cause is probably
      // the network near this manager.
      if (liveness.inOutageGrace || now.monotonic < nextAt) return;

      const due: NodeEntry[] = [];
      const left: NodeEntry[] = [];
      cursor ??= nodes.values();
      for (let checked = 0; checked < MAX_NODES_PER_TICK; checked++) {
        const { value: node, done } = cursor.next();
        if (done === true) {
          cursor = null;
          nextAt = now.monotonic + IDLE_INTERVAL_MS;
          break;
        }
        if (node.state !== 'lost') continue;
        const lostAt = node.updatedAt + downtimeSince(clockSegments, node.updatedAt);
        if (
          lostAt + host.config.limits.lostNodeRetentionMs <= now.cluster &&
          !hasReplica(services, node)
        )
          due.push(node);
        else if (isLeftByInstance(state, node, lookup)) left.push(node);
      }

      const report = (message: string, { length, 0: first }: NodeEntry[]): void => {
        if (length > 0) host.logger.log('info', message, { nodes: length, first: first?.id });
      };
      report('removing nodes that have been lost for too long', due);
      report('removing the nodes of instances that have ended', left);

      if (due.length + left.length === 0) return;
      yield {
        commands: [...due, ...left].map(({ id, session }) => ({
          type: 'removeNode',
          nodeId: id,
          session,
        })),
      };
    },
  };
}

/**
 * Whether a replica is still assigned to this lost node. Such a replica has not been replaced, so
 * it must be kept in case the node returns.
 */
const hasReplica = (services: ClusterState['services'], { assigned }: NodeEntry): boolean =>
  [...assigned.values()].some(
    ({ options }) => services.byId.get(options.serviceId ?? '')?.replicas !== null,
  );
