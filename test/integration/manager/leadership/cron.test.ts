/**
 * Cron patterns across daylight saving changes. The reference is Debian's cron 3.0, with at most
 * one run per instant.
 */

import { nextRun } from '../../../../src/manager/schedules/cron.ts';
import t from '../../../support/exact-tap.ts';

const HOUR = 3_600_000;

/** All runs from `from` (inclusive) to `to` (exclusive), in UTC. */
function listRuns(pattern: string, zone: string, from: string, to: string): string[] {
  const found: string[] = [];
  for (
    let next = nextRun(pattern, zone, Date.parse(from) - 1);
    next !== null && next < Date.parse(to);
    next = nextRun(pattern, zone, next)
  )
    found.push(new Date(next).toISOString().slice(0, 16));
  return found;
}

t.test('cases that cron libraries often get wrong are handled correctly', async (t) => {
  // Berlin skips 02:00 to 03:00 in spring, and repeats that hour in autumn, both at 01:00 UTC.
  const spring = ['2027-03-27T23:00Z', '2027-03-28T22:00Z'] as const;
  const autumn = ['2027-10-30T22:00Z', '2027-10-31T23:00Z'] as const;

  t.same(
    listRuns('30 2 * * *', 'Europe/Berlin', ...spring),
    ['2027-03-28T01:00'],
    'a skipped time runs right after the change',
  );
  t.same(
    listRuns('0,30 2 * * *', 'Europe/Berlin', ...spring),
    ['2027-03-28T01:00'],
    'two skipped times become one run',
  );
  t.same(
    listRuns('15 2 * * *', 'Australia/Lord_Howe', '2027-10-02T13:30Z', '2027-10-03T13:00Z'),
    ['2027-10-02T15:30'],
    'a change by half an hour',
  );

  t.same(
    listRuns('0,30 2 * * *', 'Europe/Berlin', ...autumn),
    ['2027-10-31T00:00', '2027-10-31T00:30'],
    'a fixed time in the repeated hour runs once',
  );
  t.same(
    listRuns('*/30 * * * *', 'Europe/Berlin', '2027-10-31T00:00Z', '2027-10-31T02:00Z'),
    ['2027-10-31T00:00', '2027-10-31T00:30', '2027-10-31T01:00', '2027-10-31T01:30'],
    'a half-hourly pattern keeps its interval',
  );

  // The Mondays with an odd date are March 1, 15 and 29.
  t.same(
    listRuns('0 0 */2 * 1', 'UTC', '2027-03-01T00:00Z', '2027-04-01T00:00Z').length,
    3,
    'with a star, both day fields must match',
  );
});

/**
 * A reference model of cron: it wakes every minute, and catches up on fixed-time jobs in minutes
 * that the clock skipped. A `minute` or `hour` of null stands for `*`.
 */
function simulateCron(
  minute: number | null,
  hour: number | null,
  zone: string,
  fromMs: number,
  toMs: number,
): number[] {
  const format = new Intl.DateTimeFormat('en-GB', {
    timeZone: zone,
    hour: '2-digit',
    minute: '2-digit',
    hourCycle: 'h23',
    year: 'numeric',
    month: '2-digit',
    day: '2-digit',
  });
  /** The local time in the zone, expressed as if it were UTC. */
  const wallOf = (ms: number): number => {
    const part = Object.fromEntries(
      format.formatToParts(ms).map(({ type, value }) => [type, Number(value)]),
    );
    return Date.UTC(
      part['year'] as number,
      (part['month'] as number) - 1,
      part['day'] as number,
      part['hour'] as number,
      part['minute'] as number,
    );
  };
  const fits = (wall: number): boolean =>
    (minute === null || new Date(wall).getUTCMinutes() === minute) &&
    (hour === null || new Date(wall).getUTCHours() === hour);

  const isFixedTime = minute !== null && hour !== null;
  const found: number[] = [];
  let latestWall = wallOf(fromMs - 60_000);
  for (let ms = fromMs; ms < toMs; ms += 60_000) {
    const wall = wallOf(ms);
    if (!isFixedTime) {
      if (fits(wall)) found.push(ms);
      continue;
    }

    // Look at each local minute that is new: many after a jump forward, and none in a repeated
    // hour.
    let due = false;
    for (let passed = latestWall + 60_000; passed <= wall; passed += 60_000) due ||= fits(passed);
    if (due) found.push(ms);
    latestWall = Math.max(latestWall, wall);
  }
  return found;
}

t.test(
  'next runs match a minute-by-minute model around every clock change, from any starting time',
  async (t) => {
    const nights: readonly [string, string][] = [
      ['Europe/Berlin', '2027-03-28T01:00Z'],
      ['Europe/Berlin', '2027-10-31T01:00Z'],
      ['America/New_York', '2027-03-14T07:00Z'],
      ['America/New_York', '2027-11-07T06:00Z'],
      ['Australia/Lord_Howe', '2027-04-03T15:00Z'],
      ['Australia/Lord_Howe', '2027-10-02T15:30Z'],
      ['America/Santiago', '2027-09-05T04:00Z'],
      ['Asia/Kolkata', '2027-09-05T04:00Z'],
    ];

    for (const [zone, change] of nights) {
      const changeAt = Date.parse(change);
      for (const [minute, hour] of [
        [null, null],
        [15, null],
        [null, 2],
        [0, 0],
        [30, 1],
        [59, 1],
        [0, 2],
        [15, 2],
        [30, 2],
        [0, 3],
      ] as const) {
        const pattern = `${minute ?? '*'} ${hour ?? '*'} * * *`;
        const expected = simulateCron(minute, hour, zone, changeAt - 4 * HOUR, changeAt + 4 * HOUR);
        const found = listRuns(
          pattern,
          zone,
          new Date(changeAt - 4 * HOUR).toISOString(),
          new Date(changeAt + 4 * HOUR).toISOString(),
        ).map((text) => Date.parse(`${text}Z`));
        t.same(found, expected, `${pattern} in ${zone} around ${change}`);

        // A leader that starts in between finds the same run.
        for (let ms = changeAt - 2 * HOUR; ms < changeAt + 2 * HOUR; ms += 60_000 * 7) {
          const next = expected.find((runAt) => runAt > ms);
          if (next !== undefined)
            t.equal(
              nextRun(pattern, zone, ms),
              next,
              `${pattern} in ${zone} after ${new Date(ms).toISOString()}`,
            );
        }
      }
    }
  },
);

t.test('an invalid pattern or time zone is reported with its field', async (t) => {
  t.equal(nextRun('0 0 30 2 *', 'UTC', 0), null, 'there is no 30th of February');
  t.throws(() => nextRun('0 0 * *', 'UTC', 0), {
    field: 'cron',
    message: /4 fields; expected five/,
  });
  t.throws(() => nextRun('61 0 * * *', 'UTC', 0), { field: 'cron', message: /minute: 61/ });
  t.throws(() => nextRun('0 0 * * *', 'Europe/Berln', 0), {
    field: 'timeZone',
    message: /"Europe\/Berln" is not a time zone/,
  });
});

t.test('full names are accepted, and a year in the sixth field is not misread', async (t) => {
  const next = (pattern: string) => nextRun(pattern, 'UTC', Date.UTC(2027, 0, 1));
  t.equal(next('0 9 * March,september Wednesday-Friday'), Date.UTC(2027, 2, 3, 9));
  for (const pattern of ['0 12 * * ? *', '0/15 * 1 * ? *', '0 10 ? * 2 *'])
    t.throws(() => next(pattern), /seems to end with a year/);
});
