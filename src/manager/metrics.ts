import { getLargest } from './shared/cluster-flags.js';
import { X509Certificate } from 'node:crypto';
import {
  findDegradedNodes,
  findFailingNodes,
  findSlowedNodes,
  findStuckTasks,
} from '../cluster/queries/trouble.js';
import type { Histogram } from '../metrics/histogram.js';
import type { Replies } from './api/http/replies.js';
import type { Clock } from '../shared/clock.js';
import { longestWaitSinceMs } from '../cluster/state/walk.js';
import { MetricsPage, type Sample } from '../metrics/page.js';
import type { HttpStats } from './api/http/server.js';
import { addQueueMetrics, listHandlers } from './queue-metrics.js';
import { addNodeMetrics } from './node-metrics.js';
import { addServiceMetrics } from './service-metrics.js';
import type { BackupSchedule } from './backup/schedule.js';
import type { DiskWatch } from './disk-watch.js';
import type { TcpTransport } from './peers/peers.js';
import { WORK_CLASSES } from './shared/work-queue.js';
import type { Replica } from './replica/replica.js';
import { getNodeLimit, payloadStorageBytes, stateBytes } from '../cluster/state/usage.js';
import { getStateLimit } from '../model/settings.js';
import { MAX_NAMED_PREEMPTORS } from './leadership/leader-counts.js';

const MAX_NAMED_SCHEDULES = 50;

export interface MetricsSources {
  readonly replica: Replica;
  readonly transport: TcpTransport;
  readonly responses: Replies['counts'];
  /** Null until the HTTP server is loaded. */
  readonly http: () => HttpStats | null;
  readonly writeSeconds: Histogram;
  /** Null if this manager makes no backups by itself. */
  readonly backups: BackupSchedule | null;
  readonly disk: DiskWatch;
  readonly version: string;
  readonly clock: Clock;
}

