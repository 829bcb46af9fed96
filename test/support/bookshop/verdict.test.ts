/**
 * Tests the verdict on a week of operation (verdict.ts). Each case changes the evidence of a good
 * week, and names the only fault that the verdict must then report, or null if there is none.
 *
 * The week runs a bookshop through *troubles*, such as a reboot. A *span* is the time of one
 * trouble, and an *episode* is a series of troubles with the recovery from them. A *visit* places
 * one order.
 */

import { HANDED_BACK } from '../../../src/model/tasks/prefetch.ts';
import { planWeek, TROUBLES, type TroubleName } from '../../chaos/application-faults/plan.ts';
import { describeRefusals } from '../../chaos/application-faults/report.ts';
import t from '../exact-tap.ts';
import { type Ending, type Episode, type Evidence, judge, type MailTask } from './verdict.ts';
import type { Visit } from './visitors.ts';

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

const mail = { subject: 'Your order', recipient: 'ann' };
const mailTask: MailTask = { ...mail, id: 't', attempts: [{ outcome: 'succeeded', reason: null }] };

const toSpan = (name: TroubleName, startMs: number, endMs: number) => ({
  name,
  startMs,
  endMs,
  repeats: 0,
});
const toEpisode = (...spans: Episode['spans']): Episode => {
  const recoveredMs = Math.max(...spans.map(({ endMs }) => endMs));
  return { spans, requests: [], recoveredMs, pausedMs: 0 };
};

/** Ann's order is paid, and Bob's was refused during a reboot. */
const GOOD: Evidence = {
  episodes: [toEpisode(toSpan('reboot', 0, 1000))],
  visits: [visit, refused],
  orders: withState('paid'),
  // The ledger has the order of each charge. The two maps have the time of each address's mail.
  ledger: ['a'],
  confirmations: new Map([['ann', 2]]),
  receipts: new Map([['ann', 3]]),
  backup: { startMs: 4, orders: withState('paid') },
  crashes: [],
  mailTasks: [mailTask],
  repeatedMails: [],
  statuses: [],
  ending: { alerts: [], unfinishedTasks: [], failedJobs: [], verification: 'consistent' },
};

/** Adds an episode in which the named troubles last from 0 to 12 s. */
const during = (names: TroubleName[], more: Partial<Episode>, repeats = 0): Partial<Evidence> => {
  const spans = names.map((name) => ({ name, startMs: 0, endMs: 12_000, repeats }));
  return { episodes: [...GOOD.episodes, { ...toEpisode(...spans), ...more }] };
};

/** The mail has arrived `count` more times, and these attempts came before the one that succeeded. */
const repeated = (count: number, ...attempts: MailTask['attempts']): Partial<Evidence> => ({
  repeatedMails: Array(count).fill(mail),
  mailTasks: [{ ...mailTask, attempts: [...attempts, ...mailTask.attempts] }],
});
const lost = { outcome: 'lost', reason: null } as const;

const ALERT = 'problem [queueFailing]: Nearly all attempts in queue order are failing.';
/** An outage of five minutes. `texts` has what status has printed, by the second. */
const outage = (texts: Record<number, string>, ...others: Episode['spans']): Partial<Evidence> => ({
  episodes: [...GOOD.episodes, toEpisode(toSpan('payment outage', 0, 300_000), ...others)],
  statuses: Object.entries(texts).map(([second, text]) => {
    const startMs = Number(second) * 1000;
    return { startMs, endMs: startMs + 500, text };
  }),
});

const recoveredFromOutageAt = (recoveredMs: number): Partial<Evidence> => ({
  ...outage({ 160: ALERT }),
  episodes: [...GOOD.episodes, { ...toEpisode(toSpan('payment outage', 0, 300_000)), recoveredMs }],
});

const ending = (change: Partial<Ending>) => ({ ending: { ...GOOD.ending, ...change } });
const rolledBack: Ending['alerts'][number] = {
  code: 'rolloutRolledBack',
  subject: 'bookshop.web',
  level: 'warn',
  text: '',
};
/** These troubles happen in this order, and a variant of `rolledBack` is left at the end. */
const alerted = (change: Partial<typeof rolledBack>, ...names: TroubleName[]) => ({
  ...during(['newsletter', ...names], {}),
  ...ending({ alerts: [{ ...rolledBack, ...change }] }),
});
const refusedAt = (startMs: number) => ({
  visits: [visit, { ...refused, startMs, endMs: startMs + 1 }],
});

