/** The progress bar of a single task, which shows its children or else its own progress. */
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { ProgressBar, type ProgressSnapshot } from '../text/progress-bar.ts';

const PERCENT = 100;

/** Returns null if the task has nothing to count. */
function measure({ subtasks, progress, state }: TaskView): ProgressSnapshot | null {
  if (subtasks !== undefined)
    return { done: subtasks.ended, total: subtasks.total, note: 'children', isAtWork: true };

  if (progress?.fraction == null) return null;
  const done = Math.floor(progress.fraction * PERCENT);
  return { done, total: PERCENT, isAtWork: state === 'running' };
}

export class TaskBar {
  /** Null until the task has something to count. */
  #bar: ProgressBar | null = null;
  #snapshot: ProgressSnapshot = { done: 0 };

  update(task: TaskView): void {
    const snapshot = measure(task);
    if (snapshot === null) return;
    this.#snapshot = snapshot;
    this.#bar ??= new ProgressBar(task.id, () => this.#snapshot);
  }

  /** Prints a line above the bar. Returns false if there is no bar. */
  log(line: string): boolean {
    this.#bar?.log(line);
    return this.#bar !== null;
  }

  stop(): void {
    this.#bar?.stop();
  }
}
