import type { HistoryPage } from '../../model/steps/history.ts';
import { hasTaskRule } from '../../model/steps/task-rules.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { ResultsPage } from '../../protocol/schemas/workflows.ts';
import { callLeader, type LeaderAccess } from '../connection/call-leader.ts';
import { codedError } from '../executors/errors.ts';

/** Fetches a page of the results of dependencies or children. A deleted child is `resultPurged`. */
export async function fetchResults(
  source: LeaderAccess,
  assignment: Assignment,
  cursor: string | null,
  signal: AbortSignal,
  children?: { readonly children: string } | { readonly failedChildren: number },
): Promise<ResultsPage> {
  const { taskId, epoch, run } = assignment;
  const wantsDates = run.type === 'handler' && hasTaskRule(assignment, 'resultDates');
  const query = {
    task: taskId,
    epoch,
    ...children,
    ...(wantsDates && { dates: true }),
    ...(cursor === null ? null : { cursor }),
  };
  try {
    return await callLeader(source, 'listResults', { query, body: null }, signal);
  } catch (error) {
    const isChildGone = error instanceof QuorateError && error.code === 'dependencyNotFound';
    throw isChildGone ? codedError('resultPurged', error.message) : error;
  }
}

export function fetchHistory(
  source: LeaderAccess,
  { taskId, epoch }: Assignment,
  range: { readonly from: number; readonly valuesFrom?: number },
  signal: AbortSignal,
): Promise<HistoryPage> {
  const query = { task: taskId, epoch, ...range };
  return callLeader(source, 'readHistory', { query, body: null }, signal);
}
