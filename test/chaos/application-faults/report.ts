/** What a week prints. */
import {
  type Episode,
  type Evidence,
  getTitle,
  listSpans,
  MAX_RECOVERY_MS,
  measureRecovery,
  namesFailingQueue,
  overlaps,
} from '../../support/bookshop/verdict.ts';
import type { Outcome } from '../../support/bookshop/visitors.ts';

const toSeconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;

export const log = (text: string): void =>
  console.log(`${toSeconds(performance.now()).padStart(8)}  ${text.trimEnd()}`);

/** For example "3 of 80 orders were refused, 3 with status 502". */
function describeFailures(outcomes: readonly Outcome[], what: string): string {
  const failures = outcomes.flatMap(({ failure }) => failure ?? []);
  const kinds = [...new Set(failures)].map(
    (kind) => `, ${failures.filter((each) => each === kind).length} with ${kind}`,
  );
  return `${failures.length} of ${outcomes.length} ${what}${kinds.join('')}`;
}

function describeEpisode(episode: Episode): string {
  const { tookMs, backoffMs, pauseMs } = measureRecovery(episode);
  return [
    `${getTitle(episode)}: recovered in ${toSeconds(tookMs)}`,
    backoffMs > 0 ? `, backoffs and backlogs of up to ${toSeconds(backoffMs)}` : '',
    pauseMs > 0 ? `, a quarantine or pause of ${toSeconds(pauseMs)}` : '',
    `; ${describeFailures(episode.requests, 'requests have failed')}`,
  ].join('');
}

/**
 * Returns a line for each trouble of an episode. An order counts for a trouble from the beginning of
 * that trouble until the recovery, or until 30 s after the trouble's end if that is sooner. So if two
 * troubles overlap, an order can count for both.
 */
export function describeRefusals(
  { spans, recoveredMs }: Episode,
  visits: Evidence['visits'],
): string[] {
  const placed = spans.map((span) => {
    const afterMs = Math.min(recoveredMs - span.endMs, MAX_RECOVERY_MS);
    return { name: span.name, own: visits.filter((visit) => overlaps(visit, span, afterMs)) };
  });

  return placed.map(({ name, own }) => {
    const refused = own.filter(({ failure }) => failure !== null);
    const shares = placed.flatMap((other) => {
      const count = refused.filter((visit) => other.own.includes(visit)).length;
      return other.name === name || count === 0 ? [] : `; ${count} also count for ${other.name}`;
    });
    return `  ${name}: ${describeFailures(own, 'orders were refused')}${shares.join('')}`;
  });
}

function describeAlert({ episodes, statuses }: Evidence): string[] {
  const outage = listSpans(episodes).find(({ name }) => name === 'payment outage');
  const naming = statuses.filter(namesFailingQueue);
  if (outage === undefined || naming[0] === undefined) return [];
  return [
    `status has named the failing queue ${toSeconds(naming[0].endMs - outage.startMs)} after the outage began, and in ${naming.length} of ${statuses.length} runs`,
  ];
}

/** From the start of a visit to its confirmation, while the newsletter was the only trouble. */
function describeUrgentMails({ episodes, visits, confirmations }: Evidence): string {
  const spans = listSpans(episodes);
  const describe = (isChosen: (names: readonly string[]) => boolean): string => {
    const waits = visits
      .filter(({ startMs: atMs }) =>
        isChosen(
          spans.flatMap((span) => (span.startMs < atMs && atMs < span.endMs ? span.name : [])),
        ),
      )
      .flatMap(({ email, startMs }) => (confirmations.get(email) ?? Number.NaN) - startMs || [])
      .sort((a, b) => a - b);
    const [median, longest] = [waits[waits.length >> 1], waits.at(-1)];
    if (median === undefined || longest === undefined) return 'none';
    return `median ${toSeconds(median)}, longest ${toSeconds(longest)}, of ${waits.length}`;
  };

  return [
    `urgent mails beside the newsletter alone: ${describe((names) => names.join() === 'newsletter')}`,
    `with another trouble: ${describe((names) => names.length > 1 && names.includes('newsletter'))}`,
  ].join('; ');
}

export function formatWeek(
  evidence: Evidence,
  faults: Record<string, readonly string[]>,
): string[] {
  const accepted = evidence.visits.filter(({ failure }) => failure === null);
  return [
    ...evidence.episodes.flatMap((episode) => [
      describeEpisode(episode),
      ...describeRefusals(episode, evidence.visits),
    ]),
    ...describeAlert(evidence),
    describeUrgentMails(evidence),
    `${accepted.length} of ${evidence.visits.length} orders were accepted, and ${evidence.ledger.length} charged`,
    `${evidence.repeatedMails.length} mails were repeated, of ${evidence.mailTasks.length}`,
    `${evidence.ending.failedJobs.length} jobs have failed for good`,
    ...evidence.ending.alerts.map(({ code, text }) => `the final status has [${code}] ${text}`),
    ...Object.entries(faults).map(
      ([promise, cases]) => `FAULT: ${promise} (${cases.length}): ${cases.slice(0, 3).join(', ')}`,
    ),
  ];
}
