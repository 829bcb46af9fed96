import { stateBytes } from '../../../cluster/state/usage.js';
import { DEFAULT_SETTINGS, getStateLimit } from '../../../model/settings.js';
import type { Controller, ControllerContext, LeadershipHost } from './controller.js';

/**
 * Computes the setting `heapCapacityBytes`: the capacity of the smallest heap among the managers,
 * or null if all heaps are large enough. The value never rises while a manager's heap is unknown,
 * because that heap may be small.
 */
export function heapCapacityFor(host: LeadershipHost, maxStateBytes: number): number | null {
  const stored = host.state.settings.heapCapacityBytes ?? Number.POSITIVE_INFINITY;
  const smallest = Math.min(...host.heaps().map(({ capacityBytes }) => capacityBytes ?? stored));
  return smallest < Math.max(maxStateBytes, DEFAULT_SETTINGS.maxStateBytes) ? smallest : null;
}

/** Keeps the replicated limit of the state within the smallest heap of the managers. */
export const stateLimitController = ({ host }: ControllerContext): Controller => ({
  *reconcile(state, now) {
    const { settings, uniqueKeys } = state;
    const heapCapacityBytes = heapCapacityFor(host, settings.maxStateBytes);
    // Expired keys are deleted only when an entry is applied. Schedules that are waiting for space
    // propose nothing, so a `tick` is needed to free it.
    const expired = (uniqueKeys.retained[0]?.expiresAt ?? Number.POSITIVE_INFINITY) <= now.cluster;
    if (heapCapacityBytes !== settings.heapCapacityBytes)
      yield { commands: [{ type: 'updateSettings', settings: { heapCapacityBytes } }] };
    else if (expired && stateBytes(state) > getStateLimit(settings) / 2)
      yield { commands: [{ type: 'tick' }] };
  },
});
