/**
 * Each test begins with the evidence of a good step. It then spoils one part of that evidence at a
 * time, and expects exactly the matching fault.
 */
import { formatRequest } from '../../../src/manager/notify/formats.ts';
import { createTestItem, type MessageItem } from '../../../src/manager/notify/message.ts';
import type { ChannelSettings } from '../../../src/model/channel.ts';
import type { Visit } from '../../support/bookshop/visitors.ts';
import t from '../../support/exact-tap.ts';
import type { Ledgers } from './losses.ts';
import {
  ALARM_MS,
  type ClusterLossEvidence,
  type DatabaseLossEvidence,
  judgeClusterLoss,
  judgeDatabaseLoss,
  judgeRoutine,
  type Message,
  type Rehearsal,
  type RestoreEvidence,
  type RoutineEvidence,
  SOME_ORDERS,
} from './verdict.ts';

const toVisit = (id: string): Visit => ({
  id,
  email: `${id}@`,
  isDeclined: false,
  startMs: 0,
  endMs: 1,
  failure: null,
});
const toOrders = (ids: readonly string[], state = 'paid') => new Map(ids.map((id) => [id, state]));

/** The product writes the message, so this test will notice if the headings change. */
function toMessage(keys: readonly string[], details: Partial<MessageItem> = {}): Message {
  const items = keys.map(
    (key): MessageItem => ({
      ...createTestItem('ops', 0),
      key,
      news: 'new',
      level: 'bad',
      endedAt: null,
      ...details,
    }),
  );
  const channel = { name: 'ops', format: 'slack' } as ChannelSettings;
  const message = { clusterId: 'id', cluster: 'shop', manager: null, isTest: false, items };
  return { text: JSON.parse(formatRequest(channel, message).body).text, at: ALARM_MS };
}

const SAVED_IDS = ['first', 'second'];
/** These orders came after the backup. They were paid for, but the database has lost them. */
const LATE_IDS = Array.from({ length: SOME_ORDERS }, (_, index) => `late-${index}`);
const ALL_IDS = [...SAVED_IDS, ...LATE_IDS];
const MAILS = new Map(ALL_IDS.map((id) => [`${id}@`, 0]));
const LEDGERS: Ledgers = {
  orders: toOrders(SAVED_IDS),
  charges: ALL_IDS,
  recognized: [],
  confirmations: MAILS,
  receipts: MAILS,
  repeatedMails: [],
};
const withLedgers = (changes: Partial<Ledgers>) => ({ ledgers: { ...LEDGERS, ...changes } });

const SAME = { before: 'old', after: 'old' };
const CHANGED = { before: 'old', after: 'new' };
const REFUSED = { ...toVisit('refused'), failure: 'status 502' };
const REHEARSAL: Rehearsal = {
  output: 'the test of bookshop.db on node n3 has passed. Nothing was changed\n',
  visits: [toVisit('second')],
  database: SAME,
};
const RESTORE: RestoreEvidence = {
  visits: ALL_IDS.map(toVisit),
  ledgers: LEDGERS,
  savedIds: SAVED_IDS,
};

const SUBJECTS = ['node n3', 'service bookshop.db'];
const NODE_DOWN = toMessage(['node n3']);
const DATABASE_DOWN = toMessage(['service bookshop.db']);
const RESOLVED = toMessage(SUBJECTS, { news: 'ended', endedAt: 1000 });

const judgeRoutineWith = (changes: Partial<RoutineEvidence>): string[] =>
  judgeRoutine({
    visits: [...SAVED_IDS.map(toVisit), REFUSED],
    ledgers: LEDGERS,
    rehearsal: REHEARSAL,
    messages: [],
    proxy: SAME,
    replaced: { Docker: CHANGED },
    ...changes,
  });

const judgeDatabaseLossWith = (changes: Partial<DatabaseLossEvidence>): string[] =>
  judgeDatabaseLoss({
    ...RESTORE,
    diedAt: 0,
    node: { before: 'n3', after: 'n2' },
    messages: [NODE_DOWN, DATABASE_DOWN, RESOLVED],
    ...changes,
  });

const judgeClusterLossWith = (changes: Partial<ClusterLossEvidence>): string[] =>
  judgeClusterLoss({
    ...RESTORE,
    destroyedAt: 200_000,
    restoreBeganAt: 300_000,
    heartbeats: [0, 100_000, 400_000],
    epoch: { before: 7, after: 8 },
    ...changes,
  });

