/**
 * Judges a week by what the visitors, the providers, the database and the operator have seen.
 *
 * - Orders. No accepted order is lost, charged twice or left without its mails. A deploy that
 *   overlaps nothing fails no request. An order may be refused only during a trouble or within 30 s
 *   of its end, and neither the newsletter nor the outage of the payment API counts as such a
 *   trouble. The week prints how many orders were refused in each trouble.
 * - Mails. Each mail has exactly one task, and that task never starts before its order has been
 *   committed. A mail may arrive once more for each attempt of its task that was lost or
 *   interrupted.
 * - A long outage. While the payment API is down, the operator runs `quorate status` every ten
 *   seconds. From 150 s after the beginning of the outage, every run must name the queue `order` in
 *   the alert `queueFailing`, except within a minute of another trouble that can disturb the
 *   cluster. The outage usually lasts only ten seconds, so this rule is checked by the member
 *   `payment-outage`, which sets `OUTAGE_SECONDS=300`.
 * - The end. After the last recovery, the cluster gets another 30 s. No job may then be unfinished,
 *   and `quorate verify` must find the managers equal. `quorate status` may show only two alerts:
 *   `rolloutRolledBack` if the broken deploy was the last rollout, and `tasksFailed` if a job has
 *   really failed.
 *
 * A recovery begins when no trouble is left. It ends when the site has accepted eight orders in a
 * row, and those and all earlier ones are complete, with their mails. So it takes about three
 * seconds even if nothing was wrong.
 *
 * The limit is 30 s. After an outage of the payment API or a rotation, the longest backoff that it
 * can have caused is added. After the outage of five minutes, the worker gets another 100 s for the
 * 1,200 orders that have piled up. The limit also grows by the time for which the cluster reports a
 * quarantine or a slowed node.
 */
import type { Alert } from '../../../src/model/alert.ts';
import type { AttemptOutcome } from '../../../src/model/task.ts';
import { HANDED_BACK } from '../../../src/model/tasks/prefetch.ts';
import { isDeploy, isRollout, type TroubleName } from '../../chaos/application-faults/plan.ts';
import type { Mail } from './providers.ts';
import type { Outcome, Visit } from './visitors.ts';

export const MAX_RECOVERY_MS = 30_000;
/** The alert looks at the last two minutes, so it must have appeared after this time. */
const MAX_ALERT_DELAY_MS = 150_000;
/** The site must keep accepting orders during these troubles. */
const HARMLESS: readonly TroubleName[] = ['payment outage', 'newsletter'];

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

/** A task that sends a mail, as the cluster has recorded it. */
export interface MailTask extends Mail {
  readonly id: string;
  readonly attempts: readonly {
    readonly outcome: AttemptOutcome | null;
    readonly reason: string | null;
  }[];
}

/** One run of `quorate status`. */
export interface StatusOutput {
  readonly startMs: number;
  readonly endMs: number;
  readonly text: string;
}

