/**
 * Finds the next run of a cron pattern in a time zone. The hard part is daylight saving time: 02:30
 * does not exist on one day of the year, and comes twice on another. So time is divided into
 * periods with a constant offset from UTC, and the pattern is matched within one period after
 * another.
 */
import { Cron } from 'croner';
import { Temporal } from 'temporal-polyfill';

/** The span between two clock changes of a zone, in ms since 1970. Local time adds `offsetMs`. */
interface Period {
  /** The clock change that began this period, if any. */
  readonly since: { readonly at: number; readonly previousOffsetMs: number } | null;
  /** Infinity if the clock will not be changed again. */
  readonly until: number;
  readonly offsetMs: number;
}

interface ParsedPattern {
  /** Whether the pattern names times of day, as `30 2 * * *` does and `30 * * * *` does not. */
  readonly hasFixedTime: boolean;
  /** Finds matching local times, which it treats as UTC. */
  readonly wallClock: Cron;
}

/** A cron pattern or time zone is invalid. `field` is `cron` or `timeZone`. */
export class TriggerError extends Error {
  readonly field: string;
  constructor(field: string, message: string) {
    super(message);
    this.name = 'TriggerError';
    this.field = field;
  }
}

/** PERF: parsing a pattern takes 0.1 ms, finding a clock change 10 ms. Cleared if ever full. */
class Cache<Value> {
  readonly #values = new Map<string, Value>();

