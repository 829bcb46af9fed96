import { NO_SERVER } from '../../../raft/ids.ts';
import type { MetricsPage } from '../../metrics/page.ts';
import type { Replica } from '../replica/replica.ts';
import { getFailureTolerance } from '../summaries/failure-tolerance.ts';
import { toSamples } from './samples.ts';

/** Adds this manager's role in Raft, the indexes of its log, and its elections. */
export function addRaftMetrics({ counter, gauge }: MetricsPage, replica: Replica): void {
  // A manager that has just won an election does not export a leader's figures yet. If this gauge
  // were already 1, the shipped rules would take those missing figures for solved problems.
  gauge('raft_is_leader', '1 while this manager is the leader', () =>
    replica.leadership === null ? 0 : 1,
  );
  gauge('raft_has_leader', '1 while this manager knows a leader', () =>
    replica.leaderId === NO_SERVER ? 0 : 1,
  );
  gauge(
    'raft_failure_tolerance',
    'How many more managers may fail before the cluster stops; on the leader only',
    () => getFailureTolerance(replica)?.count ?? [],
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
}

/** Adds the commands and reads that have passed through the log. */
export function addProposalMetrics({ counter, gauge }: MetricsPage, replica: Replica): void {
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
}
