import { finishedCount } from '../../../cluster/state/dirty-set.js';
import { type FinishedLookup, headerOf } from '../../../cluster/state/finished.js';
import type { PackHead } from '../../../cluster/state/pack-header.js';
import type { ClusterTime, MonotonicTime } from '../../../model/time.js';
import { downtimeSince } from '../../../model/dates.js';
import type { ClusterState, NodeEntry } from '../../../cluster/state/state.js';
import { DEFAULT_SETTINGS } from '../../../model/settings.js';
import type { Controller, ControllerContext } from './controller.js';

/** The limit for one command, because applying it blocks the event loop. */
export const FORGET_MAX = 1000;
/** A purge reads each pack, and a large task fills one alone. */
const MAX_PURGED_PACKS = 64;
/** How often the oldest finished task is checked while there is nothing to forget. */
const PAUSE_MS = 5000;

/** The last finishedSeq that the next command may purge. */
export function purgeStepEnd({
  finished: { forgottenSeq, heads, forgottenHeads },
  finishedSeq,
}: ClusterState): number {
  return Math.min(
    forgottenSeq + FORGET_MAX,
    (heads[forgottenHeads + MAX_PURGED_PACKS]?.first ?? finishedSeq + 1) - 1,
  );
}

/**
 * Whether the index of finished tasks takes too much heap. Lowering `maxStateBytes` never deletes
 * tasks.
 */
const isIndexFull = ({ finished, settings }: ClusterState): boolean =>
  finished.headBytes >
  (settings.heapCapacityBytes ?? Math.max(settings.maxStateBytes, DEFAULT_SETTINGS.maxStateBytes)) /
    2;

/**
 * Finds finished tasks to forget: the oldest beyond `countMax` or beyond what the heap holds, and
 * those older than `ageMs`.
 */
export function taskRetentionController({ host }: ControllerContext): Controller {
  const { finishedCountMax: countMax, finishedAgeMs: ageMs } = host.config.limits;
  const lookup: FinishedLookup = (key) => host.storage.getState(key);
  let nextAtMs: MonotonicTime = 0;
  return {
    // PERF: compares a few numbers. Reads records once in PAUSE_MS, and while there is much to
    // purge.
    *reconcile(state, { cluster: atMs, monotonic: nowMs }) {
      const over = isIndexFull(state) ? Number.POSITIVE_INFINITY : finishedCount(state) - countMax;
      if (nowMs < nextAtMs && over <= FORGET_MAX) return;
      const { forgottenSeq } = state.finished;
      const most = purgeStepEnd(state);
      const upTo = Math.min(
        Math.max(forgottenSeq + over, expiredUpTo(state, lookup, ageMs, atMs, most)),
        most,
      );
      if (upTo < most || upTo === state.finishedSeq) nextAtMs = nowMs + PAUSE_MS;
      if (upTo > forgottenSeq) yield { commands: [{ type: 'purge', upTo }] };
    },
  };
}

/**
 * The last finishedSeq up to `most` whose task finished more than `ageMs` ago; 0 if there is none.
 * `at` is the cluster's time.
 */
export function expiredUpTo(
  { finished, stretches }: ClusterState,
  lookup: FinishedLookup,
  ageMs: number,
  atMs: ClusterTime,
  most: number,
): number {
  let last = 0;
  for (let at = finished.forgottenHeads; at < finished.heads.length && last < most; at++) {
    const head = finished.heads[at] as PackHead;
    if (head.fromMs + ageMs > atMs) return last;
    const { first, finishedAt } = headerOf(finished, head.first, lookup);
    for (let place = 0; place < finishedAt.length; place++) {
      const endedMs = finishedAt[place] as ClusterTime;
      // Time during which all managers were off does not count, because nobody could look at the
      // task.
      if (endedMs + downtimeSince(stretches, endedMs) + ageMs > atMs) return last;
      last = first + place;
    }
  }
  return last;
}

/** The number of nodes that one call checks. */
const LOOKED_AT = 1000;

/**
 * Removes nodes that have been lost for too long. PERF: checks all nodes once in PAUSE_MS, a part
 * of them in each tick.
 */
export function nodeRetentionController({ host, liveness }: ControllerContext): Controller {
  let nextAtMs: MonotonicTime = 0;
  let round: Iterator<NodeEntry> | null = null;
  return {
    *reconcile({ nodes, stretches }, now) {
      // Not while many nodes are silent: operators need the list then, and the cause is probably
      // the network near this manager.
      if (liveness.braking || now.monotonic < nextAtMs) return;
      const due: NodeEntry[] = [];
      round ??= nodes.values();
      for (let looked = 0; looked < LOOKED_AT; looked++) {
        const { value: node, done } = round.next();
        if (done === true) {
          round = null;
          nextAtMs = now.monotonic + PAUSE_MS;
          break;
        }
        if (
          node.state === 'lost' &&
          node.updatedAt +
            downtimeSince(stretches, node.updatedAt) +
            host.config.limits.lostNodeAgeMs <=
            now.cluster
        )
          due.push(node);
      }
      if (due.length === 0) return;
      host.logger.log('info', 'nodes are removed that have been lost for too long', {
        nodes: due.length,
        first: due[0]?.id,
      });
      yield {
        commands: due.map(({ id, session }) => ({ type: 'removeNode', nodeId: id, session })),
      };
    },
  };
}
