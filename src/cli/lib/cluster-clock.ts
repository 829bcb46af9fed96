/** Estimates the cluster's clock, and parses times that are relative to that clock. */
import type { Client } from '../../client/client.ts';
import { parseDurationMs } from '../../model/text/durations.ts';
import type { WallTime } from '../../model/time.ts';
import { systemClock } from '../../shared/clock.ts';
import { UsageError } from '../../terminal/exit.ts';

/** Smaller differences are ignored: the header has whole seconds, and arrives late. */
const TOLERANCE_MS = 3000;

/** How far the clock of the cluster is ahead of the local one. */
let aheadMs = 0;

/** Reads the `date` header, which every response of a manager has (RFC 9110, section 6.6.1). */
export function updateClusterClock(header: string | undefined): void {
  const time = Date.parse(header ?? '');
  if (!Number.isNaN(time)) setClusterClock(time);
}

function setClusterClock(time: WallTime): void {
  const offsetMs = time - systemClock.wallMs();
  aheadMs = Math.abs(offsetMs) < TOLERANCE_MS ? 0 : offsetMs;
}

/**
 * Asks a manager for its clock. A command must call this right before it computes a time that counts
 * from now, as with `--until 1h`. The `date` header is not enough for that, because a proxy such as
 * nginx replaces the header with the proxy's own time.
 */
export async function fetchClusterClock(client: Client): Promise<void> {
  const { serverTime } = await client.cluster.get();
  if (serverTime !== undefined) setClusterClock(serverTime);
}

/**
 * The cluster's time in milliseconds since 1970. Use it to compute ages, because the local clock
 * can be wrong. Until a manager has responded, this is the local time (see `fetchClusterClock`).
 */
export const clusterNowMs = (): WallTime => systemClock.wallMs() + aheadMs;

const TIME_OF_DAY = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/;
/** A day, then an optional time and an optional zone: `2026-03-01T14:05:00+01:00`. */
const DATE = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?(Z|[+-]\d\d:\d\d)?$/i;
const UNIX_SECONDS = /^(0|\d{9,10})(\.\d+)?$/;

/**
 * Parses --since. The text is a duration that counts back from the cluster's time (`10m`), a date
 * as in RFC 3339, a number of seconds since 1970, or a time of day (`14:05`), which means its
 * latest occurrence. A time without a zone is local.
 */
export function parseSince(text: string, flag = '--since'): WallTime {
  const time = toTime(text);
  if (Number.isNaN(time))
    throw new UsageError(
      `${flag} ${text}: not a duration or a time; write 10m, 1h30m, 14:05, 2026-03-01T14:05:00 in local time, or 2026-03-01T14:05:00Z`,
    );
  return Math.max(0, Math.round(time));
}

/**
 * Parses --until, which has the same forms as --since. A time of day never lies before `since`. For
 * example, at 14:30 the flags `--since 14:00 --until 15:00` both mean today.
 */
export function parseUntil(text: string, since: WallTime | undefined): WallTime {
  const until = parseSince(text, '--until');
  const meansNextDay = since !== undefined && until < since && TIME_OF_DAY.test(text);
  if (!meansNextDay) return until;

  const date = new Date(until);
  return date.setDate(date.getDate() + 1);
}

/** Like `parseSince`, for a command that has sent no request yet, and whose flag may be absent. */
export async function resolveSince(
  client: Client,
  text: string | undefined,
): Promise<WallTime | undefined> {
  if (text === undefined) return undefined;
  // An invalid time is reported even if no manager responds.
  parseSince(text);

  await fetchClusterClock(client);
  return parseSince(text);
}

/** Returns NaN if the text has none of the forms that `parseSince` accepts. */
function toTime(text: string): number {
  if (UNIX_SECONDS.test(text)) return Number(text) * 1000;

  const [, day, time = '00:00', zone = ''] = DATE.exec(text) ?? [];
  if (day !== undefined) {
    // `Date.parse` would turn 30 February into a day in March.
    const dayExists = new Date(day).getUTCDate() === Number(day.slice(-2));
    return dayExists ? Date.parse(`${day}T${time}${zone.toUpperCase()}`) : Number.NaN;
  }

  const [, hours, minutes, seconds = 0] = TIME_OF_DAY.exec(text) ?? [];
  if (hours === undefined) return clusterNowMs() - parseDurationMs(text);
  const date = new Date(clusterNowMs());
  date.setHours(Number(hours), Number(minutes), Number(seconds), 0);
  const isInFuture = date.getTime() > clusterNowMs();
  if (isInFuture) date.setDate(date.getDate() - 1);
  return date.getTime();
}