/** Serves /metrics. PERF: hot paths increment plain numbers, which each scrape reads. */
export function createMetrics(sources: MetricsSources): MetricsPage {
  const { replica, transport, http, writeSeconds, disk, backups, version, clock } = sources;
  const page = new MetricsPage(version);
  const { counter, gauge, register } = page;
  const toSamples = (label: string, values: { readonly [name: string]: number }): Sample[] =>
    Object.entries(values).map(([name, value]) => [{ [label]: name }, value]);

  // A diverged manager holds a wrong state, and one without a leader an old one, which would win a
  // query's `max` over the current figures of the others. Zero would be wrong there too.
  const lacksState = (): boolean => replica.verifier.divergence !== null || replica.leaderId === 0;
  gauge(
    'tasks',
    'Jobs by state; finished tasks count for as long as they are kept',
    ['state'],
    () =>
      lacksState()
        ? []
        : toSamples('state', replica.state.counts as unknown as { [state: string]: number }),
  );
  gauge(
    'tasks_longest_wait_seconds',
    'The longest wait among the tasks that are ready to run',
    () => {
      if (lacksState()) return [];
      const since = longestWaitSinceMs(replica.state.queues, replica.state.paused);
      return since === null ? 0 : Math.max(0, replica.clusterMs() - since) / 1000;
    },
  );
  addQueueMetrics(page, replica);
  addServiceMetrics(page, replica);
  addNodeMetrics(page, replica);
  gauge(
    'nodes',
    'Nodes by state; a lost node that was drained or shutting down counts as stopped',
    ['state'],
    () => {
      if (lacksState()) return [];
      const counts = { ready: 0, draining: 0, lost: 0, stopped: 0 };
      for (const { state, draining, stopping } of replica.state.nodes.values())
        counts[state === 'lost' && (draining || stopping) ? 'stopped' : state] += 1;
      return toSamples('state', counts);
    },
  );
  gauge('tasks_stuck', 'Tasks whose code is still running after their stop timeout', () =>
    lacksState() ? [] : findStuckTasks(replica.state).length,
  );
  gauge(
    'nodes_slowed',
    'Nodes that start certain tasks only at intervals, because those tasks keep failing there',
    () => (lacksState() ? [] : findSlowedNodes(replica.state).length),
  );
  gauge(
    'node_degraded',
    '1 for each node on which tasks fail that succeed on other nodes; at most 100 nodes',
    ['node'],
    () =>
      toSamples(
        'node',
        Object.fromEntries(
          (lacksState() ? [] : findDegradedNodes(replica.state))
            .slice(0, 100)
            .map(({ id }) => [id, 1]),
        ),
      ),
  );
  gauge(
    'node_failing',
    '1 for each node that is not degraded, but that tasks avoid for their last attempts; at most 100 nodes',
    ['node'],
    () => {
      const nodes = lacksState() ? [] : [...findFailingNodes(replica.state).keys()];
      return toSamples('node', Object.fromEntries(nodes.slice(0, 100).map(({ id }) => [id, 1])));
    },
  );
  gauge(
    'nodes_connected',
    'Nodes whose workers get their assignments from this manager; 0 unless this manager is the leader',
    () => replica.stats.watches,
  );
  gauge(
    'state_bytes',
    'The size of the state: tasks (unfinished ones, schedules and unique keys), payloads (inputs and steps of unfinished tasks, on disk) and nodes',
    ['kind'],
    () =>
      lacksState()
        ? []
        : toSamples('kind', {
            tasks: stateBytes(replica.state),
            payloads: payloadStorageBytes(replica.state),
            nodes: replica.state.usage.nodeBytes,
          }),
  );
  gauge('state_limit_bytes', 'The size at which new tasks or nodes are rejected', ['kind'], () =>
    lacksState()
      ? []
      : toSamples('kind', {
          tasks: getStateLimit(replica.state.settings),
          payloads: replica.state.settings.maxPayloadStorageBytes,
          nodes: getNodeLimit(replica.state),
        }),
  );
  gauge('state_revision', 'The log index of the last applied command', () =>
    replica.verifier.divergence !== null ? [] : replica.state.revision,
  );

  const { verifier } = replica;
  gauge(
    'state_diverged',
    '1 if this manager is out of service, because its state differed from that of the majority',
    () => (verifier.divergence === null ? 0 : 1),
  );
  gauge(
    'state_mismatch',
    "1 while the managers' latest digests differ, and no majority shows which state is right",
    () => (verifier.hasMismatch ? 1 : 0),
  );
  gauge(
    'state_verified_timestamp_seconds',
    "When other managers last confirmed this manager's digest; 0 if none has since it started",
    () => verifier.confirmedAt / 1000,
  );
  gauge(
    'state_digest_duration_seconds',
    'How long it took to compute the last digest of the state, including pauses',
    () => verifier.durationMs / 1000,
  );

  gauge(
    'work_delay_seconds',
    'How long the oldest unhandled call has waited, by class: calls from workers, submits, or other requests',
    ['class'],
    () => WORK_CLASSES.map((name): Sample => [{ class: name }, replica.work.delayMs(name) / 1000]),
  );
  counter(
    'requests_shed_total',
    'Requests rejected with 429, because they waited too long at this manager',
    ['class'],
    () =>
      toSamples('class', {
        request: replica.work.shed('request'),
        submit: replica.work.shed('submit'),
      }),
  );

  gauge('raft_is_leader', '1 while this manager is the leader', () => (replica.isLeader ? 1 : 0));
  gauge('raft_has_leader', '1 while this manager knows a leader', () =>
    replica.leaderId === 0 ? 0 : 1,
  );
  gauge('raft_term', 'The current term', () => replica.status().term);
  gauge(
    'raft_commit_index',
    'The highest log index known to be committed',
    () => replica.status().commit,
  );
  gauge(
    'raft_first_index',
    'The first index of the log; earlier entries are part of the state only',
    () => replica.status().firstIndex,
  );
  gauge('raft_last_index', 'The last index of the log', () => replica.status().lastIndex);
  gauge(
    'raft_durable_index',
    'The last index of the log that is on disk here',
    () => replica.status().durableIndex,
  );
  gauge(
    'raft_applied_index',
    'The last index applied to the state',
    () => replica.stats.appliedIndex,
  );
  gauge(
    'raft_repairing',
    '1 while this manager does not vote, because its disk may have lost acknowledged entries',
    () => (replica.repair === null ? 0 : 1),
  );
  counter(
    'raft_leaderships_total',
    'Times this manager became leader',
    () => replica.stats.leaderships,
  );
  counter(
    'raft_campaigns_total',
    'Times this manager started an election, by the reason why it lost its leader; retries do not count',
    ['reason'],
    () => toSamples('reason', replica.leaderChanges.campaigns),
  );
  counter(
    'raft_elections_won_total',
    'Campaigns that made this manager the leader',
    ['reason'],
    () => toSamples('reason', replica.leaderChanges.electionsWon),
  );
  counter('raft_step_downs_total', 'Times this manager stopped being the leader', ['reason'], () =>
    toSamples('reason', replica.leaderChanges.stepDowns),
  );
  counter(
    'raft_transfers_total',
    'Times this manager handed leadership over, or tried to',
    ['outcome'],
    () => [
      [{ outcome: 'success' }, replica.stats.transfersDone],
      [{ outcome: 'failure' }, replica.stats.transfers - replica.stats.transfersDone],
    ],
  );
  counter(
    'raft_messages_sent_total',
    'Raft messages handed to the transport',
    () => replica.stats.messagesSent,
  );

  counter(
    'proposals_total',
    'Calls that proposed commands for the log',
    () => replica.stats.proposals.proposals,
  );
  counter(
    'commands_proposed_total',
    'Commands that this manager has proposed for the log',
    () => replica.stats.proposals.commands,
  );
  counter(
    'commands_applied_total',
    'Commands that this manager has applied to its state',
    () => replica.stats.commandsApplied,
  );
  counter(
    'entries_applied_total',
    'Log entries with commands that this manager has applied',
    () => replica.stats.entriesApplied,
  );
  counter(
    'proposals_rejected_total',
    'Proposals rejected because the queues were full',
    () => replica.stats.proposals.rejected,
  );
  counter(
    'proposals_unknown_total',
    'Proposals that failed with outcomeUnknown',
    () => replica.stats.proposals.unknown,
  );
  gauge(
    'pending_commands',
    'Commands waiting for their commit',
    () => replica.stats.pendingCommands,
  );
  gauge(
    'pending_bytes',
    'Bytes of commands waiting for their commit',
    () => replica.stats.pendingBytes,
  );
  counter('reads_total', 'Linearizable reads served', () => replica.stats.readsServed);
  counter(
    'read_rounds_total',
    'Rounds of heartbeats that were used to serve linearizable reads',
    () => replica.stats.readRounds,
  );

  // Work of leaders. Each manager counts its own, so queries must sum over all managers.
  const leaderCounts = replica.role.counts;
  counter(
    'tasks_finished_total',
    'Tasks that finished while this manager was the leader, by outcome and handler',
    ['handler', 'outcome'],
    () => {
      leaderCounts.ends.declare(listHandlers(replica.state));
      return [...leaderCounts.ends.byHandler].flatMap(([handler, ends]) =>
        Object.entries(ends).map(([outcome, count]): Sample => [{ handler, outcome }, count]),
      );
    },
  );
  register(leaderCounts.waitSeconds);
  register(leaderCounts.runSeconds);
  counter(
    'workflows_finished_total',
    'Workflows and arrays that finished while this manager was the leader',
    ['outcome'],
    () => toSamples('outcome', leaderCounts.workflows),
  );
  gauge('workflows_unfinished', 'Workflows and arrays that have not finished', () =>
    lacksState() ? [] : replica.state.graph.workflows.size,
  );
  gauge(
    'workflow_updates_pending',
    'Tasks and workflows that wait to be expanded, retried or ended by a cascade',
    () => (lacksState() ? [] : replica.state.graph.pendingWork.items.length),
  );
  counter(
    'preemptions_total',
    `Jobs that were preempted while this manager was the leader, by the queue of the task or service that needed their room; queues beyond ${MAX_NAMED_PREEMPTORS} are counted as (others)`,
    ['for_queue'],
    () => toSamples('for_queue', Object.fromEntries(leaderCounts.preemptions)),
  );
  counter(
    'schedule_runs_skipped_total',
    'Scheduled runs for which no task was submitted while this manager was the leader',
    ['reason'],
    () => toSamples('reason', leaderCounts.skippedRuns),
  );
  gauge(
    'schedules_failing',
    `1 for each schedule that no longer succeeds; those beyond ${MAX_NAMED_SCHEDULES} are counted as (others)`,
    ['schedule'],
    () => {
      if (lacksState()) return [];
      const { failing } = replica.state.schedules;
      const ids = Array.from(failing, ({ id }) => id).sort();
      const samples = ids
        .slice(0, MAX_NAMED_SCHEDULES)
        .map((schedule): Sample => [{ schedule }, 1]);
      return [...samples, [{ schedule: '(others)' }, failing.size - samples.length]];
    },
  );
  counter(
    'nodes_lost_total',
    'Nodes that this manager declared lost',
    () => leaderCounts.nodesLost,
  );
  gauge(
    'raft_lag_seconds',
    'For each other manager, the age of the newest log entry that it has; on the leader only',
    ['manager'],
    () =>
      [...replica.membership.lag.read(clock.nowMs())].map(
        ([id, ms]): Sample => [
          { manager: replica.members.entry(id)?.name ?? String(id) },
          ms / 1000,
        ],
      ),
  );

  counter(
    'backups_total',
    'Automatic backups that this manager made while it was the leader',
    ['outcome'],
    () =>
      toSamples('outcome', {
        success: backups?.stats.succeeded ?? 0,
        failure: backups?.stats.failed ?? 0,
      }),
  );
  gauge(
    'backup_interval_seconds',
    'The interval between backups that is configured on this manager, or else on another manager; 0 if no interval is set',
    () => (backups?.everyMs ?? getLargest(replica.monitor.listFlags(), 'backupEveryMs')) / 1000,
  );
  gauge(
    'backup_last_success_timestamp_seconds',
    'When the newest backup was made, as far as this manager knew when it was last the leader; 0 if there was no backup',
    () => (backups?.stats.newestAt ?? 0) / 1000,
  );

  register(writeSeconds);
  counter(
    'storage_write_bytes_total',
    'Bytes of log entries written',
    () => replica.stats.storage.entryBytes,
  );
  counter('storage_entries_total', 'Log entries written', () => replica.stats.storage.entries);
  gauge(
    'storage_free_bytes',
    'Free space on the file system of the data directory',
    () => disk.space?.freeBytes ?? [],
  );
  gauge(
    'storage_size_bytes',
    'The total size of the file system of the data directory',
    () => disk.space?.sizeBytes ?? [],
  );
  gauge('storage_nearly_full', '1 while the cluster rejects submits for lack of disk space', () =>
    replica.admission.disksNearlyFull ? 1 : 0,
  );
  gauge('storage_used_bytes', 'The size of the data directory, without the reserve file', () =>
    disk.usedBytes(),
  );
  gauge(
    'state_dirty_records',
    'Changed records that are in the log, but not yet in the persisted state',
    () => replica.stats.dirtyRecords,
  );

  gauge(
    'clock_offset_seconds',
    "How far this machine's clock is ahead of the median of the managers' clocks",
    () => {
      const { voters } = replica.status().configuration;
      const median = replica.monitor.machines.clocks.median(voters, clock.nowMs());
      return median === null ? [] : (clock.wallMs() - median) / 1000;
    },
  );
  gauge(
    'certificate_expiration_timestamp_seconds',
    'When the certificates of this manager expire, in seconds since 1970; none without TLS',
    ['use'],
    () =>
      Object.entries(http()?.certificates ?? {}).map(
        ([use, pem]): Sample => [{ use }, Date.parse(new X509Certificate(pem).validTo) / 1000],
      ),
  );

  gauge(
    'peers_connected',
    'Other managers that this one is connected to',
    () => transport.peersConnected,
  );
  counter('peer_messages_total', 'Messages on the peer port', ['direction'], () =>
    toSamples('direction', {
      sent: transport.stats.messagesSent,
      received: transport.stats.messagesReceived,
      dropped: transport.stats.messagesDropped,
    }),
  );
  counter(
    'peer_connections_total',
    'Connections that this manager made to other managers',
    () => transport.stats.connectionsOpened,
  );
  counter(
    'peer_rejected_total',
    'Connections on the peer port that were rejected or closed, by reason',
    ['reason'],
    () => toSamples('reason', transport.stats.rejected),
  );
  counter('snapshots_total', 'Snapshots streamed between managers', ['outcome'], () =>
    toSamples('outcome', {
      sent: transport.stats.snapshotsSent,
      received: transport.stats.snapshotsReceived,
      failed: transport.stats.snapshotsFailed,
      resumed: replica.stats.snapshots.resumed,
    }),
  );

  counter('http_requests_total', 'Responses by route and status class', ['route', 'class'], () =>
    Object.entries(sources.responses).flatMap(([route, { ok, rejected, failed }]): Sample[] =>
      // Most routes are never called on most managers.
      ok + rejected + failed === 0
        ? []
        : [
            [{ route, class: '2xx' }, ok],
            [{ route, class: '4xx' }, rejected],
            [{ route, class: '5xx' }, failed],
          ],
    ),
  );
  gauge(
    'http_assignment_streams',
    'Streams of assignments that are open',
    () => http()?.watchers ?? 0,
  );
  gauge('http_event_streams', 'Streams of events that are open', () => http()?.readers ?? 0);
  gauge(
    'http_connections',
    'Connections to the API that are open',
    () => http()?.connections() ?? 0,
  );
  counter(
    'http_connections_dropped_total',
    'Connections rejected because there were too many',
    () => http()?.connectionsDropped ?? 0,
  );

  gauge(
    'event_loop_delay_seconds',
    'The longest delay of a tick in the last 5 s',
    () => replica.stats.tickDelayMs / 1000,
  );
  counter(
    'event_loop_stalls_total',
    'Times the event loop was blocked for several ticks',
    () => replica.stats.stalls,
  );
  counter(
    'event_loop_stall_seconds_total',
    'Total time for which the event loop was blocked',
    () => replica.stats.stallMs / 1000,
  );

  return page;
}
