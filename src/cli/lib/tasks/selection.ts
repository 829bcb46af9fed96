/**
 * The common part of the commands `cancel`, `retry`, `update` and `delete`.
 *
 * The user either names tasks by their ids, or selects them with flags such as `--state failed`.
 * Named tasks get a line of output each, in the order of their ids. Selected tasks are changed by
 * the leader.
 */
import type { Command } from 'commander';
import type { Client } from '../../../client/client.ts';
import type { BulkFilter, BulkResult } from '../../../client/tasks/bulk.ts';
import { pluralize } from '../../../model/text/counts.ts';
import { shell } from '../../../model/text/shell.ts';
import type { QuorateError } from '../../../protocol/errors.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { EXIT, ExitError, formatError, UsageError } from '../../../terminal/exit.ts';
import {
  continueOnOutputError,
  formatCount,
  print,
  printJson,
  printResult,
  printStderr,
} from '../../../terminal/output.ts';
import { clusterNowMs } from '../cluster-clock.ts';
import {
  CHANGES_STAY,
  type ClusterFlags,
  createClusterCommand,
  forEachId,
  withClient,
} from '../command.ts';
import { parseId } from '../flags/parse.ts';
import { formatTaskTable } from '../text/describe.ts';
import { ProgressBar } from '../text/progress-bar.ts';
import {
  addFilterOptions,
  checkFilter,
  type Filter,
  type FilterFlags,
  resolveFilter,
  search,
} from './filter.ts';

export interface SelectionFlags extends ClusterFlags, FilterFlags {
  dryRun?: boolean;
}

/** What a command such as `retry` or `cancel` does with each task. */
export interface TaskAction<Flags extends SelectionFlags> {
  readonly name: string;
  readonly description: string;
  /** The values of --state. */
  readonly states: readonly TaskView['state'][];
  /** The participle for messages, such as `cancelled`. */
  readonly done: string;
  /** Example flags, for the help. */
  readonly example: string;
  /** Lets the leader change all tasks that match. */
  readonly actOnAll: (
    client: Client,
    filter: BulkFilter,
    flags: Flags,
    onProgress: (progress: BulkResult) => void,
  ) => Promise<BulkResult>;
  /**
   * For `--dry-run`: asks the leader which of the matching tasks `actOnAll` would leave out.
   * Returns null if the caller may not ask that.
   */
  readonly preview?: (
    client: Client,
    filter: BulkFilter,
    flags: Flags,
  ) => Promise<BulkResult | null>;
  /** For `--dry-run` with ids: how many descendants would go too. Null if that is unknown. */
  readonly countDescendants?: (client: Client, taskIds: string[]) => Promise<number | null>;
  /** For `--dry-run` with ids: the tasks that would be refused, as far as the leader can tell. */
  readonly predictRefusals?: (
    client: Client,
    taskIds: string[],
    flags: Flags,
  ) => Promise<BulkResult['rejected']>;
  /** Returns why a task stays although it matches, if the task's view alone tells that. */
  readonly findRefusal?: (task: TaskView, filter: Filter) => QuorateError | null;
  /** Changes the named tasks, and prints a line for each. Default: `actInTurn`. */
  readonly actOnIds?: (client: Client, taskIds: string[], flags: Flags) => Promise<void>;
  readonly act: (client: Client, taskId: string, flags: Flags) => Promise<TaskView>;
  /** The output line for a task. */
  readonly line: (task: TaskView) => string;
}

/** How many errors are printed. Further ones are only counted. */
const MAX_ERRORS_SHOWN = 20;

/** Creates a command for the given tasks, or for all that match its flags. */
export const createBulkCommand = <Flags extends SelectionFlags>(
  action: TaskAction<Flags>,
): Command =>
  addFilterOptions(createClusterCommand(action.name, action.description), action.states)
    .argument('[id...]', 'the tasks')
    .option('--dry-run', `only list what would be ${action.done}`)
    .addHelpText(
      'after',
      shell`\nExamples:\n  quorate ${action.name} 019...\n  quorate ${action.name} ${action.example.split(' ')} --dry-run`,
    )
    .action(async (taskIds: string[], flags: Flags) => {
      const hasFilter = checkFilter(flags);
      if (taskIds.length > 0 && hasFilter)
        throw new UsageError('give either task ids or flags that select tasks, not both');
      if (taskIds.length === 0 && flags.state === undefined)
        throw new UsageError(
          `no task to be ${action.done}: give task ids, or select tasks with --state and any other flags, as in ${action.example}`,
        );

      const requested = taskIds.map((id) => parseId(id, 'task'));
      await withClient(flags, async (client) => {
        if (!hasFilter) return applyToIds(client, requested, action, flags);

        const filter = await resolveFilter(client, flags);
        // A dry run must not list the running tasks if the action changes only pending ones.
        if (filter.state === 'unfinished' && !action.states.includes('running'))
          filter.state = 'pending';
        await applyToMatches(client, filter, action, flags);
      });
    });

