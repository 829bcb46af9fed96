import type { AlertSources } from '../alerts/sources.ts';
import type { CourierContext } from './delivery.ts';
import type { Message, MessageItem } from './message.ts';

/** What the parts of the notifier share. */
export interface NotifierContext extends CourierContext {
  readonly sources: AlertSources;
}

/** The end of a mute is a date, so that a manager without a leader can compare it too. */
export const isMuted = ({ sources, dateMs }: NotifierContext): boolean =>
  dateMs() < (sources.replica.state.notifications.mutedUntil ?? 0);

export function createMessage({ sources }: NotifierContext, items: MessageItem[]): Message {
  const { clusterId } = sources.config;
  const cluster = sources.replica.state.settings.name || clusterId;
  return { clusterId, cluster, manager: null, isTest: false, items };
}
