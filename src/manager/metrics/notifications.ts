import type { MetricsPage, Sample } from '../../metrics/page.js';
import type { Notifier } from '../notify/notifier.js';
import type { Replica } from '../replica/replica.js';

/**
 * Adds the deliveries to the notification channels. A cluster has at most MAX_CHANNELS channels.
 */
export function addNotificationMetrics(
  { counter }: MetricsPage,
  replica: Replica,
  notifier: Notifier | undefined,
): void {
  counter(
    'notifications_total',
    'Attempts of this manager to deliver a message or a heartbeat, by channel and outcome',
    ['channel', 'outcome'],
    () =>
      [...replica.state.notifications.channels.values()].flatMap(({ name: channel }) =>
        (['success', 'failure'] as const).map(
          (outcome): Sample => [
            { channel, outcome },
            notifier?.counts.get(channel)?.[outcome] ?? 0,
          ],
        ),
      ),
  );
}
