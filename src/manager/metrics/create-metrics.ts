import { MetricsPage } from '../../metrics/page.ts';
import type { Clock } from '../../shared/clock.ts';
import type { AlertSources } from '../alerts/sources.ts';
import type { Replies } from '../api/http/replies.ts';
import type { HttpStats } from '../api/http/server.ts';
import type { Notifier } from '../notify/notifier.ts';
import type { TcpTransport } from '../peers/peers.ts';
import type { DiskWatch } from '../shared/disk-watch.ts';
import { addAlertMetrics, addNotificationMetrics } from './alerts.ts';
import { addBackupMetrics } from './backups.ts';
import { addLeaderMetrics } from './leader.ts';
import { addHttpMetrics, addPeerMetrics } from './network.ts';
import { addNodeMetrics } from './nodes.ts';
import { addProcessMetrics } from './process.ts';
import { addQueueMetrics } from './queues.ts';
import { addProposalMetrics, addRaftMetrics } from './raft.ts';
import { addServiceMetrics } from './services.ts';
import { addNodeHealth, addStateMetrics, addTaskTotals } from './state.ts';
import { addStorageMetrics } from './storage.ts';

export interface MetricsSources extends AlertSources {
  readonly transport: TcpTransport;
  readonly responses: Replies['counts'];
  /** Null until the HTTP server is loaded. */
  readonly http: () => HttpStats | null;
  readonly notifier?: Notifier;
  readonly disk: DiskWatch;
  readonly version: string;
  readonly clock: Clock;
}

/**
 * Creates the page that a manager serves at /metrics. Each file of this folder adds the metrics of
 * one subject. PERF: hot paths only increment plain numbers, and each scrape reads those numbers.
 */
export function createMetrics(sources: MetricsSources): MetricsPage {
  const { replica, clock } = sources;
  const page = new MetricsPage(sources.version);
  // Prometheus ends the series beyond its `sample_limit`. If it still saw a leader, but not the
  // alerts of that leader, it would report those alerts as resolved.
  addAlertMetrics(page, sources);
  addTaskTotals(page, replica);
  addQueueMetrics(page, replica);
  addServiceMetrics(page, replica);
  addNodeMetrics(page, replica);
  addNodeHealth(page, replica);
  addStateMetrics(page, replica);
  addRaftMetrics(page, replica);
  addProposalMetrics(page, replica);
  addLeaderMetrics(page, replica, clock);
  addBackupMetrics(page, sources);
  addNotificationMetrics(page, replica, sources.notifier);
  addStorageMetrics(page, replica, sources.disk);
  addPeerMetrics(page, replica, sources.transport);
  addHttpMetrics(page, sources.http, sources.responses);
  addProcessMetrics(page, replica, clock);
  return page;
}
