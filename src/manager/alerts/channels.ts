import { type Alert, createAlert } from '../../model/alert.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import type { Replica } from '../replica/replica.ts';

/**
 * A receiver that is busy for a moment is not worth an alert, because the message is sent again.
 */
const MIN_FAILING_MS = 60_000;

/** The notification channels that cannot deliver their messages. */
export function computeChannelAlerts(replica: Replica): Alert[] {
  const { channels } = replica.state.notifications;
  // A heartbeat channel pings an outside monitor, which raises an alarm when the pings stop.
  const hasHeartbeat = [...channels.values()].some(
    ({ format, target }) => format === 'heartbeat' && target !== null,
  );
  const consequence =
    hasHeartbeat && replica.leadership?.isNobodyReachable
      ? ' No channel can deliver its messages, so the cluster has stopped its heartbeat in order to get your attention.'
      : '';

  return [...channels.values()].flatMap(({ name, format, target, isCopy, lastDelivery }) => {
    // In a restored copy of a cluster, the channels are switched off on purpose.
    if (isCopy) return [];
    if (target === null) {
      const text = `Channel ${name} has no URL, because the cluster was restored without its secrets. Give the URL again with: ${shell`quorate channels add ${name} --format ${format}`}`;
      return createAlert('channelFailing', name, text);
    }

    const dateMs = replica.dateMs();
    const failingMs = lastDelivery?.failingSince == null ? 0 : dateMs - lastDelivery.failingSince;
    if (failingMs < MIN_FAILING_MS) return [];
    const text = `Channel ${name} has been failing for ${formatDuration(failingMs)}: ${lastDelivery?.error}.${consequence} Repair the receiver or the URL, and then run: ${shell`quorate channels test ${name}`}`;
    return createAlert('channelFailing', name, text);
  });
}
