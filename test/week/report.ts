/** What a week prints. */
import { type Episode, type Evidence, getTitle, measureRecovery } from './verdict.js';

const toSeconds = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;

export const log = (text: string): void =>
  console.log(`${toSeconds(performance.now()).padStart(8)}  ${text.trimEnd()}`);

function describeEpisode(episode: Episode): string {
  const { tookMs, backoffMs, pauseMs } = measureRecovery(episode);
  const failures = episode.requests.flatMap(({ failure }) => failure ?? []);
  const kinds = [...new Set(failures)].map(
    (kind) => `, ${failures.filter((each) => each === kind).length} with ${kind}`,
  );
  return [
    `${getTitle(episode)}: recovered in ${toSeconds(tookMs)}`,
    backoffMs > 0 ? `, backoffs of up to ${toSeconds(backoffMs)}` : '',
    pauseMs > 0 ? `, a quarantine or pause of ${toSeconds(pauseMs)}` : '',
    `; ${failures.length} of ${episode.requests.length} requests have failed${kinds.join('')}`,
  ].join('');
}

/** From the start of a visit to its confirmation, while the newsletter was the only trouble. */
function describeUrgentMails({ episodes, visits, confirmations }: Evidence): string {
  const spans = episodes.flatMap((episode) => episode.spans);
  const describe = (isChosen: (names: readonly string[]) => boolean): string => {
    const waits = visits
      .filter(({ startMs: atMs }) =>
        isChosen(
          spans.flatMap((each) => (each.startMs < atMs && atMs < each.endMs ? each.name : [])),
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
    ...evidence.episodes.map(describeEpisode),
    describeUrgentMails(evidence),
    `${accepted.length} of ${evidence.visits.length} orders were accepted, and ${evidence.ledger.length} charged`,
    ...Object.entries(faults).map(
      ([promise, cases]) => `FAULT: ${promise} (${cases.length}): ${cases.slice(0, 3).join(', ')}`,
    ),
  ];
}
