/**
 * The alerts about managers that run out of disk space or memory. The levels of a disk are, from
 * best to worst: ample, low, short, out and full.
 */
import { countKept } from '../../cluster/queries/tasks/retention.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { getNodeLimit, payloadStorageBytes, stateBytes } from '../../cluster/state/usage.ts';
import { type Alert, type AlertCode, createAlert } from '../../model/alert.ts';
import { getStateLimit } from '../../model/settings.ts';
import { KEPT_ALERT_SHARE, MAX_KEPT_SHARE } from '../leadership/controllers/kept-tasks.ts';
import type { Leadership } from '../leadership/leadership.ts';
import type { ManagerEntry } from '../membership/address-book.ts';
import { getLargest } from '../shared/cluster-flags.ts';
import { type DiskSpace, getDiskLevel, isAtLeast } from '../shared/disk-space.ts';
import { formatHeapWarning, formatMiB } from '../shared/heap-capacity.ts';

const WARNING_SHARE = 0.8;
/** A large disk is reported below this share of free space, long before its level changes. */
const MIN_FREE_SHARE = 0.1;

const isLow = (space: DiskSpace): boolean =>
  getDiskLevel(space) !== 'ample' || space.freeBytes < space.sizeBytes * MIN_FREE_SHARE;

/** The managers that are running out of disk space. */
export function computeManagerDiskAlerts(
  { host, diskLevel }: Leadership,
  managers: readonly ManagerEntry[],
): Alert[] {
  const alerts: Alert[] = [];
  for (const { id, name } of managers) {
    const status = host.machines.getStatus(id, host.clock.nowMs());
    if (status?.snapshotTooLarge) {
      const text = `Manager ${name} cannot catch up, because its disk has no space for a snapshot: delete finished tasks with quorate purge, or give the manager a larger disk.`;
      alerts.push(createAlert('snapshotTooLarge', name, text));
    }

    const space = status?.disk ?? null;
    if (space === null || !isLow(space)) continue;
    const text = `The disk of manager ${name} has only ${Math.floor(space.freeBytes / 2 ** 20)} MiB of free space.`;
    alerts.push(createAlert('diskLow', name, text));
  }

  if (isAtLeast(diskLevel, 'short')) {
    const effect = isAtLeast(diskLevel, 'out')
      ? 'No tasks are accepted or started'
      : 'No tasks are accepted';
    const text = `${effect} until the disks have free space again: use quorate purge --older-than 2d to delete finished tasks, or give the managers larger disks.`;
    alerts.push(createAlert('disksFull', null, text));
  }
  return alerts;
}

/** Warns before the state, or the inputs and steps on disk, reach their limits. */
export function computeStateLimitAlerts({ host }: Leadership): Alert[] {
  const { state } = host;
  const ofState = warnIfNearlyFull(
    'stateNearlyFull',
    'The state takes',
    stateBytes(state),
    getStateLimit(state.settings),
  );
  // A small heap lowers the limit, which matters only once the state comes near that limit.
  const ofHeaps = ofState.length === 0 ? [] : computeHeapAlerts(host);
  const ofPayloads = warnIfNearlyFull(
    'payloadStorageNearlyFull',
    'Inputs and steps on disk take',
    payloadStorageBytes(state),
    state.settings.maxPayloadStorageBytes,
  );
  // The tasks and the nodes share a code, and a list has only one alert for a code and a subject.
  const ofNodes = ofState.length === 0 ? computeRegistryAlerts(state) : [];

  return [...ofState, ...ofHeaps, ...ofPayloads, ...ofNodes];
}

/** Warns before the results that failures keep cost the oldest of those failures. */
export function computeKeptAlerts({ host }: Leadership): Alert[] {
  const kept = countKept(host.state);
  const limit = Math.max(
    host.config.limits.maxFinishedTasks,
    getLargest(host.flags(), 'maxFinishedTasks'),
  );
  if (kept <= KEPT_ALERT_SHARE * limit) return [];

  const text = `The results of ${kept.toLocaleString('en')} removed tasks are kept for failed workflows, parents and dependents, and --max-finished-tasks is ${limit.toLocaleString('en')}. Above ${100 * MAX_KEPT_SHARE}% of that limit, the oldest of those failures will be removed. Retry or delete them, or raise the limit.`;
  return [createAlert('manyResultsKept', null, text, 'workflows?state=failed')];
}

function computeRegistryAlerts(state: ClusterState): Alert[] {
  const share = state.usage.nodeBytes / getNodeLimit(state);
  if (share < WARNING_SHARE) return [];
  const text = `The registry of nodes has reached ${Math.floor(100 * share)}% of its limit, at which new workers cannot register. Remove lost nodes, or raise the limit of the state: see quorate settings.`;
  return [createAlert('stateNearlyFull', null, text)];
}

function computeHeapAlerts(host: Leadership['host']): Alert[] {
  const { maxStateBytes } = host.state.settings;
  return host.heaps().flatMap(({ name, capacityBytes }) => {
    if (capacityBytes === null || capacityBytes >= maxStateBytes) return [];
    return createAlert('heapTooSmall', name, formatHeapWarning(name, capacityBytes, maxStateBytes));
  });
}

function warnIfNearlyFull(
  code: AlertCode,
  prefix: string,
  usedBytes: number,
  limitBytes: number,
): Alert[] {
  if (usedBytes < WARNING_SHARE * limitBytes) return [];
  const text = `${prefix} ${formatMiB(usedBytes)} of ${formatMiB(limitBytes)}. When the limit is reached, submits are rejected and schedules wait. Add workers, cancel tasks, or raise the limit: see quorate settings.`;
  return [createAlert(code, null, text)];
}
