/** Formats numbers, times and events for the screen. */

import { formatWorkerActor } from '../model/event.ts';
import type { ManagerAction } from '../model/event-types.ts';
import { formatDuration } from '../model/text/durations.ts';
import { OVERRIDE_ADVICE } from '../model/workflow.ts';
import type { AuditEvent } from '../protocol/schemas/events.ts';

const NUMBER = new Intl.NumberFormat('en');
export const count = (value: number): string => NUMBER.format(value);

/** For example `1 core` or `1,234.5 cores`. `pluralize` puts commas only into integers. */
export function formatCores(cpuMillis: number): string {
  const cores = cpuMillis / 1000;
  return cores === 1 ? '1 core' : `${count(cores)} cores`;
}

/** For example 0.2 s, 14 s, 3 min, 5 h, 12 d. */
export function duration(ms: number): string {
  return ms < 1000 ? `${(Math.max(0, ms) / 1000).toFixed(1)} s` : formatDuration(ms);
}

export { formatPreciseDuration as preciseDuration } from '../model/text/durations.ts';

/** For example 512 MiB or 1.5 GiB. */
export function memory(miB: number): string {
  return miB >= 1024 ? `${Math.round(miB / 102.4) / 10} GiB` : `${miB} MiB`;
}

/** The difference between the clock of the cluster and that of this machine. */
let aheadMs = 0;
export const syncClock = (at: number): void => {
  aheadMs = at - Date.now();
};
export const clusterNow = (): number => Date.now() + aheadMs;

export const formatTime = (at: number, seconds = false): string =>
  new Date(at).toLocaleTimeString('en-GB', {
    hour: '2-digit',
    minute: '2-digit',
    ...(seconds ? { second: '2-digit' } : {}),
  });

/** Formats a time in `timeZone`, or in the browser's zone if `timeZone` is missing or unknown. */
function formatIn(
  at: number,
  options: Intl.DateTimeFormatOptions,
  timeZone?: string | null,
): string {
  try {
    return new Date(at).toLocaleString('en-GB', { ...options, timeZone: timeZone ?? undefined });
  } catch {
    return new Date(at).toLocaleString('en-GB', options);
  }
}

/** Within this time from now, a weekday names only one day. */
const NEAR_MS = 6 * 86_400_000;

/**
 * For example `Thu 18:00`, or `Thu, 24 Dec 2026, 18:00` for a day that is far away. With `timeZone`,
 * the text names its zone.
 */
export const formatDayTime = (at: number, timeZone?: string | null): string =>
  formatIn(
    at,
    {
      weekday: 'short',
      ...(Math.abs(at - clusterNow()) > NEAR_MS && {
        day: 'numeric',
        month: 'short',
        year: 'numeric',
      }),
      hour: '2-digit',
      minute: '2-digit',
      timeZoneName: timeZone ? 'short' : undefined,
    },
    timeZone,
  );

/** For example `24 Dec, 18:00`. */
export const formatShortDateTime = (at: number): string =>
  formatIn(at, { day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit' });

/** For example `24 Dec 2026, 18:00:00 CET`. */
export const formatDateTime = (at: number, timeZone?: string | null): string =>
  formatIn(at, { dateStyle: 'medium', timeStyle: 'long' }, timeZone);

const UTC_TIME = /(\d{4}-\d\d-\d\d) (\d\d:\d\d(?::\d\d)?) UTC/g;
/** A manager does not know the browser's zone, so its sentences have times in UTC. */
export const toLocalTimes = (sentence: string): string =>
  sentence.replace(UTC_TIME, (_, day, time) => formatDateTime(Date.parse(`${day}T${time}Z`)));

export const LOCAL_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

// biome-ignore lint/suspicious/noControlCharactersInRegex: terminal colours begin with one
const COLOURS = /\u001b\[[0-9;?]*[ -/]*[@-~]/g;
/**
 * Removes a terminal's escape sequences, which consist of `ESC [`, parameters and a final letter.
 */
export const stripColours = (output: string): string => output.replace(COLOURS, '');

const EVENT_TEXT: { readonly [type: string]: string } = {
  'task.failed': 'failed',
  'workflow.failed': 'failed',
  'node.ready': 'is ready',
  'node.draining': 'is draining: it gets no new tasks',
  'node.lost': 'is lost',
  'node.removed': 'has left',
  'queue.paused': 'is paused',
  'queue.active': 'is active',
  'queue.changed': 'was configured',
  'group.paused': 'is paused',
  'group.active': 'is active',
  'cluster.paused': 'is paused: no job starts',
  'cluster.active': 'is active',
  'schedule.active': 'is active',
  'schedule.paused': 'is paused',
  'schedule.removed': 'was removed',
  'channel.set': 'was set',
  'channel.changed': 'was tested',
  'channel.muted': 'is muted',
  'channel.unmuted': 'is no longer muted',
  'channel.removed': 'was removed',
  'timeline.changed': 'began after a restore or recovery',
  'manager.changed': 'was changed',
};

/** A request to change a manager is recorded before it is carried out, and may yet be rejected. */
const MANAGER_TEXT: { readonly [action: string]: string } = {
  joinCluster: 'joined the cluster',
  becomeLeader: 'became the leader',
  removeManager: 'was asked to leave the cluster',
  promoteManager: 'was asked to become a voter',
  demoteManager: 'was asked to stop voting',
  moveManager: 'was asked to change its address',
  transferLeadership: 'was asked to become the leader',
} satisfies Record<ManagerAction, string>;

export function describeEvent({ type, action, actor, id, reason }: AuditEvent): string {
  if (type === 'node.draining' && reason !== undefined) return `is still draining: ${reason}`;
  // A worker that is stopped in good order gives up its node itself.
  if (type === 'node.lost' && actor === formatWorkerActor(id)) return 'was stopped';
  return MANAGER_TEXT[action] ?? EVENT_TEXT[type] ?? type;
}

export const capitalize = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1);

/** Matches a sentence that tells how to insist on a retry, with a command or an option of the SDK. */
const RETRY_ADVICE = new RegExp(`^${OVERRIDE_ADVICE}|quorate retry --[a-z]|^In the SDK, `);

/** A manager's refusal without such advice. `RetryChoices` offers buttons in its place. */
export const withoutRetryAdvice = (message: string): string =>
  message
    .split(/(?<=\.) (?=[A-Z])/)
    .filter((sentence, index) => index === 0 || !RETRY_ADVICE.test(sentence))
    .join(' ');
