import type { MetricsPage, Sample } from '../../metrics/page.ts';
import type { Clock } from '../../shared/clock.ts';
import { MAX_NAMED_PREEMPTORS } from '../leadership/leader-counts.ts';
import { listScrapeTargets } from '../membership/scrape-targets.ts';
import type { Replica } from '../replica/replica.ts';
import { listHandlers, listKnownQueues } from './queues.ts';
import { lacksState, toSamples } from './samples.ts';

/**
 * Adds the work of leaders. Each manager counts its own work, so queries must sum over all
 * managers.
 */
export function addLeaderMetrics(page: MetricsPage, replica: Replica, clock: Clock): void {
  addTasksAndWorkflows(page, replica);
  addScheduling(page, replica);
  addMachines(page, replica, clock);
}

function addTasksAndWorkflows({ counter, gauge, register }: MetricsPage, replica: Replica): void {
  const leaderCounts = replica.role.counts;

  counter(
    'tasks_finished_total',
    'Tasks that finished while this manager was the leader, by outcome and handler',
    ['handler', 'outcome'],
    () => {
      // Begin each series at zero, so that Prometheus sees the first task as an increase.
      leaderCounts.ends.declare(listHandlers(replica.state));
      return [...leaderCounts.ends.byName].flatMap(([handler, ends]) =>
        Object.entries(ends).map(([outcome, count]): Sample => [{ handler, outcome }, count]),
      );
    },
  );
  counter(
    'tasks_prefetched_total',
    'Tasks that were sent to a worker before it had a free slot, while this manager was the leader',
    () => leaderCounts.prefetched,
  );
  counter(
    'tasks_handed_back_total',
    'Prefetched tasks that their workers returned without starting them, while this manager was the leader',
    () => leaderCounts.handedBack,
  );
  register(leaderCounts.waitSeconds, () => listKnownQueues(replica.state));
  register(leaderCounts.runSeconds, () => listHandlers(replica.state));

  counter(
    'workflows_finished_total',
    'Workflows and arrays that finished while this manager was the leader',
    ['outcome'],
    () => toSamples('outcome', leaderCounts.workflows),
  );
  gauge('workflows_unfinished', 'Workflows and arrays that have not finished', () =>
    lacksState(replica) ? [] : replica.state.graph.workflows.size,
  );
  gauge(
    'workflow_updates_pending',
    'Tasks and workflows that wait to be expanded, retried or ended by a cascade',
    () => (lacksState(replica) ? [] : replica.state.graph.pendingWork.items.length),
  );
}

function addScheduling({ counter }: MetricsPage, replica: Replica): void {
  const leaderCounts = replica.role.counts;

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
}

function addMachines({ counter, gauge }: MetricsPage, replica: Replica, clock: Clock): void {
  counter(
    'nodes_lost_total',
    'Nodes that this manager declared lost',
    () => replica.role.counts.nodesLost,
  );
  gauge(
    'prometheus_target',
    '1 for each manager and worker that Prometheus should scrape, by its kind and its name; on the leader only',
    ['kind', 'target'],
    () =>
      replica.leadership === null
        ? []
        : listScrapeTargets(replica.members.managers, replica.state).map(
            ({ component, name }): Sample => [{ kind: component, target: name }, 1],
          ),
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
}