async function applyToIds<Flags extends SelectionFlags>(
  client: Client,
  taskIds: string[],
  action: TaskAction<Flags>,
  flags: Flags,
): Promise<void> {
  if (flags.dryRun === true) {
    const tasks = await Promise.all(taskIds.map((id) => client.getTask(id)));
    const descendants = await action.countDescendants?.(client, taskIds);
    const refused = (await action.predictRefusals?.(client, taskIds, flags)) ?? [];
    const leftOut = new Set(refused.map(({ id }) => id));

    printRejections(refused);
    return printDryRun(tasks, leftOut, descendants, action.done, flags);
  }

  continueOnOutputError(CHANGES_STAY);
  if (action.actOnIds === undefined) await actInTurn(client, taskIds, action, flags);
  else await action.actOnIds(client, taskIds, flags);
}

export const actInTurn = <Flags extends SelectionFlags>(
  client: Client,
  taskIds: readonly string[],
  { act, line }: TaskAction<Flags>,
  flags: Flags,
): Promise<void> =>
  forEachId(taskIds, async (taskId) => printResult(flags, await act(client, taskId, flags), line));

/** Applies the action to all tasks that match, and returns their number. */
export async function applyToMatches<Flags extends SelectionFlags>(
  client: Client,
  filter: Filter,
  action: TaskAction<Flags>,
  flags: Flags,
): Promise<number> {
  if (flags.dryRun === true) return previewMatches(client, filter, action, flags);

  return followBulk(action.done, flags, (onProgress) =>
    action.actOnAll(client, filter, flags, onProgress),
  );
}

async function previewMatches<Flags extends SelectionFlags>(
  client: Client,
  filter: Filter,
  action: TaskAction<Flags>,
  flags: Flags,
): Promise<number> {
  const tasks = await findTasks(client, filter);
  const preview = await action.preview?.(client, filter, flags);
  // The leader's preview has the same refusals, and more.
  const refused = tasks.flatMap((task) => {
    const error = preview ? null : action.findRefusal?.(task, filter);
    return error ? [{ id: task.id, error }] : [];
  });
  const leftOut = new Set([...(preview?.leftOut ?? []), ...refused.map(({ id }) => id)]);

  printRejections([...(preview?.rejected ?? []), ...refused]);
  printDryRun(tasks, leftOut, preview?.descendants, action.done, flags);
  return tasks.length;
}

async function findTasks(client: Client, filter: Filter): Promise<TaskView[]> {
  const found: TaskView[] = [];
  // All tasks are held in memory, so their results, which can be large, are dropped.
  for await (const task of search(client, { ...filter, order: 'oldest' }))
    found.push({ ...task, result: null });
  return found;
}

/** For example `1 task and 4 descendants`. */
function formatTasks(count: number, descendants: number | null | undefined): string {
  const tasks = pluralize(count, 'task');
  return descendants ? `${tasks} and ${pluralize(descendants, 'descendant')}` : tasks;
}

function printDryRun(
  selected: readonly TaskView[],
  leftOut: ReadonlySet<string>,
  descendants: number | null | undefined,
  done: string,
  flags: SelectionFlags,
): void {
  const tasks = selected.filter(({ id }) => !leftOut.has(id));
  if (flags.json === true) for (const task of tasks) printJson(task);
  else if (tasks.length > 0) print(formatTaskTable(tasks, clusterNowMs()));
  printStderr(`${formatTasks(tasks.length, descendants)} would be ${done}`);
  if (leftOut.size > 0) printStderr(`${pluralize(leftOut.size, 'task')} would be left out`);
}

/** Shows the progress and the result of a change in the leader, and returns its number of tasks. */
async function followBulk(
  done: string,
  flags: SelectionFlags,
  change: (onProgress: (progress: BulkResult) => void) => Promise<BulkResult>,
): Promise<number> {
  continueOnOutputError(CHANGES_STAY);
  let latest: BulkResult;
  // The bar is created with the first response. Until then, the client itself reports what it is
  // waiting for.
  let bar: ProgressBar | undefined;
  const result = await change((progress) => {
    latest = progress;
    bar ??= new ProgressBar(done, () => ({
      done: latest.changed,
      total: latest.total,
      note: latest.rejectedCount === 0 ? '' : `${formatCount(latest.rejectedCount)} rejected`,
    }));
  }).finally(() => bar?.stop());

  return reportResult(done, flags, result);
}

/** Returns the number of selected tasks. Throws ExitError if any task was rejected. */
function reportResult(done: string, flags: SelectionFlags, result: BulkResult): number {
  printRejections(result.rejected);
  const rejected = result.rejected.map(({ id, error }) => ({
    id,
    code: error.code,
    detail: error.message,
  }));
  if (flags.json === true) printJson({ ...result, rejected });

  const { changed, descendants, rejectedCount } = result;
  printStderr(
    `${formatTasks(changed, descendants)} ${done}, ${formatCount(rejectedCount)} rejected`,
  );
  if (rejectedCount > 0) throw new ExitError(EXIT.failed);
  return result.total;
}

function printRejections(rejected: BulkResult['rejected']): void {
  for (const { error } of rejected.slice(0, MAX_ERRORS_SHOWN)) printStderr(formatError(error));
}
