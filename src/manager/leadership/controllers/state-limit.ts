import { stateBytes } from '../../../cluster/state/usage.ts';
import { DEFAULT_SETTINGS, getStateLimit } from '../../../model/settings.ts';
import type { Controller, ControllerContext, LeadershipHost } from './controller.ts';

/**
 * Computes the setting `heapCapacityBytes`: the capacity of the smallest heap among the managers,
 * or null if all heaps are large enough. The value never rises while a manager's heap is unknown,
 * because that heap may be small.
 */
export function heapCapacityFor(host: LeadershipHost, maxStateBytes: number): number | null {
  const stored = host.state.settings.heapCapacityBytes ?? Number.POSITIVE_INFINITY;
  const smallest = Math.min(...host.heaps().map(({ capacityBytes }) => capacityBytes ?? stored));
  const neededBytes = Math.max(maxStateBytes, DEFAULT_SETTINGS.maxStateBytes);
  return smallest < neededBytes ? smallest : null;
}

/** Keeps the replicated limit of the state within the smallest heap of the managers. */
export const stateLimitController = ({ host }: ControllerContext): Controller => ({
  *reconcile(state, now) {
    const { settings, uniqueKeys } = state;
    const heapCapacityBytes = heapCapacityFor(host, settings.maxStateBytes);
    if (heapCapacityBytes !== settings.heapCapacityBytes) {
      yield { commands: [{ type: 'updateSettings', settings: { heapCapacityBytes } }] };
      return;
    }

    // Expired unique keys are deleted only when an entry is applied. Schedules that are waiting for
    // space propose nothing, so a `tick` is needed to free that space.
    const firstExpiryAt = uniqueKeys.retained[0]?.expiresAt ?? Number.POSITIVE_INFINITY;
    const hasExpiredKey = firstExpiryAt <= now.cluster;
    if (hasExpiredKey && stateBytes(state) > getStateLimit(settings) / 2)
      yield { commands: [{ type: 'tick' }] };
  },
});