t.test('every step fails on a missing order, and on any repeated charge', async (t) => {
  for (const judge of [judgeRoutineWith, judgeDatabaseLossWith, judgeClusterLossWith]) {
    t.same(judge({}), []);
    t.same(judge(withLedgers({ orders: toOrders(['first']) })), ['orders are missing (1): second']);
    t.same(judge(withLedgers({ charges: [...ALL_IDS, 'earlier', 'earlier'] })), [
      'orders were charged twice (1): earlier',
    ]);
  }
});

t.test('a restore proves nothing unless orders came before and after its backup', async (t) => {
  for (const judge of [judgeDatabaseLossWith, judgeClusterLossWith]) {
    t.same(judge({ savedIds: [] }), ['there are no orders to look for']);
    t.same(judge(withLedgers({ orders: toOrders(ALL_IDS) })), ['only 0 orders count as lost']);
  }
});

t.test('routine work must take place, complete every order, and stay silent', async (t) => {
  const judge = judgeRoutineWith;

  t.same(judge({ replaced: { Docker: SAME } }), ['Docker was not replaced']);
  t.same(judge({ proxy: CHANGED }), ["Traefik's container has not run throughout"]);
  t.same(judge({ messages: [NODE_DOWN] }), [`routine work has sent a message: ${NODE_DOWN.text}`]);

  t.same(judge(withLedgers({ charges: ['first'] })), ['payments skipped: 1']);
  t.same(judge(withLedgers({ receipts: new Map() })), ['mails skipped: 2']);
  t.same(judge(withLedgers({ orders: toOrders(SAVED_IDS, 'new') })), [
    'orders left in the state "new": 2',
  ]);
});

t.test('a rehearsal must pass without disturbing the shop', async (t) => {
  const judge = (changes: Partial<Rehearsal>) =>
    judgeRoutineWith({ rehearsal: { ...REHEARSAL, ...changes } });

  t.same(judge({ output: null }), ['the rehearsal has not passed']);
  t.same(judge({ output: 'restored bookshop.db on node n3' }), ['the rehearsal has not passed']);
  t.same(judge({ database: CHANGED }), ['the rehearsal has restarted the database']);
  t.same(judge({ visits: [] }), ['no order was placed during the rehearsal']);
  t.same(judge({ visits: [REFUSED] }), [
    'orders were refused during the rehearsal (1): status 502',
  ]);
});

t.test('the loss of the database fails on a missing, late or repeated message', async (t) => {
  const judge = (...messages: Message[]) => judgeDatabaseLossWith({ messages });

  t.same(judge(NODE_DOWN, RESOLVED), ['no message has named the database']);
  t.same(judge(DATABASE_DOWN, RESOLVED), ['no message has named the dead node']);
  t.same(judge(NODE_DOWN, DATABASE_DOWN), [
    'the ends of problems were not announced (2): node n3, service bookshop.db',
  ]);
  t.same(judge(NODE_DOWN, { ...DATABASE_DOWN, at: ALARM_MS + 1 }, RESOLVED), [
    'the message about the database took 180001 ms',
  ]);
  t.same(judge(toMessage(['node n3'], { level: 'warn' }), NODE_DOWN, DATABASE_DOWN, RESOLVED), [
    'problems were announced twice (1): node n3',
  ]);

  const longMessage = toMessage(SUBJECTS, { text: 'x'.repeat(3000) });
  t.same(judge(longMessage, RESOLVED), [], 'a message may have room for only the subjects');
});

t.test('after the loss of the database, its volume moves and every order is charged', async (t) => {
  const judge = judgeDatabaseLossWith;

  t.same(judge({ node: { before: 'n3', after: 'n3' } }), [
    'the volume has stayed on the dead node',
  ]);
  t.same(judge(withLedgers({ charges: LATE_IDS })), ['payments skipped: 2']);
});

t.test('the heartbeat must come exactly while there is a cluster', async (t) => {
  const judge = (...seconds: number[]) =>
    judgeClusterLossWith({ heartbeats: seconds.map((second) => second * 1000) });

  for (const seconds of [[400], [0, 400], [0, 180, 400]])
    t.same(judge(...seconds), ['heartbeats were missing while the cluster was running']);
  t.same(judge(0, 100, 250, 400), ['the heartbeat has not stopped']);
  t.same(judge(0, 100), ['the heartbeat has not returned']);
});

t.test('a restored cluster must not repeat an epoch', async (t) => {
  t.same(judgeClusterLossWith({ epoch: { before: 7, after: 7 } }), [
    'the epoch 7 has followed the epoch 7',
  ]);
});
