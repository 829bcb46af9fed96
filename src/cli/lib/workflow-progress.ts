import type { Client } from '../../client/client.js';
import type { WorkflowTask, WorkflowView } from '../../protocol/schemas/workflows.js';
import { colorizeState, formatCount, formatDuration } from './output.js';
import { ProgressBar } from './progress.js';

const POLL_MS = 500;
/** For a workflow with more tasks, only the counts and the first failures are shown. */
const MAX_FOLLOWED_TASKS = 200;
const MAX_SHOWN_FAILURES = 20;

export const countEnded = ({ size, counts }: WorkflowView): number =>
  size - counts.pending - counts.running;

/** `2 running, 5 succeeded` */
export const formatCounts = ({ counts }: Pick<WorkflowView, 'counts'>): string =>
  Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(([state, count]) => `${formatCount(count)} ${state}`)
    .join(', ');

export const formatMemberState = ({ state, skipped }: WorkflowTask): string =>
  skipped ? 'skipped' : colorizeState(state ?? 'purged');

function formatMember(task: WorkflowTask): string {
  const { id, causedBy, nodeId, startedAt, finishedAt } = task;
  const took =
    startedAt === null || finishedAt === null
      ? ''
      : ` after ${formatDuration(finishedAt - startedAt)}`;
  const why =
    causedBy === null
      ? `${nodeId === null ? '' : ` on ${nodeId}`}${took}`
      : ` because of ${causedBy}`;
  return `${id} ${formatMemberState(task)}${why}`;
}

/** Shows the progress of a workflow or array on stderr, and resolves when it has finished. */
export async function followWorkflow(
  client: Client,
  id: string,
  { isQuiet, signal }: { readonly isQuiet: boolean; readonly signal?: AbortSignal },
): Promise<WorkflowView> {
  let view = await client.getWorkflow(id);
  const bar = new ProgressBar(id, () => ({
    done: countEnded(view),
    total: view.size,
    note: formatCounts(view),
  }));
  if (isQuiet) bar.stop();
  const shown = new Map<string, WorkflowTask['state']>();
  const showChanges = async (): Promise<void> => {
    const isSmall = view.size <= MAX_FOLLOWED_TASKS;
    if (isQuiet || !(isSmall || (view.finishedAt !== null && view.counts.failed > 0))) return;
    for await (const task of client.workflowTasks(id)) {
      const state = task.state === 'assigned' ? 'running' : task.state;
      if (isSmall ? state === (shown.get(task.id) ?? 'pending') : state !== 'failed') continue;
      shown.set(task.id, state);
      bar.log(formatMember({ ...task, state }));
      if (!isSmall && shown.size >= Math.min(view.counts.failed, MAX_SHOWN_FAILURES)) return;
    }
  };
  try {
    for (await showChanges(); view.finishedAt === null; await showChanges()) {
      signal?.throwIfAborted();
      view = await client.getWorkflow(id, { wait: POLL_MS });
    }
    return view;
  } finally {
    bar.stop();
  }
}
