import type { MetricsPage, Sample } from '../../metrics/page.js';
import type { Notifier } from '../notify/notifier.js';
import type { Replica } from '../replica/replica.js';

/**
 * Adds the deliveries to the notification channels. A cluster has at most MAX_CHANNELS channels.
 */
export function addNotificationMetrics(
  { counter, gauge }: MetricsPage,
  replica: Replica,
  notifier: Notifier | undefined,
): void {
  const listChannels = () => [...replica.state.notifications.channels.values()];
  counter(
    'notifications_total',
    'Attempts of this manager to deliver a message or a heartbeat, by channel and outcome',
    ['channel', 'outcome'],
    () =>
      listChannels().flatMap(({ name: channel }) =>
        (['success', 'failure'] as const).map(
          (outcome): Sample => [
            { channel, outcome },
            notifier?.counts.get(channel)?.[outcome] ?? 0,
          ],
        ),
      ),
  );
  gauge(
    'notification_channel_failing',
    '1 if the last delivery to a channel has failed, or if the channel is switched off; otherwise 0',
    ['channel'],
    () =>
      listChannels().map(
        ({ name, target, lastDelivery }): Sample => [
          { channel: name },
          target === null || lastDelivery?.error ? 1 : 0,
        ],
      ),
  );
}
