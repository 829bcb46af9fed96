/*
 * Preemption stops a `preemptible` job to make room for more urgent work. The job runs again later.
 */

import type { Epoch } from '../ids.ts';

/** Once a job has been preempted this many times, it is allowed to run to its end. */
export const MAX_PREEMPTIONS = 3;

/** The waiting work for which a job is stopped. */
export interface Preemptor {
  readonly taskId: string;
  readonly queue: string;
  /** The service whose replica the task is, or null. */
  readonly serviceId: string | null;
}

/** The last time that a job was stopped to make room. */
export interface Preemption {
  readonly by: Preemptor;
  /** The attempt that was told to stop. */
  readonly epoch: Epoch;
  /** How often the job was stopped since its submit or manual retry, including this time. */
  readonly count: number;
  /** The job was chosen because another job, preempted earlier for the same work, did not stop. */
  readonly isSecondChoice: boolean;
}

/** `service web`, `task t1`. null stands for work that the reader may not see. */
export function formatPreemptor(by: Preemptor | null): string {
  if (by === null) return 'work of another team';
  return by.serviceId === null ? `task ${by.taskId}` : `service ${by.serviceId}`;
}
