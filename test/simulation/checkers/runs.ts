import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import type { HandlerContext } from '../../../src/worker/index.ts';
import { fail } from '../../support/simulated/failure.ts';

interface Run {
  readonly taskId: string;
  readonly epoch: number;
  readonly nodeId: string;
  readonly gpus: readonly string[];
  readonly startedAt: number;
  over: 'released' | 'threw' | null;
  value: string | null;
}

/** Checks the attempts that actually ran, as reported by the handlers. */
export class RunChecker {
  readonly stats = { runs: 0, overlaps: 0, aborts: 0, gpus: 0 };
  readonly #runs = new Map<string, Run>();
  readonly #running = new Set<Run>();
  readonly #newest = new Map<string, number>();

  started(
    {
      taskId,
      epoch,
      devices: { gpu: gpus = [] },
    }: Pick<HandlerContext, 'taskId' | 'epoch' | 'devices'>,
    nodeId: string,
    nowMs: number,
  ): Run {
    const key = `${taskId} ${epoch}`;
    const before = this.#runs.get(key);
    if (before !== undefined)
      fail(
        'an epoch runs once',
        `${nodeId} starts epoch ${epoch} of ${taskId}, which ${before.nodeId} started at ${before.startedAt.toFixed(0)} ms`,
      );

    const node = `${taskId} on ${nodeId}`;
    const newest = this.#newest.get(node) ?? 0;
    if (epoch < newest)
      fail('epochs only grow', `${nodeId} starts epoch ${epoch} of ${taskId} after ${newest}`);
    this.#newest.set(node, epoch);

    for (const other of this.#running) if (other.taskId === taskId) this.stats.overlaps++;
    for (const other of this.#running) {
      const shared =
        other.nodeId === nodeId ? gpus.find((id) => other.gpus.includes(id)) : undefined;
      if (shared !== undefined)
        fail(
          'a device belongs to one attempt at a time',
          `${nodeId} gives gpu ${shared} to epoch ${epoch} of ${taskId} while epoch ${other.epoch} of ${other.taskId} still holds it`,
        );
    }

    this.stats.gpus += gpus.length;
    const run: Run = { taskId, epoch, nodeId, gpus, startedAt: nowMs, over: null, value: null };
    this.stats.runs++;
    this.#runs.set(key, run);
    this.#running.add(run);
    return run;
  }

  ended(run: Run, over: 'released' | 'threw', value: unknown): void {
    run.over = over;
    run.value = JSON.stringify(value ?? null);
    this.#running.delete(run);
  }

  /** The worker died, and its runs with it. */
  died(nodeId: string): void {
    for (const run of this.#running) if (run.nodeId === nodeId) this.#running.delete(run);
  }

  get startTimes(): number[] {
    return Array.from(this.#runs.values(), ({ startedAt }) => startedAt);
  }

  get running(): readonly Run[] {
    return [...this.#running];
  }

  /** Checks that the result a client sees is the value that the handler returned. */
  finished(view: TaskView): void {
    if (view.state !== 'succeeded') return;
    const run = this.#runs.get(`${view.id} ${view.epoch}`);
    if (run === undefined || run.over !== 'released')
      fail(
        'one completion',
        `${view.id} succeeded under epoch ${view.epoch}, which ${run === undefined ? 'never ran' : `did not return (${run.over})`}`,
      );

    const reported = JSON.stringify(view.result?.value ?? null);
    if (reported !== run.value)
      fail(
        'one completion',
        `${view.id} succeeded with ${reported}; epoch ${view.epoch} returned ${run.value}`,
      );
  }
}
