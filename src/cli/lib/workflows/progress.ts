/** Follows a workflow or array on the terminal. The tasks of a workflow are called its members. */
import type { Client } from '../../../client/client.ts';
import type { WorkflowTask, WorkflowView } from '../../../protocol/schemas/workflows.ts';
import { formatEarlierRun } from '../../../protocol/text/members.ts';
import { colorizeState, formatCount, formatDuration } from '../../../terminal/output.ts';
import { formatConditionNote } from '../text/describe.ts';
import { ProgressBar } from '../text/progress-bar.ts';
import {
  createLinePrinter,
  formatMemberId,
  type WorkflowLogOptions,
  WorkflowLogs,
} from './logs.ts';

const POLL_MS = 500;
/** Listing a large workflow keeps a manager busy, so it is listed less often. */
const POLL_MS_PER_TASK = 0.1;
/** For a workflow with more tasks, only the counts and the first failures are shown. */
const MAX_FOLLOWED_TASKS = 200;
const MAX_SHOWN_FAILURES = 20;

export const countEnded = ({ size, counts }: WorkflowView): number =>
  size - counts.pending - counts.running;

/** `2 running, 5 succeeded` */
export function formatCounts({
  counts,
  allowedFailures = 0,
}: Pick<WorkflowView, 'counts'> & { allowedFailures?: number }): string {
  const occurring = Object.entries(counts).filter(([, count]) => count > 0);
  const parts = occurring.map(([state, count]) => {
    const text = `${formatCount(count)} ${state}`;
    const hasAllowedFailures = state === 'failed' && allowedFailures > 0;
    return hasAllowedFailures ? `${text} (${formatCount(allowedFailures)} allowed)` : text;
  });
  return parts.join(', ') || 'no tasks';
}

/**
 * A member is `allowed` if it has failed without failing the workflow. Its state is null once the
 * cluster has purged the task.
 */
export function formatMemberState(task: WorkflowTask): string {
  const { state, skipped, allowed, pendingReason, retrying } = task;
  if (skipped) return `skipped${formatEarlierRun(task)}`;
  // A note such as ` (retrying)` depends only on why the task waits, and not on `state`.
  const note = allowed
    ? ' (allowed)'
    : formatConditionNote({ state: 'pending', pendingReason, retrying });
  return colorizeState(state ?? 'purged') + note + formatEarlierRun(task);
}

/** `release:test failed on node-1 after 3s: exit code 1` */
function formatMember(task: WorkflowTask): string {
  const { causedBy, joined, nodeId, startedAt, finishedAt, error, diagnosis } = task;
  let line = `${formatMemberId(task)} ${formatMemberState(task)}`;

  if (causedBy !== null) {
    line += ` because of ${causedBy}`;
  } else {
    if (nodeId !== null) line += ` on ${nodeId}`;
    if (startedAt !== null && finishedAt !== null)
      line += ` after ${formatDuration(finishedAt - startedAt)}`;
  }

  // `joined` is the task that already held this member's unique key, and whose outcome it shares.
  if (joined !== null) return `${line} as ${joined} did`;
  const hasOwnError = task.state === 'failed' && causedBy === null && error !== null;
  const firstErrorLine = (diagnosis ?? error)?.split(/\p{Cc}/u)[0];
  return hasOwnError ? `${line}: ${firstErrorLine}` : line;
}

/**
 * Prints a line whenever a member changes its state. For a large workflow, prints only failures.
 */
class MemberChanges {
  readonly #isSmall: boolean;
  readonly #bar: ProgressBar;
  /** The state that was last printed for each member. */
  readonly #shown = new Map<string, WorkflowTask['state']>();

  constructor(workflow: WorkflowView, bar: ProgressBar) {
    this.#isSmall = workflow.size <= MAX_FOLLOWED_TASKS;
    this.#bar = bar;
  }

  /** Lists the members, and prints their changes. A large workflow is listed only at its end. */
  async listAndPrint(client: Client, workflow: WorkflowView): Promise<void> {
    const mayList = this.#isSmall || workflow.finishedAt !== null;
    if (!mayList || !this.#hasMoreToShow(workflow)) return;

    for await (const task of client.workflows.listTasks(workflow.id)) {
      this.print(task, workflow);
      if (!this.#hasMoreToShow(workflow)) break;
    }
  }

  print(task: WorkflowTask, workflow: WorkflowView): void {
    const state = task.state === 'assigned' ? 'running' : task.state;
    const hasChanged = state !== (this.#shown.get(task.id) ?? 'pending');
    // The id of such an element is `WORKFLOW:ARRAY:INDEX`.
    const isElementOfInnerArray = task.id.includes(':', workflow.id.length + 1);
    if (!hasChanged || isElementOfInnerArray) return;

    const isOfInterest = this.#isSmall || state === 'failed';
    if (!isOfInterest || !this.#hasMoreToShow(workflow)) return;

    this.#shown.set(task.id, state);
    this.#bar.log(formatMember({ ...task, state }));
  }

  #hasMoreToShow({ counts }: WorkflowView): boolean {
    return this.#isSmall || this.#shown.size < Math.min(counts.failed, MAX_SHOWN_FAILURES);
  }
}

interface FollowOptions {
  readonly isQuiet: boolean;
  /**
   * If it is given, the output of the tasks is printed too, by default as lines with their names.
   */
  readonly logs?: Partial<WorkflowLogOptions> | undefined;
  /** Saves the output of the tasks in a folder. */
  readonly saver?: {
    readonly saved: number;
    saveWorkflow(view: WorkflowView): Promise<void>;
  } | null;
  readonly signal?: AbortSignal;
}

/** Shows the progress of a workflow or array on stderr, and resolves when it has finished. */
export async function followWorkflow(
  client: Client,
  id: string,
  { isQuiet, logs, saver, signal }: FollowOptions,
): Promise<WorkflowView> {
  let view = await client.workflows.get(id);
  const bar = new ProgressBar(id, () => ({
    done: countEnded(view),
    total: view.size,
    note: formatCounts(view) + (saver ? `, ${formatCount(saver.saved)} saved` : ''),
    isAtWork: view.counts.running > 0,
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

  const changes = isQuiet ? null : new MemberChanges(view, bar);

  try {
    // A large workflow that ends at once is listed only at its end. With `readEarlier`, the first
    // list must come now, because it tells the earlier output from the new output.
    if (view.size > MAX_FOLLOWED_TASKS && output !== undefined && logs?.readEarlier === undefined)
      view = await client.workflows.get(id, { wait: POLL_MS });

    for (;;) {
      let wait = POLL_MS;
      if (output === undefined) {
        await changes?.listAndPrint(client, view);
      } else {
        // The members are listed for their logs anyway, so the same list shows their changes.
        const taskCount = await output.print((task) => changes?.print(task, view));
        wait = Math.max(POLL_MS, Math.ceil(taskCount * POLL_MS_PER_TASK));
      }
      await saver?.saveWorkflow(view);
      if (view.finishedAt !== null) return view;

      signal?.throwIfAborted();
      view = await client.workflows.get(id, { wait });
    }
  } finally {
    bar.stop();
  }
}
