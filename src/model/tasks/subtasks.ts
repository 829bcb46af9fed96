import { formatCount } from '../text/counts.ts';

/** The members of a workflow or array, or the children for which a handler is waiting. */
export interface Subtasks {
  readonly total: number;
  readonly ended: number;
  /** These are among the `ended`. */
  readonly failed: number;
}

/** For example `120 of 500 ended, 3 failed`. */
export function formatSubtasks({ total, ended, failed }: Subtasks): string {
  const progress = `${formatCount(ended)} of ${formatCount(total)} ended`;
  return failed === 0 ? progress : `${progress}, ${formatCount(failed)} failed`;
}
