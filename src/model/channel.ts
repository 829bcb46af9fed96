/* The channels to which the managers send notifications (docs/operations/notifications.md). */
import { type Alert, type DetailedAlert, isSentByDefault } from './alert.ts';
import { type AlertCode, isKnownAlertCode } from './alert-kinds.ts';
import type { Revision } from './ids.ts';
import type { ClusterTime, WallTime } from './time.ts';

export const CHANNEL_FORMATS = ['slack', 'discord', 'ntfy', 'alertmanager', 'heartbeat'] as const;
/**
 * What a channel's receiver expects. A `heartbeat` channel gets a call every minute, and no alerts.
 */
export type ChannelFormat = (typeof CHANNEL_FORMATS)[number];

export const CHANNEL_NAME_PATTERN = '^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$';
export const MAX_CHANNELS = 16;

/**
 * Both fields are secrets. They appear only in the channel's record and in the command that sets
 * them.
 */
export interface ChannelTarget {
  readonly url: string;
  /** The value of the `Authorization` header, or null. */
  readonly authorization: string | null;
}

export interface ChannelSettings {
  readonly name: string;
  readonly format: ChannelFormat;
  /** The codes that the channel gets in addition to those that are sent by default. */
  readonly include: readonly AlertCode[];
  readonly exclude: readonly AlertCode[];
}

export interface Channel extends ChannelSettings {
  /** Null after a restore that has left the target out. The channel is then switched off. */
  readonly target: ChannelTarget | null;
  /** Set if the channel is switched off on purpose, because this cluster is a restored copy. */
  readonly isCopy?: true;
  /** The revision at which the target or the format was last changed. */
  readonly revision: Revision;
  /** What the leader has seen and announced, so that the next leader can continue from there. */
  readonly problems: readonly Problem[];
  readonly lastDelivery: Delivery | null;
}

/** Something that is wrong, or recently was. `manager/notify/problems.ts` describes its life. */
export interface Problem {
  /** Such as `service web`. All alerts with the same key are one problem. */
  readonly key: string;
  /** The worst alert that was seen most recently. */
  readonly alert: DetailedAlert;
  readonly since: ClusterTime;
  /** When the alert last came back, up to three times, oldest first. */
  readonly appearedAt: readonly ClusterTime[];
  /** For how long the alert was present before it last came back. */
  readonly earlierMs: number;
  /** Since when the alert has had the level `bad` without a break, or null. */
  readonly badSince: ClusterTime | null;
  /**
   * Since when the alert has been only a warning. Null if the latest alert was `bad`, or may have
   * hidden an outage.
   */
  readonly warnSince: ClusterTime | null;
  /** Since when there has been no alert, or null while there is an alert. */
  readonly quietSince: ClusterTime | null;
  /** A `pending` problem has not lasted long enough to be announced. */
  readonly phase: 'pending' | 'open' | 'ended';
  /**
   * What the receiver has been told: the first code, the highest level, and the time of the latest
   * announcement. Null if nothing was announced. The level returns to `warn` when the problem has
   * been only a warning for five minutes.
   */
  readonly announced: {
    readonly code: AlertCode;
    readonly level: Alert['level'];
    readonly at: ClusterTime;
  } | null;
  /**
   * Set while the subject has stopped working altogether, and for five minutes after that was
   * announced.
   */
  readonly down?: Downtime;
  /**
   * The number of the incident at a paging service. Only outages in Alertmanager's format have a
   * number.
   */
  readonly incident?: number;
}

export const FIRST_INCIDENT = 1;

export interface Downtime {
  readonly since: ClusterTime;
  /** Since when the subject has been working again, at least in part; or null. */
  readonly endedAt: ClusterTime | null;
  readonly isAnnounced: boolean;
}

/** One attempt to reach a receiver. */
export interface Delivery {
  readonly at: WallTime;
  /** The HTTP status of the response, or null if there was no response. */
  readonly status: number | null;
  /**
   * Null after a success. The text contains nothing of the URL, and nothing of the response's body.
   */
  readonly error: string | null;
  /** When the first of the current series of failures happened, or null after a success. */
  readonly failingSince: WallTime | null;
  /**
   * The time before which the receiver wants no request, according to its `Retry-After`; or null.
   */
  readonly retryAt: WallTime | null;
}

/**
 * Whether a channel gets this alert. A channel is never told that it is failing itself. A stored
 * alert with an unknown code is not accepted, so the channel forgets that problem and keeps
 * working.
 */
export function acceptsAlert(channel: ChannelSettings, alert: Alert): boolean {
  const { code, subject } = alert;
  if (!isKnownAlertCode(code)) return false;
  if (channel.format === 'heartbeat' || channel.exclude.includes(code)) return false;
  if (code === 'channelFailing' && subject === channel.name) return false;

  return isSentByDefault(alert) || channel.include.includes(code);
}
