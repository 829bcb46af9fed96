/*
 * The names, links and states of a workflow's stages. A *stage* is one box in the workflow's graph:
 * a single task, an array, or a group of tasks.
 */
import { getCondition } from '../../../model/tasks/condition.ts';
import type { MemberState } from '../../../model/workflow.ts';
import type { WorkflowStage, WorkflowView } from '../../../protocol/schemas/workflows.ts';
import { linkTo } from '../../router.ts';
import { clusterNow, count, duration } from '../../text.ts';

export type Counts = { readonly [State in MemberState]?: number };

/** What matters most comes first. */
const ORDER: readonly MemberState[] = [
  'failed',
  'running',
  'pending',
  'cancelled',
  'succeeded',
  'skipped',
  'purged',
];

/** The states that have tasks, failed first. */
export const listCounts = (counts: Counts): [MemberState, number][] =>
  ORDER.flatMap((state) => (counts[state] ? [[state, counts[state]]] : []));

/** For example `2 failed, 3 not run, 495 succeeded`. The API counts `notRun` among the failed. */
export function formatCounts(
  counts: Counts,
  { notRun = 0, max = Number.POSITIVE_INFINITY } = {},
): string {
  const { failed = 0, ...others } = counts;
  // The graph, which has `notRun`, can be a little older than the counts.
  const skipped = Math.min(notRun, failed);
  const parts: [string, number][] = [
    ['failed', failed - skipped],
    ['not run', skipped],
    ...listCounts(others),
  ];
  return parts
    .filter(([, tasks]) => tasks > 0)
    .slice(0, max)
    .map(([state, tasks]) => `${count(tasks)} ${state}`)
    .join(', ');
}

/** How many of a stage's failed tasks have not run. The API counts a whole array as one task. */
export const countNotRunInStage = ({ type, counts, notRun = 0 }: WorkflowStage): number =>
  type === 'array' && notRun > 0 ? counts.failed : notRun;

/** How many of a workflow's failed tasks have not run. An array is its own only stage. */
export const countNotRun = ({ array }: WorkflowView, stages: readonly WorkflowStage[]): number =>
  stages.reduce(
    (sum, stage) => sum + (array === null ? (stage.notRun ?? 0) : countNotRunInStage(stage)),
    0,
  );

export const formatStageCounts = (stage: WorkflowStage, max = Number.POSITIVE_INFINITY): string =>
  formatCounts(stage.counts, { notRun: countNotRunInStage(stage), max });

/** How long the workflow has run since its submit or its last retry. */
export const formatRunTime = ({ submittedAt, retriedAt, finishedAt }: WorkflowView): string =>
  duration((finishedAt ?? clusterNow()) - (retriedAt ?? submittedAt));

/** The id of a task without the workflow's prefix, such as `zip` for `album:zip`. */
export const shortName = (workflowId: string, id: string): string =>
  id.startsWith(`${workflowId}:`) ? id.slice(workflowId.length + 1) : id;

/** Like `shortName`, but an index gets a noun, so that `0 failed` cannot be read as a count. */
export function memberName({ id: workflowId, array, parentId }: WorkflowView, id: string): string {
  const name = shortName(workflowId, id);
  if (!/^\d+$/.test(name)) return name;
  if (array !== null) return `element ${name}`;
  return `${parentId === undefined ? 'task' : 'child'} ${name}`;
}

/** A group is named after its first and last tasks, as in `resize-1 … resize-9`. */
export function stageName(workflowId: string, { id, lastId }: WorkflowStage): string {
  const first = shortName(workflowId, id);
  return id === lastId ? first : `${first} … ${shortName(workflowId, lastId)}`;
}

/** A task has its own page. The tasks of other stages open on the page of the workflow. */
export const stageLink = (workflowId: string, { id, type }: WorkflowStage): string =>
  type === 'task' ? linkTo(['tasks', id]) : linkTo(['workflows', workflowId], { stage: id });

/** The state of a whole stage in one word. `tone` is the CSS class of its colour. */
export function stageState(stage: WorkflowStage): { readonly tone: string; readonly word: string } {
  const { counts, size, failedTask, startedAt, readyAt, pendingReason, retrying } = stage;
  const unfinished = counts.pending + counts.running;
  // After a retry, a refund that has been paid waits again, and is then skipped.
  const earlier = stage.beforeRetry && `${stage.beforeRetry} earlier`;

  if (unfinished > 0) {
    const unstarted = readyAt === null ? 'blocked' : 'pending';
    const state = counts.pending === size ? unstarted : 'running';
    const word = getCondition({ state, pendingReason, retrying });
    return { tone: word, word: (state === 'blocked' && earlier) || word };
  }

  const worst = ORDER.find((state) => counts[state]) ?? 'purged';
  // Only the cause of a failure is red, so that it stands out.
  const hasFailedByDependency = worst === 'failed' && failedTask === null && startedAt === null;
  if (hasFailedByDependency) return { tone: 'cancelled', word: 'not run' };
  return { tone: worst, word: (worst === 'skipped' && earlier) || worst };
}
