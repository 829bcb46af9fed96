/** In the map of paused queues, this name pauses all jobs. No queue has this name. */
export const ALL_TASKS = '';
/**
 * This name pauses the internal queues, and so the tasks of services. Only a restore sets it,
 * together with ALL_TASKS, because a restored copy of a cluster must start nothing. While it is
 * set, schedules submit nothing, and the waits of handlers do not time out.
 */
export const ALL_SERVICES = ' ';

/** The pause of the whole cluster that applies to this scheduling queue. */
export function toClusterPause(queue: string): string {
  // An internal queue has a name such as `instance default` (model/queue.ts).
  const isInternal = queue.includes(' ');
  if (!isInternal) return ALL_TASKS;
  // A restored cluster must get its volumes back before it resumes, so no pause of the cluster
  // applies to a backup task. Its queue's own name is returned, which matches neither pause.
  return queue.startsWith('backup ') ? queue : ALL_SERVICES;
}

export const isPaused = (paused: ReadonlyMap<string, number>, queue: string): boolean =>
  paused.size > 0 && (paused.has(toClusterPause(queue)) || paused.has(queue));
