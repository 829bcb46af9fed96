/**
 * Among the names of paused queues, this one pauses all tasks. No queue has this name. It holds back
 * instances too, because a restored copy of a cluster relies on it to start nothing.
 */
export const ALL_TASKS = '';

export const isPaused = (paused: ReadonlyMap<string, number>, queue: string): boolean =>
  paused.size > 0 && (paused.has(ALL_TASKS) || paused.has(queue));
