/*
 * A worker that runs as the instance `mailer:17` serves the node `mailer-17`. If it crashes, or its
 * machine is rebooted, the replacement is another instance with another node, and `mailer-17` never
 * returns. Listing that node as lost would be a false alarm, which could hide a real loss.
 */
import type { TaskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { findFinished, type RecordLookup } from '../../state/tasks/finished.ts';

/** What a worker appends to its name: the number of a further copy, or its key after a conflict. */
const NAME_SUFFIXES = ['', '-\\d+', '-[0-9a-f]{8}'];
/** The ids of instances are SERVICE:N, or SERVICE:N-M if that was taken. */
const NODE_NAMES = ['\\d+', '\\d+-\\d+'].flatMap((number) =>
  NAME_SUFFIXES.map((suffix) => new RegExp(`^(.+)-(${number})${suffix}$`)),
);

/** The ids of the instances after which a node with this id could be named. */
function listInstanceIds(nodeId: string): Set<TaskId> {
  const matches = NODE_NAMES.map((pattern) => pattern.exec(nodeId));
  return new Set(matches.flatMap((match) => (match ? (`${match[1]}:${match[2]}` as TaskId) : [])));
}

/** Whether a lost node was served by an instance that has certainly ended, and has no work left. */
export function isLeftByInstance(
  state: ClusterState,
  node: NodeEntry,
  lookup: RecordLookup,
): boolean {
  // A machine can be named `web-3` too. But only a machine's worker can keep volumes.
  if (node.assigned.size > 0 || node.volumes !== null) return false;

  const ids = [...listInstanceIds(node.id)];
  if (ids.some((id) => state.tasks.get(id)?.options.kind === 'instance')) return false;
  return ids.some((id) => {
    const task = findFinished(state.finished, id, lookup);
    return task?.options.kind === 'instance' && hasEndedWith(state, node, task);
  });
}

/**
 * Whether the node registered during the task's last attempt, and that attempt has surely ended.
 */
function hasEndedWith(state: ClusterState, node: NodeEntry, { status }: Task): boolean {
  const attempt = status.attempts.at(-1);
  if (attempt === undefined || status.finishedAt === null) return false;
  if (node.registeredAt < attempt.assignedAt || node.registeredAt > status.finishedAt) return false;
  // An instance on a lost host is given up without a report, and its worker may still be running.
  return state.nodes.get(attempt.nodeId)?.state !== 'lost';
}
