import type { ClusterState } from '../../../cluster/state/state.js';
import {
  isLargeQueue,
  mustLeaveSpace,
  payloadStorageBytes,
  stateBytes,
} from '../../../cluster/state/usage.js';
import { type Alert, type AlertCode, createAlert } from '../../../model/alert.js';
import { DEFAULT_SETTINGS, getStateLimit } from '../../../model/settings.js';
import { formatHeapWarning, formatMiB } from '../../shared/heap-capacity.js';
import type { Controller, ControllerContext, LeadershipHost } from './controller.js';

const WARNING_SHARE = 0.8;

/** `heapCapacityBytes` for this setting. Never rises while a heap, possibly small, is unknown. */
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
  alerts() {
    const { state } = host;
    const { maxStateBytes } = state.settings;
    const ofHeaps = host
      .heaps()
      .flatMap(({ name, capacityBytes }) =>
        capacityBytes !== null && capacityBytes < maxStateBytes
          ? createAlert('heapTooSmall', name, formatHeapWarning(name, capacityBytes, maxStateBytes))
          : [],
      );
    const ofState = warnIfNearlyFull(
      'stateNearlyFull',
      'The state takes',
      stateBytes(state),
      getStateLimit(state.settings),
      () => describeLargeQueue(state),
    );
    return [
      ...(ofState.length === 0 ? [] : [...ofState, ...ofHeaps]),
      ...warnIfNearlyFull(
        'payloadStorageNearlyFull',
        'Inputs and steps on disk take',
        payloadStorageBytes(state),
        state.settings.maxPayloadStorageBytes,
      ),
    ];
  },
});

function describeLargeQueue(state: ClusterState): string {
  const queue = [...state.queueUsage.taskBytes.keys()].find((name) => isLargeQueue(state, name));
  if (queue === undefined) return '';
  const rule = mustLeaveSpace(state, queue)
    ? ', so new tasks for this queue are rejected once the state is 90% full'
    : '';
  return ` Queue ${queue} holds over half of the limit${rule}.`;
}

const warnIfNearlyFull = (
  code: AlertCode,
  prefix: string,
  usedBytes: number,
  limitBytes: number,
  describeCause = (): string => '',
): Alert[] =>
  usedBytes < WARNING_SHARE * limitBytes
    ? []
    : [
        createAlert(
          code,
          null,
          `${prefix} ${formatMiB(usedBytes)} of ${formatMiB(limitBytes)}. When the limit is reached, submits are rejected and schedules wait. Add workers, cancel tasks, or raise the limit: see quorate settings.${describeCause()}`,
        ),
      ];
