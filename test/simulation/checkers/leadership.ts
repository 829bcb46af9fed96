import { fail } from '../../support/simulated/failure.ts';
import type { SimManager } from '../world/box.ts';
import type { World } from '../world/world.ts';

/** Allows for a restart and a split vote on the slowest disks, with the slowest ticks. */
const SETTLE_MS = 30_000;

/**
 * In the profile `slow`, leadership settles: a majority elects a leader, and once all running
 * managers follow it, it stays until a manager is stopped or crashes.
 */
export class LeadershipChecker {
  readonly #world: World;
  #settled: { readonly box: SimManager; readonly term: number } | null = null;
  #unsettledAt = 0;

  constructor(world: World) {
    this.#world = world;
  }

  /** Called for a fault that may cause an election. EXCUSE(election-after-a-fault) */
  excuse(): void {
    this.#settled = null;
    this.#unsettledAt = this.#world.scheduler.nowMs;
  }

  observe(): void {
    const { plan, managers, scheduler } = this.#world;
    if (plan.profile.name !== 'slow') return;

    if (this.#settled !== null) {
      const { box, term } = this.#settled;
      if (box.replica?.leadership?.term !== term)
        fail('leadership settles', `${box.endpoint} lost term ${term}, though nothing has failed`);
      return;
    }

    const running = managers.filter(({ replica }) => replica !== null);
    const needed = Math.floor(managers.length / 2) + 1;
    if (running.length < needed || running.some(({ stopping }) => stopping)) {
      this.excuse();
      return;
    }

    const box = this.#world.leader;
    const term = box?.replica?.leadership?.term;
    const follows = ({ replica }: SimManager): boolean =>
      replica?.status().term === term && replica?.leader?.id === box?.config.serverId;
    // Counts only when a recent crash has had its effect.
    const elapsedMs = scheduler.nowMs - this.#unsettledAt;
    if (box !== null && term !== undefined && elapsedMs > 3000 && running.every(follows))
      this.#settled = { box, term };
    else if (elapsedMs > SETTLE_MS)
      fail('leadership settles', `no leader that all follow after ${SETTLE_MS} ms`);
  }
}
