/**
 * The gauges that describe the replicated state. A gauge that returns `[]` exports no sample. Most
 * do that while this manager's copy of the state may be outdated or wrong (`lacksState`).
 */

import { findSlowedNodes } from '../../cluster/queries/nodes/failing-nodes.ts';
import { longestWaitSinceMs } from '../../cluster/state/queues/start-order.ts';
import { getNodeLimit, payloadStorageBytes, stateBytes } from '../../cluster/state/usage.ts';
import type { MetricsPage } from '../../metrics/page.ts';
import { EVERYTHING } from '../../model/access/scope.ts';
import { getStateLimit } from '../../model/settings.ts';
import { isStoppedOnPurpose } from '../membership/scrape-targets.ts';
import type { Replica } from '../replica/replica.ts';
import { countTasks } from '../summaries/queues.ts';
import { lacksState, toSamples } from './samples.ts';

/** Adds the totals of tasks, which every manager reads from its own copy of the state. */
export function addTaskTotals({ gauge }: MetricsPage, replica: Replica): void {
  gauge(
    'tasks',
    'Jobs by state; finished tasks count for as long as they are kept',
    ['state'],
    () =>
      lacksState(replica) ? [] : toSamples('state', { ...countTasks(replica.state, EVERYTHING) }),
  );
  gauge(
    'tasks_longest_wait_seconds',
    'The longest wait among the tasks that are ready to run',
    () => {
      if (lacksState(replica)) return [];
      const since = longestWaitSinceMs(replica.state.queues, replica.state.paused);
      return since === null ? 0 : Math.max(0, replica.clusterMs() - since) / 1000;
    },
  );
}

/** Adds the number of nodes in each state, and the nodes on which tasks keep failing. */
export function addNodeHealth({ gauge }: MetricsPage, replica: Replica): void {
  gauge(
    'nodes',
    'Nodes by state; a lost node that was drained or shutting down counts as stopped',
    ['state'],
    () => {
      if (lacksState(replica)) return [];
      const counts = { ready: 0, draining: 0, lost: 0, stopped: 0 };
      for (const node of replica.state.nodes.values())
        counts[isStoppedOnPurpose(node) ? 'stopped' : node.state] += 1;
      return toSamples('state', counts);
    },
  );
  gauge(
    'nodes_slowed',
    'Nodes that start certain tasks only at intervals, because those tasks keep failing there',
    () => (lacksState(replica) ? [] : findSlowedNodes(replica.state).length),
  );
  gauge(
    'nodes_connected',
    'Nodes whose workers get their assignments from this manager; 0 unless this manager is the leader',
    () => replica.stats.watches,
  );
}

/** Adds the size of the state, and figures on comparing the state with other managers. */
export function addStateMetrics({ gauge }: MetricsPage, replica: Replica): void {
  gauge(
    'state_bytes',
    'The size of the state: tasks (unfinished ones, schedules and unique keys), payloads (inputs and steps of unfinished tasks, on disk) and nodes',
    ['kind'],
    () =>
      lacksState(replica)
        ? []
        : toSamples('kind', {
            tasks: stateBytes(replica.state),
            payloads: payloadStorageBytes(replica.state),
            nodes: replica.state.usage.nodeBytes,
          }),
  );
  gauge('state_limit_bytes', 'The size at which new tasks or nodes are rejected', ['kind'], () =>
    lacksState(replica)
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
    'state_verified_timestamp_seconds',
    "When other managers last confirmed this manager's digest; 0 if none has since it started",
    () => verifier.confirmedAt / 1000,
  );
  gauge(
    'state_digest_duration_seconds',
    'How long it took to compute the last digest of the state, including pauses',
    () => verifier.durationMs / 1000,
  );
}
