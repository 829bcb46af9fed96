/**
 * Checks that no step takes effect after its saga has been undone. The checker knows only what the
 * steps of the handlers tell it, and which tasks the operator has retried by id.
 *
 * A *run* is the work of one saga from its first step on, so a task begins a new run after `fresh`
 * or `continueAsNew`. The *lineage* of a step has the runs of its ancestors, outermost first, and
 * then the run of its own task.
 *
 * These steps may come after an undoing:
 * - The steps of an undoing, which the handlers do not report as effects.
 * - The steps of a child with `allowFailure`, whose lineage begins with that child.
 * - The steps of a new run, and those below a child that was retried by id.
 * - A step that had begun before the undoing, because a step is reported when it begins.
 */

export interface SagaRun {
  readonly id: string;
  readonly taskId: string;
}

export class SagaChecker {
  readonly violations: string[] = [];
  readonly #undoneRuns = new Set<string>();
  readonly #retriedById = new Set<string>();

  onRetryById(taskId: string): void {
    this.#retriedById.add(taskId);
  }

  onUndone(run: SagaRun): void {
    this.#undoneRuns.add(run.id);
  }

  isUndone(run: SagaRun): boolean {
    return this.#undoneRuns.has(run.id);
  }

  onStep(name: string, lineage: readonly SagaRun[]): void {
    // A retry by id frees a task from its ancestors, but not from its own undoing.
    const first = lineage.findLastIndex(({ taskId }) => this.#retriedById.has(taskId));
    const undone = lineage.slice(Math.max(0, first)).find((run) => this.isUndone(run));
    if (undone !== undefined)
      this.violations.push(
        `${name} of ${lineage.at(-1)?.taskId} ran after ${undone.id} was undone`,
      );
  }
}