  get(key: string, create: () => Value): Value {
    const existing = this.#values.get(key);
    if (existing !== undefined) return existing;
    const value = create();
    if (this.#values.size >= MAX_CACHE_ENTRIES) this.#values.clear();
    this.#values.set(key, value);
    return value;
  }
}
const MAX_CACHE_ENTRIES = 1000;

const patterns = new Cache<ParsedPattern>();
const zones = new Cache<Period[]>();
/** PERF: many schedules have the same pattern, and are due together. */
const results = new Cache<{ readonly nextAt: number | null }>();

/**
 * The first run of a cron pattern after `afterMs`, or null if there is none.
 * Throws TriggerError.
 *
 * Clock changes are handled as in Debian's cron, but each moment runs only once. A fixed time that
 * the clock skips runs at the first moment after the change. A fixed time that comes twice runs the
 * first time. Patterns with `*` in the minute or hour follow the clock.
 */
export function nextRun(pattern: string, timeZone: string, afterMs: number): number | null {
  return results.get(`${pattern} ${timeZone} ${afterMs}`, () => ({
    nextAt: find(pattern, timeZone, afterMs),
  })).nextAt;
}

function find(pattern: string, timeZone: string, afterMs: number): number | null {
  const { hasFixedTime, wallClock } = patterns.get(pattern, () => parsePattern(pattern));
  let current = periodAt(timeZone, afterMs);

  // croner computes wall-clock times as if they were UTC. Within a period, the actual time is that
  // minus the zone's offset.
  let from = afterMs + current.offsetMs;
  // Times that come a second time, because the clock was set back, have already run.
  if (hasFixedTime && current.since !== null)
    from = Math.max(from, current.since.at + current.since.previousOffsetMs - 1);

  for (;;) {
    const wall = wallClock.nextRun(new Date(from))?.getTime();
    if (wall === undefined) return null;
    const { until, offsetMs } = current;
    if (wall - offsetMs < until) return wall - offsetMs;

    // The clock changes before this run, so search again in the next period.
    current = periodAt(timeZone, until);
    const wallBeforeChange = until + offsetMs;
    const wallAfterChange = until + current.offsetMs;
    const isSkippedByChange = wall < wallAfterChange;
    if (hasFixedTime && isSkippedByChange) return until;

    // The search excludes `from` itself, so it begins a millisecond early.
    const resumeAt = hasFixedTime ? Math.max(wallBeforeChange, wallAfterChange) : wallAfterChange;
    from = resumeAt - 1;
  }
}

/**
 * Throws TriggerError for a numeric weekday beside a `?`, which is how Quartz and AWS write every
 * pattern with weekdays. Only new patterns are checked, so that stored schedules keep running.
 */
export function refuseAmbiguousWeekday(pattern: string): void {
  const [day, , weekday = ''] = pattern.trim().split(/\s+/).slice(-3);
  const hasNumericWeekday = /(^|[,-])\d/.test(weekday);
  if (day === '?' && hasNumericWeekday)
    throw new TriggerError(
      'cron',
      `${JSON.stringify(pattern)} is ambiguous, because day 1 of the week is Sunday in Quartz and Monday in cron: name the days (MON), or write * instead of ? if 1 means Monday`,
    );
}

/** The macros of crontab(5). */
const MACROS = new Map([
  ['@yearly', '0 0 1 1 *'],
  ['@annually', '0 0 1 1 *'],
  ['@monthly', '0 0 1 * *'],
  ['@weekly', '0 0 * * 0'],
  ['@daily', '0 0 * * *'],
  ['@midnight', '0 0 * * *'],
  ['@hourly', '0 * * * *'],
]);

/** Names of days and months written out, as node-cron takes them. */
const FULL_NAME =
  /\b(?:(?:mon|tues|wednes|thurs|fri|satur|sun)day|(?:jan|febr)uary|march|april|june|july|august|(?:septem|octo|novem|decem)ber)\b/gi;

function parsePattern(pattern: string): ParsedPattern {
  const text = MACROS.get(pattern.trim().toLowerCase()) ?? pattern.trim();
  if (text.startsWith('@'))
    throw new TriggerError(
      'cron',
      `${JSON.stringify(pattern)} is not supported; use one of ${[...MACROS.keys()].join(', ')}, or @every with a duration`,
    );

  const fields = text.replace(FULL_NAME, (name) => name.slice(0, 3)).split(/\s+/);
  if (fields.length !== 5 && fields.length !== 6)
    throw new TriggerError(
      'cron',
      `${JSON.stringify(pattern)} has ${fields.length} fields; expected five: minute, hour, day of the month, month, day of the week; or six, with the second first`,
    );

  const [minute = '', hour = '', day = '', month, weekday = ''] = fields.slice(-5);
  // Read with seconds first, AWS's daily `0 12 * * ? *` would run every hour.
  if (fields.length === 6 && (month === '?' || hour === '?'))
    throw new TriggerError(
      'cron',
      `${JSON.stringify(pattern)} seems to end with a year, but six fields begin with the second: leave out the year, and name the days of the week (MON)`,
    );

  // Matches a field that begins with `*` or `?`, or a step from zero such as `/5` or `0/5`.
  const followsClock = [minute, hour].some((field) => /^([*?]|0?\/)/.test(field));
  // If both the day of the month and the weekday are given, either may match. Otherwise both must.
  const domAndDow = [day, weekday].some((field) => /^[*?]/.test(field));
  try {
    return {
      hasFixedTime: !followsClock,
      wallClock: new Cron(fields.join(' '), { timezone: 'UTC', domAndDow, sloppyRanges: true }),
    };
  } catch (error) {
    throw new TriggerError(
      'cron',
      `${JSON.stringify(pattern)} is not a cron pattern: ${(error as Error).message.replace(/^CronPattern: /, '')}`,
    );
  }
}

function periodAt(timeZone: string, at: number): Period {
  const existing = zones.get(timeZone, () => []);
  let found = existing.find(({ since, until }) => (since === null || since.at <= at) && at < until);
  if (found === undefined) {
    found = readPeriod(timeZone, at);
    existing.push(found);
    // Few periods are needed: the current period, and the periods of the next runs.
    if (existing.length > MAX_CACHED_PERIODS) existing.shift();
  }
  return found;
}
const MAX_CACHED_PERIODS = 20;

function readPeriod(timeZone: string, at: number): Period {
  let current: Temporal.ZonedDateTime;
  try {
    current = Temporal.Instant.fromEpochMilliseconds(at).toZonedDateTimeISO(timeZone);
  } catch {
    throw new TriggerError(
      'timeZone',
      `${JSON.stringify(timeZone)} is not a time zone that this manager knows; use a name such as Europe/Berlin or UTC`,
    );
  }

  const offsetAt = (time: Temporal.ZonedDateTime): number => time.offsetNanoseconds / 1e6;
  // The search excludes its starting point, but a change at exactly `at` must be found.
  const since = current.add({ milliseconds: 1 }).getTimeZoneTransition('previous');
  const until = current.getTimeZoneTransition('next');
  return {
    since:
      since === null
        ? null
        : {
            at: since.epochMilliseconds,
            previousOffsetMs: offsetAt(since.subtract({ milliseconds: 1 })),
          },
    until: until?.epochMilliseconds ?? Number.POSITIVE_INFINITY,
    offsetMs: offsetAt(current),
  };
}
