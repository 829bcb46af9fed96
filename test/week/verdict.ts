/** Judges a week by what the visitors, the providers and the database have seen. */
import { isDeploy, type TroubleName } from './plan.js';
import type { Outcome, Visit } from './visitors.js';

export const MAX_RECOVERY_MS = 30_000;

export interface Span {
  readonly name: TroubleName;
  readonly startMs: number;
  readonly endMs: number;
  /** How often the operator had to repeat a command. */
  readonly repeats: number;
}

/** Troubles that have followed each other without a break, and the recovery from them. */
export interface Episode {
  readonly spans: readonly Span[];
  /** The orders, and during a deploy that overlaps nothing also views of a page. */
  readonly requests: readonly Outcome[];
  /** When orders were accepted again, and all earlier ones were complete. */
  readonly recoveredMs: number;
  /** When a task was last seen in quarantine or waiting for a slowed node, or 0. */
  readonly pausedMs: number;
}

/** The state of each order, by its id. */
export type Orders = ReadonlyMap<string, string>;

export interface Mails {
  /** When each address got its first mail of this kind. */
  readonly confirmations: ReadonlyMap<string, number>;
  readonly receipts: ReadonlyMap<string, number>;
}

export interface Evidence extends Mails {
  readonly episodes: readonly Episode[];
  readonly visits: readonly Visit[];
  readonly orders: Orders;
  /** The id of the order of each charge. */
  readonly ledger: readonly string[];
  readonly backup: { readonly startMs: number; readonly orders: Orders };
  /** The managers and workers that have ended without being killed. */
  readonly crashes: readonly string[];
}

/** Whether nothing more is due for this order. */
export function isComplete({ id, email }: Visit, orders: Orders, mails: Mails): boolean {
  const state = orders.get(id) ?? 'new';
  const lacksReceipt = state === 'paid' && !mails.receipts.has(email);
  return state !== 'new' && mails.confirmations.has(email) && !lacksReceipt;
}

/**
 * When the last backoff ends that a trouble can have caused. By default, tries are 1, 2, 4 and up to
 * 60 s apart. The other troubles fail tries only for a moment, and get no such allowance.
 */
function getBackoffEndMs({ name, startMs, endMs }: Span): number {
  if (name !== 'payment outage' && name !== 'password rotation') return endMs;
  const seconds = 2 ** Math.floor(Math.log2((endMs - startMs) / 1000 + 1));
  return endMs + Math.min(seconds, 60) * 1000;
}

/** How long the recovery took after the troubles, and how much of that the documents allow. */
export function measureRecovery({ spans, recoveredMs, pausedMs }: Episode) {
  const endMs = Math.max(...spans.map((span) => span.endMs));
  return {
    tookMs: recoveredMs - endMs,
    backoffMs: Math.max(...spans.map(getBackoffEndMs)) - endMs,
    pauseMs: Math.max(pausedMs - endMs, 0),
  };
}

export const getTitle = ({ spans }: Episode): string => spans.map(({ name }) => name).join(' + ');

/** The broken promises, each with its cases. A good week has none. */
export function judge(evidence: Evidence): Record<string, readonly string[]> {
  const { episodes, orders, ledger, backup } = evidence;
  const accepted = evidence.visits.filter(({ failure }) => failure === null);
  const findOrders = (isWrong: (visit: Visit, state?: string) => boolean): string[] =>
    accepted.filter((visit) => isWrong(visit, orders.get(visit.id))).map(({ id }) => id);
  const charged = new Set(ledger);
  const alone = episodes.filter(({ spans }) => spans.length === 1);
  const cases = {
    'an accepted order is lost': findOrders((_, state = 'new') => state === 'new'),
    'an order is charged twice': ledger.filter((id, index) => ledger.indexOf(id) < index),
    'an order is wrongly marked as failed': findOrders(
      ({ isDeclined }, state) => state === 'failed' || (state === 'declined' && !isDeclined),
    ),
    'an order is marked as paid without a charge': findOrders(
      ({ id }, state) => state === 'paid' && !charged.has(id),
    ),
    'a mail about an order is missing': findOrders(
      (visit, state = 'new') => state !== 'new' && !isComplete(visit, orders, evidence),
    ),
    'a deploy that overlaps nothing fails a request': alone
      .filter(({ spans }) => spans.every(({ name }) => isDeploy(name)))
      .flatMap((episode) =>
        episode.requests.flatMap(({ failure, endMs }) =>
          failure ? `${getTitle(episode)}: ${failure} at ${(endMs / 1000).toFixed(1)} s` : [],
        ),
      ),
    'a command that overlaps nothing has to be repeated': alone
      .filter(({ spans }) => spans.some(({ repeats }) => repeats > 0))
      .map(getTitle),
    'work regains its rate too late': episodes
      .filter((episode) => {
        const { tookMs, backoffMs, pauseMs } = measureRecovery(episode);
        return tookMs > Math.max(backoffMs, pauseMs) + MAX_RECOVERY_MS;
      })
      .map(getTitle),
    'the restored backup lacks an order': findOrders(
      ({ id, endMs }) => endMs < backup.startMs && !backup.orders.has(id),
    ),
    'a manager or worker has crashed': evidence.crashes,
  };
  return Object.fromEntries(Object.entries(cases).filter(([, found]) => found.length > 0));
}
