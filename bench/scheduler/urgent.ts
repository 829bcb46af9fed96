/** Replays a trace in which some tasks are urgent, and all others are preemptible. */
import { Heap } from '../../src/cluster/state/util/heap.ts';
import type { ReplayCluster } from '../../test/support/scheduler/cluster.ts';
import { type Arrival, gpusOf, mean } from '../../test/support/scheduler/replay.ts';

/** A victim takes its whole default `stopTimeout`, has no checkpoint, and starts from the beginning. */
const STOP_MS = 5000;

export interface UrgentResult {
  /** Mean time not spent in the run that finished the task, in minutes. */
  readonly urgentWait: number;
  readonly otherWait: number;
  /** GPU time of stopped attempts, in per cent of what all tasks need. */
  readonly lostWork: number;
  readonly stops: number;
}

export function replayUrgent(cluster: ReplayCluster, tasks: readonly Arrival[]): UrgentResult {
  type End = { readonly at: number; readonly id: string; readonly state: 'succeeded' | 'released' };
  const ends = new Heap<End>((a, b) => a.at < b.at);
  const current = new Map<string, End>();
  const schedule = (end: End): void => {
    ends.push(end);
    current.set(end.id, end);
  };

  const startedAt: number[] = [];
  const never = Number.POSITIVE_INFINITY;
  let [lost, stops] = [0, 0];
  for (let next = 0; next < tasks.length || ends.first !== undefined;) {
    const nowMs = Math.min(tasks[next]?.submitMs ?? never, ends.first?.at ?? never);
    cluster.nowMs = nowMs;

    while (ends.first?.at === nowMs) {
      const end = ends.remove() as End;
      if (current.get(end.id) === end) cluster.finish(end.id, end.state);
    }
    for (; tasks[next]?.submitMs === nowMs; next++) {
      const { request, isUrgent } = tasks[next] as Arrival;
      cluster.submit(`${next}`, {
        ...request,
        ...(isUrgent ? { priority: 1 } : { preemptible: true }),
      });
    }

    const place = (): void => {
      for (const { taskId: id } of cluster.place()) {
        startedAt[Number(id)] = nowMs;
        schedule({ at: nowMs + (tasks[Number(id)] as Arrival).runMs, id, state: 'succeeded' });
      }
    };
    place();
    for (const id of cluster.preempt()) {
      stops++;
      const ranMs = nowMs + STOP_MS - (startedAt[Number(id)] as number);
      lost += ranMs * gpusOf((tasks[Number(id)] as Arrival).request);
      schedule({ at: nowMs + STOP_MS, id, state: 'released' });
    }
    place();
  }

  if (cluster.state.counts.pending > 0) throw new Error('some tasks never started');
  const getWait = (ofUrgent: boolean): number =>
    mean(
      tasks.flatMap(({ isUrgent = false, submitMs }, i) =>
        isUrgent === ofUrgent ? ((startedAt[i] as number) - submitMs) / 60_000 : [],
      ),
    );
  const work = tasks.reduce((sum, { runMs, request }) => sum + runMs * gpusOf(request), 0);
  return {
    urgentWait: getWait(true),
    otherWait: getWait(false),
    lostWork: (100 * lost) / work,
    stops,
  };
}
