import { clusterNowMs, parseSince } from '../../../../../src/cli/lib/cluster-clock.ts';
import { resolveFilter } from '../../../../../src/cli/lib/tasks/filter.ts';
import t from '../../../../support/exact-tap.ts';

t.test('--since takes a duration', async (t) => {
  const before = clusterNowMs();
  const ago = parseSince('10m');
  t.ok(ago >= before - 600_000 && ago <= clusterNowMs() - 600_000);
});

t.test('--since takes dates and Unix times', async (t) => {
  const utc = Date.UTC(2026, 2, 1, 14, 5);
  for (const text of ['2026-03-01T14:05:00Z', '2026-03-01 14:05:00.000Z', '2026-03-01T15:05+01:00'])
    t.equal(parseSince(text), utc, text);
  t.equal(parseSince(`${utc / 1000}.25`), utc + 250);
  t.equal(parseSince('2026-03-01T14:05'), new Date(2026, 2, 1, 14, 5).getTime());
  t.equal(parseSince('2028-02-29T00:00Z'), Date.UTC(2028, 1, 29));
  t.equal(parseSince('0'), 0, 'as for docker logs');
  t.equal(parseSince('2026-03-01'), new Date(2026, 2, 1).getTime());
});

t.test('--since takes a time of day', async (t) => {
  const before = clusterNowMs();
  // A time of day lies within the last day, which has 25 hours when the clocks go back.
  for (const text of ['00:00:00', '23:59:59']) {
    const time = parseSince(text);
    t.equal(new Date(time).toTimeString().slice(0, 8), text);
    t.ok(time <= clusterNowMs() && time > before - 25 * 3_600_000, 'it is the last such time');
  }
});

t.test('--since refuses other texts, and dates that do not exist', async (t) => {
  for (const text of [
    '10',
    'yesterday',
    '24:00',
    '2026-13-01',
    '2026-02-30T00:00Z',
    '2026-02-29',
    '2026-04-31',
    '',
  ])
    t.throws(() => parseSince(text), { message: /not a duration or a time/ }, text);
});

const toFilter = (flags: { since?: string; until?: string }) =>
  resolveFilter({ cluster: { get: async () => ({}) } } as never, flags);

t.test('the filters of tasks take the same times as the logs', async (t) => {
  for (const text of ['00:50', '2026-03-01', '2026-03-01T14:05', '1772373900']) {
    t.same(await toFilter({ since: text }), { since: parseSince(text) }, text);
    t.same(await toFilter({ until: text }), { until: parseSince(text) }, text);
  }
  await t.rejects(toFilter({ until: 'noon' }), { message: /^--until noon: not a duration or/ });

  const before = clusterNowMs();
  const { since } = await toFilter({ since: '0' });
  t.ok(Number(since) >= Math.floor(before), '0 does not select the tasks of all times');
});

t.test('a range of two times of day may end in the future', async (t) => {
  const toClock = (offsetMs: number) => new Date(Date.now() + offsetMs).toTimeString().slice(0, 5);
  const { since, until } = await toFilter({ since: toClock(-600_000), until: toClock(600_000) });
  t.ok(Number(since) < Date.now() && Date.now() < Number(until));
});
