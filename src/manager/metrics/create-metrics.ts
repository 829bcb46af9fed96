import { MetricsPage } from '../../metrics/page.js';
import type { Clock } from '../../shared/clock.js';
import type { AlertSources } from '../alerts/sources.js';
import type { Replies } from '../api/http/replies.js';
import type { HttpStats } from '../api/http/server.js';
import type { Notifier } from '../notify/notifier.js';
import type { TcpTransport } from '../peers/peers.js';
import type { DiskWatch } from '../shared/disk-watch.js';
import { addAlertMetrics, addNotificationMetrics } from './alerts.js';
import { addBackupMetrics } from './backups.js';
import { addLeaderMetrics } from './leader.js';
import { addHttpMetrics, addPeerMetrics } from './network.js';
import { addNodeMetrics } from './nodes.js';
import { addProcessMetrics } from './process.js';
import { addQueueMetrics } from './queues.js';
import { addProposalMetrics, addRaftMetrics } from './raft.js';
import { addServiceMetrics } from './services.js';
import { addNodeHealth, addStateMetrics, addTaskTotals } from './state.js';
import { addStorageMetrics } from './storage.js';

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
