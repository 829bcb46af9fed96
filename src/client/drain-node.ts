/*
 * Waits until a drained node has no tasks left. The wait fails early if the node would never become
 * empty. That happens if an instance cannot leave its data, or if all remaining tasks are *stuck*,
 * which means that their code ignores the request to stop.
 */

import { findSingleWriterMount } from '../model/service.ts';
import type { TaskTemplate } from '../model/task.ts';
import type { Duration } from '../model/text/durations.ts';
import { shell } from '../model/text/shell.ts';
import { QuorateError } from '../protocol/errors.ts';
import type { NodeView } from '../protocol/schemas/nodes.ts';
import type { ServiceView } from '../protocol/schemas/services.ts';
import type { TaskView } from '../protocol/schemas/tasks.ts';
import { type Clock, sleep } from '../shared/clock.ts';

export interface DrainOptions {
  /**
   * After this time (`'10m'`, or milliseconds), remaining tasks are stopped and run elsewhere. If
   * the node is already draining, the earlier of the two deadlines holds.
   */
  readonly deadline?: Duration | undefined;
  /** Resolves only when the node has no tasks. */
  readonly wait?: boolean | undefined;
  /** With `wait`: called whenever the number of remaining tasks has changed. */
  readonly onProgress?: ((node: NodeView) => void) | undefined;
}

export interface DrainSource {
  readonly nodes: { get(id: string): Promise<NodeView> };
  readonly services: { get(id: string): Promise<ServiceView> };
  listTasks(filter: {
    kind: 'all' | 'instance';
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
  let previousTasks = 0;
  while (node.tasks > 0) {
    // A node becomes `ready` again when somebody ends its drain.
    if (node.state === 'ready')
      throw new QuorateError('drainIncomplete', `node ${node.id} was undrained: drain it again`);

    if (node.tasks !== previousTasks) {
      onProgress?.(node);
      const obstacle = await describeImmovableInstance(source, node);
      if (obstacle !== null) throw new QuorateError('drainIncomplete', obstacle);
    }
    previousTasks = node.tasks;

    const areAllStuck = node.stuckTasks === node.tasks;
    if (areAllStuck && !hasDeadline(node)) await throwIfTasksRemain(source, node);

    await sleep(clock, POLL_MS);
    node = await source.nodes.get(node.id);
  }
  return node;
}

/**
 * Finds an instance that will never leave the node, because it has data there and the drain has no
 * deadline. Returns a message for the user, or null if there is no such instance.
 */
export async function describeImmovableInstance(
  source: DrainSource,
  node: NodeView,
): Promise<string | null> {
  if (hasDeadline(node)) return null;

  const running = source.listTasks({ kind: 'instance', nodeId: node.id, state: 'running' });
  for await (const task of running) {
    // The data is either in a volume, or in a mounted directory that only one instance may write
    // to.
    const mount = findSingleWriterMount(task as Pick<TaskTemplate, 'run'>);
    const [volume] = task.volumes;
    if (mount === undefined && volume === undefined) continue;

    const data = mount ? `writes to ${mount.source}` : `has volume ${volume?.name}`;
    const { id: serviceId, mode, instances } = await source.services.get(task.serviceId as string);
    const isStaying = instances.some(({ id, state }) => id === task.id && state !== 'stopping');
    // A global service has an instance on each node, so a drain stops that instance without moving
    // it.
    if (mode !== 'global' && isStaying)
      return `instance ${task.id} ${data}, and does not move from node ${node.id}: give the drain a deadline, or run ${shell`quorate services scale ${serviceId} 0`}`;
  }
  return null;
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
