import { finishedCount } from '../../../cluster/state/dirty-set.js';
import { type RecordLookup, readPackHeader } from '../../../cluster/state/finished.js';
import type { PackSummary } from '../../../cluster/state/pack-header.js';
import type { ClusterTime, MonotonicTime } from '../../../model/time.js';
import { downtimeSince } from '../../../model/dates.js';
import type { ClusterState, NodeEntry } from '../../../cluster/state/state.js';
import { DEFAULT_SETTINGS } from '../../../model/settings.js';
import type { Controller, ControllerContext } from './controller.js';

/** The limit for one command, because applying it blocks the event loop. */
export const MAX_PURGED_TASKS = 1000;
/** A purge reads each pack, and a large task fills one alone. */
const MAX_PURGED_PACKS = 64;
/** How often the oldest finished task is checked while there is nothing to purge. */
const IDLE_INTERVAL_MS = 5000;

/** The last finishedSeq that the next command may purge. */
export function purgeStepEnd({
  finished: { purgedSeq, heads, purgedHeads },
  finishedSeq,
}: ClusterState): number {
  return Math.min(
    purgedSeq + MAX_PURGED_TASKS,
    (heads[purgedHeads + MAX_PURGED_PACKS]?.first ?? finishedSeq + 1) - 1,
  );
}

/** Whether the finished index takes too much heap. Lowering `maxStateBytes` never deletes tasks. */
const isIndexFull = ({ finished, settings }: ClusterState): boolean =>
  finished.headBytes >
  (settings.heapCapacityBytes ?? Math.max(settings.maxStateBytes, DEFAULT_SETTINGS.maxStateBytes)) /
    2;

/** Purges the oldest finished tasks beyond the limits on count, age and heap size. */
export function taskRetentionController({ host }: ControllerContext): Controller {
  const { maxFinishedTasks: maxCount, taskRetentionMs: ageMs } = host.config.limits;
  const lookup: RecordLookup = (key) => host.storage.getState(key);
  let nextAt: MonotonicTime = 0;
  return {
    // PERF: compares a few numbers. Reads records once in IDLE_INTERVAL_MS, and while there is much
    // to purge.
    *reconcile(state, { cluster: at, monotonic: nowMs }) {
      const excess = isIndexFull(state)
        ? Number.POSITIVE_INFINITY
        : finishedCount(state) - maxCount;
      if (nowMs < nextAt && excess <= MAX_PURGED_TASKS) return;
      const { purgedSeq } = state.finished;
      const max = purgeStepEnd(state);
      const upTo = Math.min(
        Math.max(purgedSeq + excess, expiredUpTo(state, lookup, ageMs, at, max)),
        max,
      );
      if (upTo < max || upTo === state.finishedSeq) nextAt = nowMs + IDLE_INTERVAL_MS;
      if (upTo > purgedSeq) yield { commands: [{ type: 'purge', upTo }] };
    },
  };
}

/** The last finishedSeq up to `max` whose task finished more than `ageMs` before `at`, or 0. */
export function expiredUpTo(
  { finished, clockSegments }: ClusterState,
  lookup: RecordLookup,
  ageMs: number,
  at: ClusterTime,
  max: number,
): number {
  let last = 0;
  for (let index = finished.purgedHeads; index < finished.heads.length && last < max; index++) {
    const head = finished.heads[index] as PackSummary;
    if (head.fromMs + ageMs > at) return last;
    const { first, finishedAt } = readPackHeader(finished, head.first, lookup);
    for (let offset = 0; offset < finishedAt.length; offset++) {
      const time = finishedAt[offset] as ClusterTime;
      // Time during which all managers were down does not count, because nobody could look at the
      // task.
      if (time + downtimeSince(clockSegments, time) + ageMs > at) return last;
      last = first + offset;
    }
  }
  return last;
}

/** The number of nodes that one call checks. */
const MAX_NODES_PER_TICK = 1000;

/** Removes nodes lost for too long. PERF: one scan per IDLE_INTERVAL_MS, spread over ticks. */
export function nodeRetentionController({ host, liveness }: ControllerContext): Controller {
  let nextAt: MonotonicTime = 0;
  let cursor: Iterator<NodeEntry> | null = null;
  return {
    *reconcile({ nodes, clockSegments }, now) {
      // Not while many nodes are silent: operators need the list then, and the cause is probably
      // the network near this manager.
      if (liveness.inOutageGrace || now.monotonic < nextAt) return;
      const due: NodeEntry[] = [];
      cursor ??= nodes.values();
      for (let checked = 0; checked < MAX_NODES_PER_TICK; checked++) {
        const { value: node, done } = cursor.next();
        if (done === true) {
          cursor = null;
          nextAt = now.monotonic + IDLE_INTERVAL_MS;
          break;
        }
        if (
          node.state === 'lost' &&
          node.updatedAt +
            downtimeSince(clockSegments, node.updatedAt) +
            host.config.limits.lostNodeRetentionMs <=
            now.cluster
        )
          due.push(node);
      }
      if (due.length === 0) return;
      host.logger.log('info', 'removing nodes that have been lost for too long', {
        nodes: due.length,
        first: due[0]?.id,
      });
      yield {
        commands: due.map(({ id, session }) => ({ type: 'removeNode', nodeId: id, session })),
      };
    },
  };
}
