import type { MetricsPage, Sample } from '../../metrics/page.ts';
import { type DetailedAlert, isSentByDefault } from '../../model/alert.ts';
import { computeDetailedAlerts } from '../alerts/alerts.ts';
import { computeQuorumAlerts } from '../alerts/managers.ts';
import type { AlertSources } from '../alerts/sources.ts';
import type { Notifier } from '../notify/notifier.ts';
import { getLastingSubject } from '../notify/problems.ts';
import type { Replica } from '../replica/replica.ts';

const MAX_SUBJECTS_PER_CODE = 20;

/** Adds the alerts of `quorate status`, so that Prometheus needs no rule for each code. */
export function addAlertMetrics({ gauge }: MetricsPage, sources: AlertSources): void {
  gauge(
    'alerts',
    `The number of alerts in quorate status. The label notify is true if a channel gets the alert by default. For each code, subjects beyond ${MAX_SUBJECTS_PER_CODE} are counted as (others). A manager that does not lead reports only that it is under repair or has diverged`,
    ['code', 'subject', 'severity', 'notify'],
    () => toAlertSamples(listExportedAlerts(sources)),
  );
}

/** As in `quorate status`, the other managers add only what the leader may not know about them. */
function listExportedAlerts(sources: AlertSources): DetailedAlert[] {
  const { replica } = sources;
  if (replica.leadership !== null || replica.verifier.divergence !== null)
    return computeDetailedAlerts(sources);
  return [...computeQuorumAlerts(sources)].filter(({ code }) => code === 'managerRepairing');
}

export function toAlertSamples(alerts: readonly DetailedAlert[]): Sample[] {
  // The order by name keeps the same subjects in the gauge from one scrape to the next.
  const sorted = alerts
    .map((alert) => ({ alert, subject: getLastingSubject(alert) ?? '' }))
    .sort((a, b) => (a.subject < b.subject ? -1 : 1));

  const subjectsByCode = new Map<string, Set<string>>();
  const samples = new Map<string, Sample>();
  for (const { alert, subject } of sorted) {
    const named = subjectsByCode.get(alert.code) ?? new Set();
    subjectsByCode.set(alert.code, named);
    if (named.size < MAX_SUBJECTS_PER_CODE) named.add(subject);

    const labels = {
      code: alert.code,
      subject: named.has(subject) ? subject : '(others)',
      severity: alert.level === 'bad' ? 'critical' : 'warning',
      notify: String(isSentByDefault(alert)),
    };
    const key = JSON.stringify(labels);
    const countSoFar = samples.get(key)?.[1] ?? 0;
    samples.set(key, [labels, countSoFar + 1]);
  }
  return [...samples.values()];
}

/**
 * Adds the deliveries to the notification channels. A cluster has at most MAX_CHANNELS channels.
 */
export function addNotificationMetrics(
  { counter }: MetricsPage,
  replica: Replica,
  notifier: Notifier | undefined,
): void {
  counter(
    'notifications_total',
    'Attempts of this manager to deliver a message or a heartbeat, by channel and outcome',
    ['channel', 'outcome'],
    () =>
      [...replica.state.notifications.channels.values()].flatMap(({ name: channel }) =>
        (['success', 'failure'] as const).map(
          (outcome): Sample => [
            { channel, outcome },
            notifier?.counts.get(channel)?.[outcome] ?? 0,
          ],
        ),
      ),
  );
}
