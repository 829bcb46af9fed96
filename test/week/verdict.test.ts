/** Each promise of the week is broken once, and the verdict names only that one. */
import t from '../exact-tap.js';
import { planWeek, TROUBLES, type TroubleName } from './plan.js';
import { type Episode, type Evidence, judge } from './verdict.js';
import type { Visit } from './visitors.js';

const visit: Visit = {
  id: 'a',
  email: 'ann',
  isDeclined: false,
  startMs: 0,
  endMs: 1,
  failure: null,
};
const refused: Visit = { ...visit, id: 'b', email: 'bob', failure: 'status 502' };
const withState = (state: string) => new Map([['a', state]]);

const GOOD: Evidence = {
  episodes: [],
  visits: [visit, refused],
  orders: withState('paid'),
  ledger: ['a'],
  confirmations: new Map([['ann', 2]]),
  receipts: new Map([['ann', 3]]),
  backup: { startMs: 4, orders: withState('paid') },
  crashes: [],
};

/** Its troubles last from 0 to 12 s. */
const during = (names: TroubleName[], more: Partial<Episode>, repeats = 0): Partial<Evidence> => {
  const spans = names.map((name) => ({ name, startMs: 0, endMs: 12_000, repeats }));
  return { episodes: [{ spans, requests: [], recoveredMs: 12_000, pausedMs: 0, ...more }] };
};

const LATE = 'work regains its rate too late';
const CASES: readonly [change: Partial<Evidence>, fault: string | null][] = [
  [{}, null],
  [{ orders: withState('new') }, 'an accepted order is lost'],
  [{ orders: new Map() }, 'an accepted order is lost'],
  [{ ledger: ['a', 'a'] }, 'an order is charged twice'],
  [{ ledger: ['a', 'b', 'b'] }, 'an order is charged twice'],
  [{ orders: withState('failed') }, 'an order is wrongly marked as failed'],
  [{ orders: withState('declined') }, 'an order is wrongly marked as failed'],
  [{ orders: withState('declined'), visits: [{ ...visit, isDeclined: true }], ledger: [] }, null],
  [{ ledger: [] }, 'an order is marked as paid without a charge'],
  [{ receipts: new Map() }, 'a mail about an order is missing'],
  [{ confirmations: new Map() }, 'a mail about an order is missing'],
  [during(['deploy'], { requests: [refused] }), 'a deploy that overlaps nothing fails a request'],
  [
    during(['broken deploy'], { requests: [refused] }),
    'a deploy that overlaps nothing fails a request',
  ],
  [during(['deploy', 'reboot'], { requests: [refused] }, 1), null],
  [during(['deploy'], {}, 1), 'a command that overlaps nothing has to be repeated'],
  [during(['reboot'], { recoveredMs: 42_000 }), null],
  [during(['reboot'], { recoveredMs: 42_001 }), LATE],
  // The try after 7 s waits for 8 s more.
  [during(['payment outage'], { recoveredMs: 50_000 }), null],
  [during(['payment outage'], { recoveredMs: 50_001 }), LATE],
  [during(['reboot'], { recoveredMs: 100_000, pausedMs: 70_000 }), null],
  [during(['reboot'], { recoveredMs: 100_001, pausedMs: 70_000 }), LATE],
  [{ backup: { startMs: 4, orders: new Map() } }, 'the restored backup lacks an order'],
  [{ backup: { startMs: 0, orders: new Map() } }, null],
  [{ crashes: ['m1'] }, 'a manager or worker has crashed'],
];

t.test('the verdict names the broken promise', async (t) => {
  for (const [index, [change, fault]] of CASES.entries())
    t.same(Object.keys(judge({ ...GOOD, ...change })), fault ? [fault] : [], `case ${index}`);
});

t.test('each week has every trouble once, in an order of its own', async (t) => {
  const weeks = Array.from({ length: 10 }, (_, seed) => planWeek(seed).map(({ name }) => name));
  for (const names of weeks) t.same(names.toSorted(), TROUBLES.toSorted());
  t.equal(new Set(weeks.map(String)).size, weeks.length);
});
