import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import type { TaskView } from '../../protocol/schemas.js';
import { type ClusterFlags, clusterVerb, forEach, withClient } from './command.js';
import { dateMs } from './date.js';
import { taskTable } from './describe.js';
import { EXIT, ExitWith, errorLine, UsageError } from './exit.js';
import { count, counted, note, outliveOutput, print, printJson } from './output.js';
import { id } from './parse.js';
import { ProgressBar } from './progress.js';
import { addFilterOptions, type FilterFlags, filterOf, search } from './task-filter.js';

export interface ChosenFlags extends ClusterFlags, FilterFlags {
  dryRun?: boolean;
}

/** What a verb such as `retry` or `cancel` does with each task. */
export interface TaskAction<Flags extends ChosenFlags> {
  readonly name: string;
  readonly description: string;
  /** The values of --state. */
  readonly states: readonly TaskView['state'][];
  /** The participle for messages, such as `cancelled`. */
  readonly done: string;
  /** Example flags, for the help. */
  readonly example: string;
  readonly act: (client: Client, taskId: string, flags: Flags) => Promise<TaskView>;
  /** The output line for a task. */
  readonly line: (task: TaskView) => string;
}

/** How many calls are in flight at once. */
const AT_ONCE = 64;
/** How many refusals are printed. Further ones are only counted. */
const REFUSALS_SHOWN = 20;

/** Creates a verb for the given tasks, or for all that match its flags. */
export const chosenVerb = <Flags extends ChosenFlags>(action: TaskAction<Flags>): Command =>
  addFilterOptions(clusterVerb(action.name, action.description), action.states)
    .argument('[id...]', 'the tasks')
    .option('--dry-run', `only list what would be ${action.done}`)
    .addHelpText(
      'after',
      `\nExamples:\n  quorate ${action.name} 019...\n  quorate ${action.name} ${action.example} --dry-run`,
    )
    .action(async (taskIds: string[], flags: Flags) => {
      const filter = filterOf(flags, dateMs());
      const chosen = Object.keys(filter).length > 0;
      if (taskIds.length > 0 && chosen)
        throw new UsageError('give either task ids or flags that select tasks, not both');
      if (taskIds.length === 0 && flags.state === undefined)
        throw new UsageError(
          `no task to be ${action.done}: give task ids, or select tasks with flags, such as ${action.example}`,
        );
      const wanted = taskIds.map((each) => id(each, 'task'));
      await withClient(flags, async (client) => {
        // The search ends before the first change. Otherwise a task that fails again could be found
        // again and again.
        const tasks = chosen ? await find(client, filter, flags.dryRun === true) : [];
        if (flags.dryRun === true)
          return show(
            chosen ? tasks : await Promise.all(wanted.map((each) => client.getTask(each))),
            action.done,
            flags,
          );
        outliveOutput('changes that were made stay, and the rest continues');
        if (chosen) return doAll(client, tasks, action, flags);
        return forEach(wanted, async (taskId) => {
          const task = await action.act(client, taskId, flags);
          if (flags.json === true) printJson(task);
          else print(action.line(task));
        });
      });
    });

async function find(
  client: Client,
  filter: ReturnType<typeof filterOf>,
  withInputs: boolean,
): Promise<TaskView[]> {
  const found: TaskView[] = [];
  // Results and inputs can be large.
  for await (const task of search(client, { ...filter, limit: 1000, order: 'oldest' }))
    found.push({ ...task, result: null, run: withInputs ? task.run : null });
  return found;
}

function show(tasks: readonly TaskView[], done: string, flags: ChosenFlags): void {
  if (flags.json === true) for (const task of tasks) printJson(task);
  else if (tasks.length > 0) print(taskTable(tasks, dateMs()));
  note(`${counted(tasks.length, 'task')} would be ${done}`);
}

async function doAll<Flags extends ChosenFlags>(
  client: Client,
  tasks: readonly TaskView[],
  action: TaskAction<Flags>,
  flags: Flags,
): Promise<void> {
  let done = 0;
  let refused = 0;
  let next = 0;
  const bar = new ProgressBar(action.done, () => ({
    done,
    total: tasks.length,
    note: refused === 0 ? '' : `${count(refused)} refused`,
  }));
  const one = async (): Promise<void> => {
    for (let task = tasks[next++]; task !== undefined; task = tasks[next++]) {
      try {
        const changed = await action.act(client, task.id, flags);
        done += 1;
        if (flags.json === true) printJson(changed);
      } catch (error) {
        refused += 1;
        if (refused <= REFUSALS_SHOWN) bar.say(errorLine(error));
      }
    }
  };
  try {
    await Promise.all(Array.from({ length: Math.min(AT_ONCE, tasks.length) }, one));
  } finally {
    bar.stop();
  }
  note(`${counted(done, 'task')} ${action.done}, ${count(refused)} refused`);
  if (refused > 0) throw new ExitWith(EXIT.failed);
}
