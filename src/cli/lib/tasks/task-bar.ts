/** The progress bar of a single task, which shows its children or else its own progress. */
import type { Client } from '../../../client/client.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { ProgressBar, type ProgressSnapshot } from '../text/progress-bar.ts';
import { countEnded } from '../workflows/progress.ts';

const PERCENT = 100;

export class TaskBar {
  readonly #client: Client;
  /** Null until the task has something to count. */
  #bar: ProgressBar | null = null;
  #snapshot: ProgressSnapshot = { done: 0 };
  #isStopped = false;

  constructor(client: Client) {
    this.#client = client;
  }

  /** Never rejects. After a failed request, the bar stays as it is. */
  async update(task: TaskView): Promise<void> {
    const snapshot = await this.#measure(task).catch(() => null);
    if (snapshot === null || this.#isStopped) return;
    this.#snapshot = snapshot;
    this.#bar ??= new ProgressBar(task.id, () => this.#snapshot);
  }

  async #measure(task: TaskView): Promise<ProgressSnapshot | null> {
    const isHandler = (task.run as { readonly type: string }).type === 'handler';
    const groups = isHandler ? await this.#client.listOpenChildren(task.id) : [];
    if (groups.length > 0)
      return {
        done: groups.reduce((sum, group) => sum + countEnded(group), 0),
        total: groups.reduce((sum, { size }) => sum + size, 0),
        note: 'children have ended',
        isAtWork: groups.some(({ counts }) => counts.running > 0),
      };

    const fraction = task.progress?.fraction ?? null;
    if (fraction === null) return null;
    const isAtWork = task.state === 'running';
    return { done: Math.floor(fraction * PERCENT), total: PERCENT, isAtWork };
  }

  /** Prints a line above the bar. Returns false if there is no bar. */
  log(line: string): boolean {
    this.#bar?.log(line);
    return this.#bar !== null;
  }

  stop(): void {
    this.#isStopped = true;
    this.#bar?.stop();
  }
}
