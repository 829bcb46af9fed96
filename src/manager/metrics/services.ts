import { findVolumeProblem } from '../../cluster/queries/volumes.ts';
import type { MetricsPage, Sample } from '../../metrics/page.ts';
import { EVERYTHING } from '../../model/access/scope.ts';
import type { ServiceSummary } from '../../protocol/schemas/services.ts';
import type { Replica } from '../replica/replica.ts';
import { toSummary } from '../services/views.ts';
import { summarizeVolumeBackups } from '../summaries/backups.ts';
import { oncePerScrape } from './samples.ts';

/**
 * Adds the metrics by service. Only the leader exports them, like those of queues. A service has at
 * most five series, and a cluster at most MAX_SERVICES services. Instances are never labels.
 */
export function addServiceMetrics(page: MetricsPage, replica: Replica): void {
  const { gauge, counter } = page;
  const read = oncePerScrape(() =>
    replica.leadership === null
      ? []
      : Array.from(replica.state.services.byId.values(), (service) =>
          toSummary(replica, service, EVERYTHING),
        ),
  );
  const byService = (getValue: (summary: ServiceSummary) => number) => (): Sample[] =>
    read().map((summary) => [{ service: summary.id }, getValue(summary)]);

  gauge(
    'service_desired_instances',
    'How many instances each service should have; on the leader only',
    ['service'],
    byService(({ counts }) => counts.desired),
  );
  gauge(
    'service_healthy_instances',
    'Healthy instances of any version, by service; on the leader only',
    ['service'],
    byService(({ counts }) => counts.healthy),
  );
  gauge(
    'service_blocked',
    '1 while a service cannot start an instance that it needs; on the leader only',
    ['service'],
    // A rollout that is `held` waits on purpose, so it does not count as blocked.
    byService(({ blocked, held }) => (blocked === null || held ? 0 : 1)),
  );
  gauge(
    'service_rollout_state',
    "1 for the state of each service's latest rollout: progressing, complete, rollingBack, rolledBack or failed; on the leader only",
    ['service', 'state'],
    () => read().map(({ id, rollout }): Sample => [{ service: id, state: rollout.state }, 1]),
  );

  addVolumeMetrics(page, replica);
  counter(
    'service_instance_failures_total',
    'Instances that ended, turned unhealthy or were lost, since their service was created; on the leader only',
    ['service'],
    byService(({ failureCount }) => failureCount),
  );
}

function addVolumeMetrics({ gauge }: MetricsPage, replica: Replica): void {
  gauge(
    'volume_ready',
    '1 if tasks can start on a volume, else 0; on the leader only',
    ['volume'],
    () =>
      Array.from(replica.leadership ? replica.state.volumes.byName : [], ([name, volume]) => [
        { volume: name },
        findVolumeProblem(replica.state, volume) === null ? 1 : 0,
      ]),
  );

  gauge(
    'volume_backup_timestamp_seconds',
    'When the last good backup of a volume began; 0 if the volume declares backups and has none; on the leader only',
    ['volume'],
    () => {
      if (replica.leadership === null) return [];
      return [...summarizeVolumeBackups(replica.state, replica.clusterMs())]
        .filter(([, { state }]) => state !== 'off')
        .map(([volume, { last }]): Sample => [{ volume }, (last?.createdAt ?? 0) / 1000]);
    },
  );
}
