import type { Controller } from './controller.ts';
import type { PlacementController } from './placement.ts';

/** A generous estimate of the size of a command without its victims, and of each victim. */
const PART_BYTES = 256;
/**
 * The planner counts its work in *visits*. It pauses this long per thousand, to bound its CPU use.
 */
const PAUSE_MS = 10;

/** Stops preemptible jobs for work that finds no room. */
export function preemptionController({
  placement,
}: {
  readonly placement: PlacementController;
}): Controller {
  const { preemptions, reservations } = placement.scheduler;
  let nextAt = Number.NEGATIVE_INFINITY;
  return {
    idleMs: (_, now) =>
      preemptions.hasMore && placement.mayAssign
        ? nextAt - now.monotonic
        : Number.POSITIVE_INFINITY,
    *reconcile(_, now) {
      if (!placement.mayAssign || now.monotonic < nextAt) return;

      // A *firm reservation* keeps the freed room for the task that needs it. Planning may create
      // or drop such reservations, so placement must look again if any exist before or after.
      const hadReservations = !reservations.firm.isEmpty;
      const commands = preemptions.plan(now.cluster);
      nextAt = now.monotonic + PAUSE_MS * Math.floor(preemptions.visits / 1000);
      if (hadReservations || !reservations.firm.isEmpty) placement.wake();

      const parts = commands.reduce((sum, { victims }) => sum + 1 + victims.length, 0);
      if (parts > 0) yield { commands, bytes: parts * PART_BYTES };
    },
  };
}
