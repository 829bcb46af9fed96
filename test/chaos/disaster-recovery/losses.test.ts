/**
 * `countLosses` compares the orders that visitors have placed with the records of a shop, its
 * payment API and its mail server. Each id says what has happened to that order. `earlier` is not
 * among the visits, so it must never count.
 */

import type { Visit } from '../../support/bookshop/visitors.ts';
import t from '../../support/exact-tap.ts';
import { countLosses } from './losses.ts';

const visit = (id: string, more: Partial<Visit> = {}): Visit => ({
  id,
  email: `${id}@`,
  isDeclined: false,
  startMs: 0,
  endMs: 1,
  failure: null,
  ...more,
});
/** The arrival times of one kind of mail, by recipient. */
const toArrivals = (...ids: string[]) => new Map(ids.map((id) => [`${id}@`, 0]));

t.test('each kind of loss is counted, but only for the given visits', async (t) => {
  const visits = [
    ...['good', 'twice', 'stuck', 'lost', 'vanished'].map((id) => visit(id)),
    visit('declined', { isDeclined: true }),
    visit('refused', { failure: 'status 502' }),
  ];

  const losses = countLosses(visits, {
    orders: new Map(
      Object.entries({ good: 'paid', twice: 'paid', stuck: 'new', declined: 'declined' }),
    ),
    charges: ['good', 'twice', 'twice', 'lost', 'earlier', 'earlier'],
    // The payment API has recognized a repeated request for these orders.
    recognized: ['good', 'earlier'],
    confirmations: toArrivals('good', 'twice', 'stuck', 'lost', 'declined'),
    receipts: toArrivals('good', 'twice'),
    repeatedMails: ['twice@', 'earlier@'].map((recipient) => ({ subject: 'Hello', recipient })),
  });

  t.same(losses, {
    'orders acknowledged': 6,
    'orders refused': 1,
    // The shop knows neither `lost` nor `vanished`, and only `lost` was charged.
    'orders lost': 2,
    'orders lost, but paid for': 1,
    'orders left in the state "new"': 1,
    'payments repeated': 1,
    'repeats that the idempotency key stopped': 1,
    // `stuck` and `vanished` were neither declined nor charged.
    'payments skipped': 2,
    'mails repeated': 1,
    // `vanished` has no confirmation, and `lost` has no receipt.
    'mails skipped': 2,
  });
});
