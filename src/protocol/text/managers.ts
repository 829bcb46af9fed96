/* The words for the health of managers, which the command line and the dashboard share. */

import { formatCount, pluralize } from '../../model/text/counts.ts';
import { formatDuration } from '../../model/text/durations.ts';
import type { ManagerView } from '../schemas/managers.ts';

/** The API keeps the role of a dead manager, but people should see that the manager is gone. */
export function formatManagerRole({ role, silentMs }: ManagerView): string {
  const shouldBeConnected = role === 'follower' || role === 'learner';
  return shouldBeConnected && silentMs > 0 ? 'unreachable' : role;
}

/** The lag of a manager that cannot be reached says nothing about its disk. */
export function formatManagerLog({ lag, silentMs }: ManagerView): string {
  if (silentMs > 0) return `no contact for ${formatDuration(silentMs)}`;
  if (lag === null) return '';
  return lag === 0 ? 'up to date' : `${formatCount(lag)} behind`;
}

export const formatFailureTolerance = (count: number): string =>
  count === 0
    ? 'failure tolerance 0: the cluster will stop if a manager fails'
    : `failure tolerance ${count}: ${pluralize(count, 'more manager')} may fail`;
