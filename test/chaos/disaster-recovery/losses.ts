/**
 * Counts what has become of the orders. Only the states of the orders come from the shop. Everything
 * else comes from what the visitors, the payment API and the mail server have noted for themselves.
 */
import type { Mail } from '../../support/bookshop/providers.ts';
import type { Mails, Orders } from '../../support/bookshop/verdict.ts';
import type { Visit } from '../../support/bookshop/visitors.ts';

export interface Ledgers extends Mails {
  readonly orders: Orders;
  /** The id of the order of each charge. */
  readonly charges: readonly string[];
  /** The id of the order of each request that the payment API has recognized as a repeat. */
  readonly recognized: readonly string[];
  readonly repeatedMails: readonly Mail[];
}

export type Losses = ReturnType<typeof countLosses>;

export function countLosses(visits: readonly Visit[], ledgers: Ledgers) {
  const { orders, charges, recognized, confirmations, receipts, repeatedMails } = ledgers;
  const ids = new Set(visits.map(({ id }) => id));
  const emails = new Set(visits.map(({ email }) => email));

  const ownCharges = charges.filter((id) => ids.has(id));
  const charged = new Set(ownCharges);
  const acknowledged = visits.filter(({ failure }) => failure === null);
  const lost = acknowledged.filter(({ id }) => !orders.has(id));
  const count = (isCounted: (visit: Visit) => boolean): number =>
    acknowledged.filter(isCounted).length;

  return {
    'orders acknowledged': acknowledged.length,
    'orders refused': visits.length - acknowledged.length,
    'orders lost': lost.length,
    'orders lost, but paid for': lost.filter(({ id }) => charged.has(id)).length,
    'orders left in the state "new"': count(({ id }) => orders.get(id) === 'new'),
    'payments repeated': ownCharges.length - charged.size,
    'repeats that the idempotency key stopped': recognized.filter((id) => ids.has(id)).length,
    'payments skipped': count(({ id, isDeclined }) => !isDeclined && !charged.has(id)),
    'mails repeated': repeatedMails.filter(({ recipient }) => emails.has(recipient)).length,
    'mails skipped':
      count(({ email }) => !confirmations.has(email)) +
      count(({ id, email }) => charged.has(id) && !receipts.has(email)),
  };
}
