import type { NodeEntry } from '../../../cluster/state/state.ts';
import { type NodeId, taskId } from '../../../model/ids.ts';
import type { Task } from '../../../model/task.ts';
import { type AttemptUsage, HIGH_MEMORY_SHARE } from '../../../model/tasks/usage.ts';
import type { WallTime } from '../../../model/time.ts';

const MAX_HISTORY = 32;

interface MemoryPoint {
  readonly at: WallTime;
  readonly memoryMiB: number;
}

export interface MeasuredTask {
  readonly epoch: number;
  readonly used: AttemptUsage['used'];
  readonly at: WallTime;
  /** For an instance: its memory since the first report, at even distances. Oldest first. */
  readonly history: readonly MemoryPoint[];
}

interface NodeFigures {
  readonly tasks: ReadonlyMap<string, MeasuredTask>;
  /** The instances that are near their memory limit, so that alerts need not look at all tasks. */
  readonly nearLimit: readonly string[];
}

const NO_HISTORY: readonly MemoryPoint[] = [];

/**
 * The latest CPU and memory of running tasks. Each report replaces all figures of its node, and
 * only tasks that are assigned to that node count, so the running tasks bound the size.
 */
export class TaskUsages {
  readonly #byNode = new Map<NodeId, NodeFigures>();

  record(node: NodeEntry, reported: readonly AttemptUsage[] | undefined, at: WallTime): void {
    const before = this.#byNode.get(node.id)?.tasks;
    const tasks = new Map<string, MeasuredTask>();
    const nearLimit: string[] = [];
    for (const { taskId: id, epoch, used } of reported ?? []) {
      const task = node.assigned.get(taskId(id));
      if (task?.status.epoch !== epoch || tasks.has(id)) continue;

      const earlier = before?.get(id);
      let history = earlier?.epoch === epoch ? earlier.history : NO_HISTORY;
      if (task.options.kind === 'instance' && used !== undefined) {
        history = extend(history, { at, memoryMiB: used.memoryMiB });
        const limit = task.options.resources.memoryMiB;
        if (limit > 0 && used.anonymousMiB >= limit * HIGH_MEMORY_SHARE) nearLimit.push(id);
      }
      tasks.set(id, { epoch, used, at, history });
    }

    this.#byNode.set(node.id, { tasks, nearLimit });
  }

  /** The figures of the task's current attempt, if there are any. */
  get({ id, status: { nodeId, epoch } }: Pick<Task, 'id' | 'status'>): MeasuredTask | undefined {
    const measured = nodeId === null ? undefined : this.#byNode.get(nodeId)?.tasks.get(id);
    return measured?.epoch === epoch ? measured : undefined;
  }

  /** Some of these instances may have ended since their last report. */
  *listNearLimit(): Iterable<string> {
    for (const figures of this.#byNode.values()) yield* figures.nearLimit;
  }

  remove(nodeId: NodeId): void {
    this.#byNode.delete(nodeId);
  }
}

/**
 * Appends a point. A full history drops every second point, and then accepts points half as often.
 */
function extend(history: readonly MemoryPoint[], point: MemoryPoint): readonly MemoryPoint[] {
  const [first, second] = history;
  const last = history.at(-1);
  if (first && second && last) {
    // Reports do not arrive exactly on time, so a report that is a little early counts too.
    const minDistanceMs = 0.9 * (second.at - first.at);
    if (point.at - last.at < minDistanceMs) return history;
  }

  const isFull = history.length >= MAX_HISTORY;
  const kept = isFull ? history.filter((_, index) => index % 2 === 0) : history;
  return [...kept, point];
}
