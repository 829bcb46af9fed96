import type { ClusterEvent } from '../../../cluster/state/state.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { QueueTimesView, SlowTask } from '../../../protocol/schemas/task-times.ts';
import { Distribution } from './distribution.ts';
import { RecentPeriods } from './recent-periods.ts';

type Finished = Extract<ClusterEvent, { type: 'finished' }>;

/** A period has room for this many queues. Each queue takes up to 4 KiB. */
export const MAX_TIMED_QUEUES = 1000;
const MAX_SLOWEST = 10;

interface Times {
  readonly waits: Distribution;
  readonly runs: Distribution;
  /** Slowest first. `finishedAt` is a cluster time. */
  readonly slowest: SlowTask[];
}

const slowestFirst = (a: SlowTask, b: SlowTask): number => b.ranMs - a.ranMs;

/** The recent waits and run times of each queue, and its slowest tasks. */
export class QueueTimes {
  readonly #periods = new RecentPeriods(() => new Map<string, Times>());

  addWait(queue: string, waitedMs: number, nowMs: ClusterTime): void {
    this.#getTimes(queue, nowMs)?.waits.add(waitedMs);
  }

  /** PERF: allocates only for a task that is among the slowest of its period so far. */
  addRun(task: Finished, ranMs: number, nowMs: ClusterTime): void {
    const times = this.#getTimes(task.queue, nowMs);
    if (times === null) return;
    times.runs.add(ranMs);

    const { slowest } = times;
    const lastKept = slowest[MAX_SLOWEST - 1];
    if (lastKept !== undefined && ranMs <= lastKept.ranMs) return;
    const { taskId: id, handler, nodeId, outcome: state } = task;
    slowest.push({ id, handler, nodeId, state, ranMs, finishedAt: nowMs });
    slowest.sort(slowestFirst).splice(MAX_SLOWEST);
  }

  summarize(queue: string, nowMs: ClusterTime): QueueTimesView {
    const recent = this.#listRecent(queue, nowMs);
    return {
      wait: Distribution.summarize(recent.map(({ waits }) => waits)),
      run: Distribution.summarize(recent.map(({ runs }) => runs)),
    };
  }

  /** Slowest first. `finishedAt` is a cluster time. */
  listSlowest(queue: string, nowMs: ClusterTime): SlowTask[] {
    const candidates = this.#listRecent(queue, nowMs).flatMap(({ slowest }) => slowest);
    return candidates.sort(slowestFirst).slice(0, MAX_SLOWEST);
  }

  #listRecent(queue: string, nowMs: ClusterTime): Times[] {
    return this.#periods.list(nowMs).flatMap((byQueue) => byQueue.get(queue) ?? []);
  }

  /** Returns null if the current period has no room for another queue. */
  #getTimes(queue: string, nowMs: ClusterTime): Times | null {
    const byQueue = this.#periods.getCurrent(nowMs);
    const known = byQueue.get(queue);
    if (known !== undefined) return known;
    if (byQueue.size >= MAX_TIMED_QUEUES) return null;

    const times = { waits: new Distribution(), runs: new Distribution(), slowest: [] };
    byQueue.set(queue, times);
    return times;
  }
}
