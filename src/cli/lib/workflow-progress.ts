import type { Client } from '../../client/client.js';
import type { WorkflowTask, WorkflowView } from '../../protocol/schemas/workflows.js';
import { colorizeState, formatCount, formatDuration } from '../../terminal/output.js';
import { formatConditionNote } from './describe.js';
import { ProgressBar } from './progress.js';
import {
  createLinePrinter,
  formatMemberId,
  type WorkflowLogOptions,
  WorkflowLogs,
} from './workflow-logs.js';

const POLL_MS = 500;
/** Listing a large workflow keeps a manager busy, so it is listed less often. */
const POLL_MS_PER_TASK = 0.1;
/** For a workflow with more tasks, only the counts and the first failures are shown. */
const MAX_FOLLOWED_TASKS = 200;
const MAX_SHOWN_FAILURES = 20;

export const countEnded = ({ size, counts }: WorkflowView): number =>
  size - counts.pending - counts.running;

/** `2 running, 5 succeeded` */
export const formatCounts = ({
  counts,
  allowedFailures = 0,
}: Pick<WorkflowView, 'counts'> & { allowedFailures?: number }): string =>
  Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(
      ([state, count]) =>
        `${formatCount(count)} ${state}${state === 'failed' && allowedFailures > 0 ? ` (${formatCount(allowedFailures)} allowed)` : ''}`,
    )
    .join(', ') || 'no tasks';

export const formatMemberState = ({
  state,
  skipped,
  allowed,
  pendingReason,
  retrying,
}: WorkflowTask): string =>
  skipped
    ? 'skipped'
    : colorizeState(state ?? 'purged') +
      (allowed ? ' (allowed)' : formatConditionNote({ state: 'pending', pendingReason, retrying }));

function formatMember(task: WorkflowTask): string {
  const { causedBy, joined, nodeId, startedAt, finishedAt } = task;
  const took =
    startedAt === null || finishedAt === null
      ? ''
      : ` after ${formatDuration(finishedAt - startedAt)}`;
  const hasFailed = task.state === 'failed' && causedBy === null && task.error !== null;
  const reason = hasFailed ? `: ${task.error?.split(/\p{Cc}/u)[0]}` : '';
  const why =
    causedBy === null
      ? `${nodeId === null ? '' : ` on ${nodeId}`}${took}`
      : ` because of ${causedBy}`;
  return `${formatMemberId(task)} ${formatMemberState(task)}${why}${joined === null ? reason : ` as ${joined} did`}`;
}

interface FollowOptions {
  readonly isQuiet: boolean;
  /** If it is given, the output of the tasks is printed too, by default as lines with their names. */
  readonly logs?: Partial<WorkflowLogOptions> | undefined;
  readonly signal?: AbortSignal;
}

/** Shows the progress of a workflow or array on stderr, and resolves when it has finished. */
export async function followWorkflow(
  client: Client,
  id: string,
  { isQuiet, logs, signal }: FollowOptions,
): Promise<WorkflowView> {
  let view = await client.workflows.get(id);
  const bar = new ProgressBar(id, () => ({
    done: countEnded(view),
    total: view.size,
    note: formatCounts(view),
  }));
  if (isQuiet) bar.stop();

  const output =
    logs &&
    new WorkflowLogs(client, id, {
      follow: true,
      createPrinter: (name) => createLinePrinter(name, (text, to) => bar.log(text, process[to])),
      ...logs,
      ...(signal && { signal }),
    });

  const isSmall = view.size <= MAX_FOLLOWED_TASKS;
  const shown = new Map<string, WorkflowTask['state']>();
  const hasFailuresToShow = (): boolean =>
    shown.size < Math.min(view.counts.failed, MAX_SHOWN_FAILURES);
  const showChange = (task: WorkflowTask): void => {
    const state = task.state === 'assigned' ? 'running' : task.state;
    const isElement = task.id.includes(':', id.length + 1);
    if (isQuiet || state === (shown.get(task.id) ?? 'pending')) return;
    if (isElement || !(isSmall || (state === 'failed' && hasFailuresToShow()))) return;
    shown.set(task.id, state);
    bar.log(formatMember({ ...task, state }));
  };

  /** Returns the number of tasks that it looked at. */
  const showChanges = async (): Promise<number> => {
    if (output !== undefined) return output.print(showChange);
    if (isQuiet || !(isSmall || (view.finishedAt !== null && hasFailuresToShow()))) return 0;
    for await (const task of client.workflows.listTasks(id)) {
      showChange(task);
      if (!isSmall && !hasFailuresToShow()) break;
    }
    return 0;
  };

  try {
    for (let count = await showChanges(); view.finishedAt === null; count = await showChanges()) {
      signal?.throwIfAborted();
      const wait = Math.max(POLL_MS, Math.ceil(count * POLL_MS_PER_TASK));
      view = await client.workflows.get(id, { wait });
    }
    return view;
  } finally {
    bar.stop();
  }
}