/** What the operator sees when all troubles have ended. */
export interface Ending {
  readonly alerts: readonly Pick<Alert, 'code' | 'subject' | 'level' | 'text'>[];
  /** The ids of all unfinished tasks, except the instances of services. */
  readonly unfinishedTasks: readonly string[];
  readonly failedJobs: readonly string[];
  /** The outcome of `quorate verify`. */
  readonly verification: string;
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
  readonly mailTasks: readonly MailTask[];
  /** Has an entry for each copy of a mail after the first copy. */
  readonly repeatedMails: readonly Mail[];
  readonly statuses: readonly StatusOutput[];
  readonly ending: Ending;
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

/**
 * How long the worker may need for the orders that have piled up in a long outage. Four orders arrive
 * in a second, and eight slots complete at most 26, because a payment takes 300 ms. So the worker
 * needs at least a fifth of the outage's duration, and the judge allows a third.
 */
function getBacklogMs({ name, startMs, endMs }: Span): number {
  const isLongOutage = name === 'payment outage' && endMs - startMs >= MAX_ALERT_DELAY_MS;
  return isLongOutage ? (endMs - startMs) / 3 : 0;
}

/** How long the recovery took after the troubles, and how much of that the documents allow. */
export function measureRecovery({ spans, recoveredMs, pausedMs }: Episode) {
  const endMs = Math.max(...spans.map((span) => span.endMs));
  return {
    tookMs: recoveredMs - endMs,
    backoffMs: Math.max(...spans.map((span) => getBackoffEndMs(span) + getBacklogMs(span))) - endMs,
    pauseMs: Math.max(pausedMs - endMs, 0),
  };
}

export const getTitle = ({ spans }: Episode): string => spans.map(({ name }) => name).join(' + ');

export const listSpans = (episodes: readonly Episode[]): Span[] =>
  episodes.flatMap(({ spans }) => spans);

/** Whether something has happened during a trouble, or within `afterMs` of the trouble's end. */
export const overlaps = (
  { startMs, endMs }: Pick<Span, 'startMs' | 'endMs'>,
  span: Span,
  afterMs: number,
): boolean => span.startMs <= endMs && startMs <= span.endMs + afterMs;

export const namesFailingQueue = ({ text }: StatusOutput): boolean =>
  /\[queueFailing\].* queue order /.test(text);

/**
 * Finds the moments of a long outage at which `quorate status` should have named the queue, and did
 * not. Another trouble can stop the attempts, or restart the managers that count them, so the alert
 * may take its time again after such a trouble.
 */
function findSilentStatuses({ episodes, statuses }: Evidence): string[] {
  const spans = listSpans(episodes);
  const outage = spans.find(({ name }) => name === 'payment outage');
  if (outage === undefined || outage.endMs - outage.startMs < MAX_ALERT_DELAY_MS) return [];

  const during = statuses.filter(({ endMs }) => endMs <= outage.endMs);
  if (!during.some(namesFailingQueue)) return ['never'];

  const others = spans.filter(({ name }) => !HARMLESS.includes(name));
  return during
    .filter(({ startMs }) => startMs > outage.startMs + MAX_ALERT_DELAY_MS)
    .filter((status) => !others.some((span) => overlaps(status, span, 2 * MAX_RECOVERY_MS)))
    .filter((status) => !namesFailingQueue(status))
    .map(({ startMs }) => `${((startMs - outage.startMs) / 1000).toFixed()} s after its beginning`);
}

const toKey = ({ subject, recipient }: Mail): string => `"${subject}" to ${recipient}`;

/**
 * Each lost or interrupted attempt excuses one more copy of its mail. A prefetched task that was
 * handed back has not started, so it excuses nothing.
 */
function findNeedlessRepeats({ mailTasks, repeatedMails }: Evidence): string[] {
  // EXCUSE(repeated-mail)
  const excuses = mailTasks.flatMap((task) =>
    task.attempts
      .filter(({ outcome }) => outcome === 'lost' || outcome === 'released')
      .filter(({ reason }) => reason !== HANDED_BACK)
      .map(() => toKey(task)),
  );

  return repeatedMails.map(toKey).filter((key) => {
    const index = excuses.indexOf(key);
    if (index >= 0) excuses.splice(index, 1);
    return index < 0;
  });
}

function findSecondTasks(tasks: readonly MailTask[]): string[] {
  const lastTasks = new Map(tasks.map((task) => [toKey(task), task]));
  return tasks.filter((task) => lastTasks.get(toKey(task)) !== task).map(toKey);
}

/** The promises about the end of the week, each with the cases that break it. */
export function findLeftovers(ending: Ending, episodes: readonly Episode[]) {
  const lastRollout = listSpans(episodes).findLast(({ name }) => isRollout(name));
  // EXCUSE(alert-about-a-real-failure)
  const isAboutRealFailure = ({ code, subject, level }: Ending['alerts'][number]): boolean => {
    if (code === 'tasksFailed') return ending.failedJobs.length > 0;
    // The database is not part of a release. A worse level means that an instance is missing.
    const isRelease = /^bookshop\.(web|mails|orders)$/.test(subject ?? '') && level === 'warn';
    return code === 'rolloutRolledBack' && isRelease && lastRollout?.name === 'broken deploy';
  };

  return {
    'an alert is left that is not about a real failure': ending.alerts
      .filter((alert) => !isAboutRealFailure(alert))
      .map(({ code, text }) => `[${code}] ${text}`),
    'a task is left unfinished': ending.unfinishedTasks,
    'verify does not find the managers equal':
      ending.verification === 'consistent' ? [] : [ending.verification],
  };
}

/** The broken promises, each with its cases. A good week has none. */
export function judge(evidence: Evidence): Record<string, readonly string[]> {
  const { episodes, orders, ledger, backup } = evidence;
  const accepted = evidence.visits.filter(({ failure }) => failure === null);
  const findOrders = (isWrong: (visit: Visit, state?: string) => boolean): string[] =>
    accepted.filter((visit) => isWrong(visit, orders.get(visit.id))).map(({ id }) => id);
  const charged = new Set(ledger);
  const alone = episodes.filter(({ spans }) => spans.length === 1);
  const harmful = listSpans(episodes).filter(({ name }) => !HARMLESS.includes(name));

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
    // EXCUSE(refused-order)
    'an order is refused although no trouble explains it': evidence.visits
      .filter(({ failure }) => failure !== null)
      .filter((visit) => !harmful.some((span) => overlaps(visit, span, MAX_RECOVERY_MS)))
      .map(({ failure, endMs }) => `${failure} at ${(endMs / 1000).toFixed(1)} s`),
    'a command that overlaps nothing has to be repeated': alone
      .filter(({ spans }) => spans.some(({ repeats }) => repeats > 0))
      .map(getTitle),
    // EXCUSE(slow-recovery)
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
    'a mail is repeated although no attempt was lost or interrupted': findNeedlessRepeats(evidence),
    'a mail has two tasks': findSecondTasks(evidence.mailTasks),
    'a task has started before its order was committed': evidence.mailTasks
      .filter(({ attempts }) => attempts.some(({ reason }) => reason?.includes('DoesNotExist')))
      .map(({ id }) => id),
    'status does not name the failing queue in a long outage': findSilentStatuses(evidence),
    ...findLeftovers(evidence.ending, episodes),
  };

  return Object.fromEntries(Object.entries(cases).filter(([, found]) => found.length > 0));
}
