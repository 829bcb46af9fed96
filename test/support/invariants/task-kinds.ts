import { holdsTask } from '../../../src/cluster/codec/records.ts';
import { ALL_TASKS } from '../../../src/cluster/state/queues/paused.ts';
import { findStartBlocker } from '../../../src/cluster/state/queues/start-blockers.ts';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import { QUEUE_SETTINGS, queueOf } from '../../../src/model/queue.ts';
import { invariant } from '../../../src/model/util/invariant.ts';

/** Checks that each task is what its kind says, and that only jobs count as jobs. */
export function checkKinds(state: ClusterState): void {
  const { tasks, queues, graph, services, finished, paused, nowMs } = state;
  const jobs = new Map<string, number>();
  for (const task of tasks.values()) {
    const { id, run } = task;
    const { kind, serviceId, inheritedMask } = task.options;
    const { links } = task.own;
    const instance = services.instances.get(id);
    const { beforeRolloutTaskId, preflights = [] } = services.byId.get(serviceId ?? '') ?? {};
    const isAwaited = beforeRolloutTaskId === id || preflights.some(({ taskId }) => taskId === id);

    // For each kind, the conditions that must be true for that kind and false for all others.
    const signs = {
      workflow: [run.type === 'workflow', links?.workflow !== undefined, graph.workflows.has(id)],
      instance: [
        serviceId !== null && !isAwaited,
        instance?.failedAt === 0 && instance.serviceId === serviceId,
      ],
    };
    for (const [other, values] of Object.entries(signs))
      invariant(
        values.every((value) => value === (kind === other)),
        'a task has the parts of its kind, and of no other',
        id,
        other,
      );

    if (kind === 'job') jobs.set(queueOf(task), (jobs.get(queueOf(task)) ?? 0) + 1);
    else invariant(inheritedMask === 0, 'only jobs get the defaults of a queue', id);

    const isNewRollout = kind === 'rollout' && task.status.attempts.length === 0;
    const ignoresQueues = kind === 'instance' || isNewRollout;
    if (ignoresQueues && task.status.state === 'pending' && !paused.has(ALL_TASKS))
      invariant(
        findStartBlocker(state, task, nowMs) === null,
        'no queue holds back an instance',
        id,
      );
  }

  for (const { name, counts } of queues.byName.values())
    invariant(
      counts.pending + counts.assigned + counts.running === (jobs.get(name) ?? 0),
      'a queue counts its jobs, and nothing else',
      name,
    );
  for (const { name, settings, heldUntil } of queues.internal.values())
    invariant(settings === QUEUE_SETTINGS && heldUntil === 0, 'only jobs have limits', name);

  const withFinishedJobs = new Set<string>();
  for (const { groups } of finished.heads)
    for (const { kind, queue, state } of groups)
      if (kind === 'job' && holdsTask(state)) withFinishedJobs.add(queue);
  invariant(
    withFinishedJobs.size === finished.byQueue.size &&
      [...withFinishedJobs].every((queue) => finished.byQueue.has(queue)),
    'only finished jobs keep a queue in the lists',
  );
}
