import type { ClusterTime } from '../../../model/time.ts';
import type { Timer } from '../../../shared/clock.ts';
import type { ControllerContext, Now } from './controller.ts';

/** Lets a controller with the trigger `iteration` run at a moment between two ticks. */
export class Alarm {
  readonly #context: ControllerContext;
  #timer: Timer | null = null;
  /** The time for which the timer is running, or null. */
  #armedAt: ClusterTime | null = null;

  constructor(context: ControllerContext) {
    this.#context = context;
  }

  /** Whether `at` has come. If it is only near, the controllers will run again at that time. */
  isDue(at: ClusterTime, now: Now): boolean {
    const waitMs = at - now.cluster;
    if (waitMs <= 0) return true;

    const { clock, config } = this.#context.host;
    const isFarOff = waitMs > 2 * config.timing.tickMs;
    if (isFarOff || at === this.#armedAt) return false;

    this.#armedAt = at;
    this.#timer?.cancel();
    this.#timer = clock.after(waitMs, () => {
      this.#armedAt = null;
      this.#context.iterate();
    });
    return false;
  }
}
