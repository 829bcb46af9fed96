/*
 * Waits until a drained node has no tasks left. The wait fails early if the node would never become
 * empty. That happens if an instance cannot leave its data, or if all remaining tasks are *stuck*,
 * which means that their code ignores the request to stop.
 */

import type { Duration } from '../model/text/durations.ts';
import { shell } from '../model/text/shell.ts';
import { QuorateError } from '../protocol/errors.ts';
import type { NodeView } from '../protocol/schemas/nodes.ts';
import type { TaskView } from '../protocol/schemas/tasks.ts';
import { describeBoundService } from '../protocol/text/nodes.ts';
import { type Clock, sleep } from '../shared/clock.ts';

export interface DrainOptions {
  /**
   * After this time (`'10m'`, or milliseconds), remaining tasks are stopped and run elsewhere. If
   * the node is already draining, the earlier of the two deadlines holds.
   */
  readonly deadline?: Duration | undefined;
  /** Resolves only when the node has no tasks. */
  readonly wait?: boolean | undefined;
  /** With `wait`: called whenever the number of remaining tasks or blocked services has changed. */
  readonly onProgress?: ((node: NodeView) => void) | undefined;
}

export interface DrainSource {
  readonly nodes: { get(id: string): Promise<NodeView> };
  listTasks(filter: {
    kind: 'all';
    nodeId: string;
    state: 'assigned' | 'running';
  }): AsyncIterable<TaskView>;
}

const POLL_MS = 250;

/** At a drain's deadline, the cluster stops the remaining tasks. 0 stands for no deadline. */
const hasDeadline = (node: NodeView): boolean => node.drainDeadline !== 0;

/** Rejects with `drainIncomplete` if the node is undrained, or would never become empty. */
export async function waitUntilDrained(
  source: DrainSource,
  clock: Clock,
  first: NodeView,
  { onProgress }: DrainOptions,
): Promise<NodeView> {
  let node = first;
  let previous: NodeView | null = null;
  while (node.tasks > 0) {
    // A node becomes `ready` again when somebody ends its drain.
    if (node.state === 'ready')
      throw new QuorateError('drainIncomplete', `node ${node.id} was undrained: drain it again`);

    const hasNewBlocks = node.blockedServices?.length !== previous?.blockedServices?.length;
    if (node.tasks !== previous?.tasks || hasNewBlocks) onProgress?.(node);
    previous = node;

    throwIfServiceStays(node);
    const areAllStuck = node.stuckTasks === node.tasks;
    if (areAllStuck && !hasDeadline(node)) await throwIfTasksRemain(source, node);

    await sleep(clock, POLL_MS);
    node = await source.nodes.get(node.id);
  }
  return node;
}

/** Only a deadline stops an instance that has its data on the node. */
function throwIfServiceStays(node: NodeView): void {
  const staying = node.boundServices?.find(({ isRunning }) => isRunning);
  if (staying === undefined || hasDeadline(node)) return;
  const text = `service ${staying.id} ${describeBoundService(node, staying)}`;
  throw new QuorateError('drainIncomplete', text);
}

/** Throws an error that names the stuck tasks. Returns if they have all ended in the meantime. */
async function throwIfTasksRemain(source: DrainSource, { id: nodeId }: NodeView): Promise<void> {
  const ids: string[] = [];
  for (const state of ['assigned', 'running'] as const) {
    for await (const { id } of source.listTasks({ kind: 'all', nodeId, state })) ids.push(id);
  }
  if (ids.length > 0)
    throw new QuorateError(
      'drainIncomplete',
      `tasks on node ${nodeId} are stuck: stop the worker of that node, or run ${shell`quorate cancel --force ${ids}`}`,
    );
}