const LATE = 'work regains its rate too late';
const REPEATED = 'a mail is repeated although no attempt was lost or interrupted';
const SILENT = 'status does not name the failing queue in a long outage';
const ALERTED = 'an alert is left that is not about a real failure';
const REFUSED = 'an order is refused although no trouble explains it';
const UNEQUAL = 'verify does not find the managers equal';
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
  // The last argument says how often the operator had to repeat a command.
  [during(['deploy', 'reboot'], { requests: [refused] }, 1), null],
  [during(['deploy'], {}, 1), 'a command that overlaps nothing has to be repeated'],
  // A recovery may take 30 s from the end of the trouble.
  [during(['reboot'], { recoveredMs: 42_000 }), null],
  [during(['reboot'], { recoveredMs: 42_001 }), LATE],
  // Retries come after 1, 3 and 7 s, and then wait 8 s. So the limit is 12 + 8 + 30 s.
  [during(['payment outage'], { recoveredMs: 50_000 }), null],
  [during(['payment outage'], { recoveredMs: 50_001 }), LATE],
  // If the cluster has held tasks back, the 30 s count from `pausedMs`.
  [during(['reboot'], { recoveredMs: 100_000, pausedMs: 70_000 }), null],
  [during(['reboot'], { recoveredMs: 100_001, pausedMs: 70_000 }), LATE],
  [{ backup: { startMs: 4, orders: new Map() } }, 'the restored backup lacks an order'],
  [{ backup: { startMs: 0, orders: new Map() } }, null],
  [{ crashes: ['m1'] }, 'a manager or worker has crashed'],

  // The reboot ends at 1 s, and explains refusals for 30 s more, but none before its start.
  [refusedAt(31_000), null],
  [refusedAt(31_001), REFUSED],
  [{ episodes: [toEpisode(toSpan('reboot', 2, 1000))] }, REFUSED],
  // The shop must accept orders during these two troubles.
  [{ episodes: [toEpisode(toSpan('newsletter', 0, 9), toSpan('payment outage', 0, 9))] }, REFUSED],

  // Each attempt that was lost or interrupted excuses one copy, unless it had never started.
  [repeated(1), REPEATED],
  [repeated(1, lost), null],
  [repeated(2, lost), REPEATED],
  [repeated(2, lost, { outcome: 'released', reason: 'its worker has stopped' }), null],
  [repeated(1, { outcome: 'released', reason: HANDED_BACK }), REPEATED],
  [repeated(1, { outcome: 'failed', reason: 'the connection was refused' }), REPEATED],
  [{ ...repeated(1, lost), repeatedMails: [{ ...mail, subject: 'Your receipt' }] }, REPEATED],
  [{ ...repeated(1, lost), repeatedMails: [{ ...mail, recipient: 'bob' }] }, REPEATED],
  [{ mailTasks: [mailTask, { ...mailTask, id: 'u' }] }, 'a mail has two tasks'],
  [
    repeated(0, { outcome: 'failed', reason: 'bookshop.models.Order.DoesNotExist: no match' }),
    'a task has started before its order was committed',
  ],

  // The alert must show from 150 s after the start of the outage until its end.
  [outage({ 150: '', 160: ALERT, 290: ALERT }), null],
  // The limit is 300 s of outage + 60 s of backoff + 100 s for the backlog + 30 s.
  [recoveredFromOutageAt(490_000), null],
  [recoveredFromOutageAt(490_001), LATE],
  [outage({}), SILENT],
  [outage({ 100: '', 300: ALERT }), SILENT],
  [outage({ 160: ALERT.replace('order', 'default') }), SILENT],
  [outage({ 160: '', 170: ALERT }), SILENT],
  [outage({ 160: ALERT, 290: '' }), SILENT],
  [outage({ 160: ALERT, 290: '' }, toSpan('newsletter', 200_000, 295_000)), SILENT],
  // A reboot excuses a missing alert for 60 s after its end.
  [outage({ 160: ALERT, 260: '' }, toSpan('reboot', 190_000, 200_000)), null],
  [outage({ 160: ALERT, 261: '' }, toSpan('reboot', 190_000, 200_000)), SILENT],

  // A warning about a rollback may remain only if the last deploy was the broken one.
  [alerted({}, 'deploy', 'broken deploy'), null],
  [alerted({}), ALERTED],
  [alerted({}, 'broken deploy', 'deploy'), ALERTED],
  [alerted({ level: 'bad' }, 'broken deploy'), ALERTED],
  [alerted({ subject: 'bookshop.db' }, 'broken deploy'), ALERTED],
  [alerted({ code: 'serviceBlocked' }, 'broken deploy'), ALERTED],
  [alerted({ code: 'nodeLost', subject: 'n2' }, 'reboot'), ALERTED],
  [alerted({ code: 'tasksFailed', subject: null }), ALERTED],
  [ending({ alerts: [{ ...rolledBack, code: 'tasksFailed' }], failedJobs: ['t'] }), null],
  [ending({ unfinishedTasks: ['t'] }), 'a task is left unfinished'],
  [ending({ verification: 'mismatch' }), UNEQUAL],
  [ending({ verification: 'incomplete' }), UNEQUAL],
];

t.test('the verdict names the broken promise', async (t) => {
  for (const [index, [change, fault]] of CASES.entries())
    t.same(Object.keys(judge({ ...GOOD, ...change })), fault ? [fault] : [], `case ${index}`);
});

t.test('the refused orders are counted for each trouble', async (t) => {
  const episode = toEpisode(toSpan('newsletter', 0, 100_000), toSpan('reboot', 10_000, 20_000));
  // The refusals at 15, 45 and 60 s fall into the newsletter. The first two also fall into the
  // reboot or the 30 s after it.
  const visits = [5, 15, 45, 60, 101].map((second) => ({
    ...(second < 10 ? visit : refused),
    startMs: second * 1000,
    endMs: second * 1000 + 1,
  }));
  t.same(describeRefusals(episode, visits), [
    '  newsletter: 3 of 4 orders were refused, 3 with status 502; 2 also count for reboot',
    '  reboot: 2 of 2 orders were refused, 2 with status 502; 2 also count for newsletter',
  ]);
});

t.test('each week has every trouble once, in an order of its own', async (t) => {
  const weeks = Array.from({ length: 10 }, (_, seed) => planWeek(seed).map(({ name }) => name));
  for (const names of weeks) t.same(names.toSorted(), TROUBLES.toSorted());
  t.equal(new Set(weeks.map(String)).size, weeks.length);
});
