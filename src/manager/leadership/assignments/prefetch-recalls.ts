/**
 * A *prefetched* task was sent to its worker early, and waits there for a free slot. If the task
 * must not start any more, for example because its queue was paused, the worker has to hand it
 * back.
 */
import { mustBeHandedBack } from '../../../cluster/queries/tasks/prefetch.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { Command, ReportItem } from '../../../model/command.ts';
import type { Watches } from './watches.ts';

/**
 * Called after each batch of this leader. Nothing is stored: after a failover, workers hand back
 * all their prefetched tasks anyway. PERF: O(nodes), but not for the batches of an ordinary
 * backlog.
 */
export function recallPrefetched(
  state: ClusterState,
  commands: readonly Command[],
  watches: Watches,
): void {
  if (!commands.some(mayBlockStarts)) return;
  for (const node of state.nodes.values()) {
    // If a node has no more tasks than slots, each task starts as soon as it arrives.
    if (node.used.slots <= node.capacity.slots) continue;
    for (const task of node.assigned.values()) {
      if (mustBeHandedBack(state, task, node))
        watches.stop(node.id, {
          taskId: task.id,
          epoch: task.status.epoch,
          reason: 'drain',
          unlessStarted: true,
        });
    }
  }
}

const HARMLESS: ReadonlySet<Command['type']> = new Set(['submit', 'assign', 'tick', 'purge']);

const mayBlockStarts = (command: Command): boolean =>
  command.type === 'report' ? command.items.some(postponesTasks) : !HARMLESS.has(command.type);

const postponesTasks = (item: ReportItem): boolean =>
  item.state === 'running'
    ? item.write?.entries.some(({ postpone }) => postpone !== undefined) === true
    : item.postpone !== undefined;
