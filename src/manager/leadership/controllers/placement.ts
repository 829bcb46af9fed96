import type { ClusterEvent, ClusterState } from '../../../cluster/state/state.js';
import { isAtLeast } from '../../shared/disk-space.js';
import type { Command } from '../../../model/command.js';
import type { NodeId } from '../../../model/ids.js';
import type { MonotonicTime } from '../../../model/time.js';
import { InFlight } from '../../../scheduler/in-flight.js';
import { getNewTasks } from '../../../scheduler/new-tasks.js';
import { hasPlaceable, plan } from '../../../scheduler/plan.js';
import type { Controller, ControllerContext, Decision, Now } from './controller.js';

const MAX_PAIRS = 2048;
const PAIR_BYTES = 96;
/** Placement is tried again after this time, even without an event. */
const REPLAN_MS = 1000;

/** Assigns pending tasks to nodes. */
export class PlacementController implements Controller {
  readonly trigger = 'iteration';
  readonly #context: ControllerContext;
  readonly #inFlight = new InFlight();
  readonly #isWatched = (nodeId: NodeId): boolean =>
    this.#context.watches.get(nodeId) !== undefined;
  #replanAt: MonotonicTime = Number.NEGATIVE_INFINITY;

  constructor(context: ControllerContext) {
    this.#context = context;
  }

  wake(): void {
    this.#replanAt = Number.NEGATIVE_INFINITY;
  }

  onEvent({ type }: ClusterEvent): void {
    if (type === 'placeable' || type === 'nodeChanged') this.wake();
  }

  *reconcile(state: ClusterState, now: Now): Iterable<Decision> {
    if (now.monotonic < this.#replanAt || isAtLeast(this.#context.diskLevel, 'out')) return;
    this.#replanAt = now.monotonic + REPLAN_MS;
    if (!hasPlaceable(state)) return;
    const pairs = plan(state, MAX_PAIRS, this.#inFlight, this.#isWatched, now.cluster);
    if (pairs.length === 0) return;
    this.#context.stats.planned += pairs.length;
    yield {
      commands: [{ type: 'assign', pairs }],
      bytes: pairs.length * PAIR_BYTES,
      settled: (outcomes) => {
        // More tasks may be waiting. If no assignment was accepted, plan and state disagree: then
        // wait for an event, or for REPLAN_MS.
        if (outcomes?.[0]?.code === 'assigned' && outcomes[0].epochs.some((epoch) => epoch > 0))
          this.wake();
      },
    };
  }

  /**
   * Returns the assignments to add to a batch of these commands, or null: its new tasks that can
   * start, and pending tasks that fit where its reports free capacity. So both wait for one commit
   * instead of two.
   */
  complete(commands: readonly Command[], maxBytes: number): Command | null {
    const { host, time, stats, diskLevel } = this.#context;
    const { state } = host;
    const freesCapacity = this.#inFlight.add(state, commands);
    if (isAtLeast(diskLevel, 'out')) return null;
    const nowMs = time.nowMs();
    const newTasks = getNewTasks(commands, nowMs);
    if (newTasks.length === 0 && !(freesCapacity && hasPlaceable(state))) return null;
    const pairs = plan(
      state,
      Math.min(MAX_PAIRS, Math.floor(maxBytes / PAIR_BYTES)),
      this.#inFlight,
      this.#isWatched,
      nowMs,
      newTasks,
    );
    if (pairs.length === 0) return null;
    stats.planned += pairs.length;
    this.#inFlight.complete(state, pairs, newTasks);
    return { type: 'assign', pairs };
  }

  /** Called when a batch that went through `complete` was applied. */
  applied(commands: readonly Command[]): void {
    this.#inFlight.remove(commands);
  }
}
