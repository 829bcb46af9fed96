import type { Command } from 'commander';
import { having } from '../../model/options/option.ts';
import { SCHEDULE_ROWS } from '../../model/options/schedule.ts';
import { TASK_ROWS } from '../../model/options/task.ts';
import { pluralize } from '../../model/text/counts.ts';
import { shell } from '../../model/text/shell.ts';
import type { ScheduleView } from '../../protocol/schemas/schedules.ts';
import { UsageError } from '../../terminal/exit.ts';
import {
  formatCount,
  formatDuration,
  formatTime,
  printList,
  printResult,
} from '../../terminal/output.ts';
import { formatByApplication, resolveId } from '../lib/application-names.ts';
import { clusterNowMs } from '../lib/cluster-clock.ts';
import {
  type ClusterFlags,
  createChangeCommand,
  createClusterCommand,
  createListCommand,
  withClient,
} from '../lib/command.ts';
import { addFlags, listFlags, parseFlags, rejectFlags } from '../lib/flags/from-options.ts';
import { parseId } from '../lib/flags/parse.ts';
import { refuseFlags } from '../lib/flags/unused-flags.ts';
import { addTaskOptions, buildTaskRequest, type TaskFlags } from '../lib/tasks/flags.ts';
import { withSentFiles } from '../lib/tasks/send.ts';
import { guardEachLine, noteUnsentStdin } from '../lib/tasks/unsent-stdin.ts';
import { formatRun } from '../lib/text/describe.ts';
import { column, formatFields, numberColumn } from '../lib/text/table.ts';
import { readWorkflowFile } from '../lib/workflows/file.ts';

type ListFlags = ClusterFlags & { readonly failing?: boolean };

export function command(): Command {
  const schedules = createListCommand(
    'schedules',
    'A schedule submits a task at certain times. Name a schedule to see its details.',
  )
    .argument('[id]', 'show this schedule, with its next due times')
    .option('--failing', 'list only the schedules whose runs no longer succeed')
    .action(async (scheduleId: string | undefined, flags: ListFlags, self: Command) => {
      if (scheduleId !== undefined)
        refuseFlags(self, ['--failing'], 'is for the list of schedules: give no id');

      await withClient(flags, async (client) => {
        if (scheduleId !== undefined) {
          const schedule = await client.schedules.get(
            await resolveId(client, 'schedule', scheduleId),
          );
          return printResult(flags, schedule, formatSchedule);
        }

        const { failing } = flags;
        const ifEmpty = failing
          ? 'no schedule is failing'
          : "no schedules yet; make one with quorate schedules add ID --cron '30 2 * * *' -- COMMAND";
        printList(flags, await client.schedules.list({ failing }), formatSchedules, ifEmpty);
      });
    });

  schedules.addCommand(add());
  schedules.addCommand(
    createChangeCommand(
      'schedule',
      'delete',
      'Delete schedules. Tasks that the schedules have already submitted will continue.',
      (client, scheduleId) => client.schedules.delete(scheduleId),
      'is deleted',
    ),
  );
  schedules.addCommand(
    createChangeCommand(
      'schedule',
      'pause',
      'Pause schedules. They submit no tasks until they are resumed.',
      (client, scheduleId) => client.schedules.pause(scheduleId),
      'is paused',
    ),
  );
  schedules.addCommand(
    createChangeCommand(
      'schedule',
      'resume',
      'Resume schedules. Runs that came due during the pause are skipped.',
      (client, scheduleId) => client.schedules.resume(scheduleId),
      'is resumed',
    ),
  );
  schedules.addCommand(
    createChangeCommand(
      'schedule',
      'run',
      'Submit a task for each of these schedules now, even if the schedule is paused. The regular due times do not change.',
      (client, scheduleId) => client.schedules.run(scheduleId),
      ({ id }) => `submitted task ${id}`,
    ),
  );
  return schedules;
}

interface AddFlags extends ClusterFlags, TaskFlags {
  readonly file?: string;
}

/** A schedule has many tasks, so it rejects --id and the flags that name a point in time. */
const SINGLE_TASK_FLAGS = [{ name: '--id', key: 'id' }, ...listFlags(having(TASK_ROWS, 'time'))];

function add(): Command {
  const subcommand = createClusterCommand(
    'add',
    'Create a schedule, or change the one with this id.',
  )
    .usage('[options] <id> [-- COMMAND ARGS...]')
    .argument(
      '<id>',
      "the id of the schedule. The ids of the schedule's tasks will begin with this id",
    )
    .argument('[command...]', 'the command and its arguments, after --')
    .option('--file <path>', 'start this workflow (YAML or JSON) instead of a task');
  addTaskOptions(addFlags(subcommand, listFlags(SCHEDULE_ROWS)));
  const countArgsAfterDashes = watchForDashes(subcommand);
  for (const option of subcommand.options) {
    if (SINGLE_TASK_FLAGS.some(({ name }) => name === option.long)) option.hideHelp();
  }

  return subcommand.action((scheduleId: string, argv: string[], flags: AddFlags, self: Command) => {
    const argsBeforeDashes = self.args.length - countArgsAfterDashes();
    return upsertSchedule(scheduleId, argv, flags, argsBeforeDashes);
  });
}

/** In a correct command line, the id is the only argument before `--`. */
async function upsertSchedule(
  scheduleId: string,
  argv: string[],
  flags: AddFlags,
  argsBeforeDashes: number,
): Promise<void> {
  if (argsBeforeDashes === 0)
    throw new UsageError(
      shell`the id of the schedule is missing: quorate schedules add ID [flags] -- ${argv.length === 0 ? 'COMMAND' : scheduleId} ...`,
    );

  const options = parseFlags(SCHEDULE_ROWS, flags);
  // Without --cron, --every or --at, the parent command has consumed the arguments and the `--`,
  // so their position is unknown. The manager then reports what is missing.
  const trigger = options.cron ?? options.every ?? options.at;
  if (argsBeforeDashes > 1 && trigger !== undefined)
    throw new UsageError(
      `${JSON.stringify(argv[0])} comes before --: quorate schedules add ID [flags] -- COMMAND ARGS...`,
    );
  rejectFlags(SINGLE_TASK_FLAGS, flags, 'is for one task, and a schedule has many');

  const fromFile =
    flags.file === undefined ? null : await readWorkflowFile(flags.file, flags, argv);
  // The id is dropped, because the schedule gives each run an id of its own.
  const { id: _id, ...work } =
    fromFile?.workflow ??
    (await withSentFiles(
      buildTaskRequest(flags, argv, () => ''),
      flags,
    ));
  noteUnsentStdin(work, flags);

  await withClient(flags, async (client) => {
    const schedule = await client.schedules
      .upsert(parseId(scheduleId, 'schedule'), {
        ...options,
        ...('tasks' in work ? { workflow: work } : { task: guardEachLine(work, flags) }),
      })
      .catch((error: unknown) => {
        throw fromFile?.file.locate(error, 'workflow') ?? error;
      });
    printResult(flags, schedule, formatSchedule);
  });
}

/**
 * Commander removes the `--`, so if the id is missing, the first word of the command is taken for
 * the id. This wraps commander's parser to see the raw arguments. The returned function says how
 * many of them came after `--`.
 */
function watchForDashes(subcommand: Command): () => number {
  let trailing = 0;
  const parse = subcommand.parseOptions.bind(subcommand);
  subcommand.parseOptions = (args) => {
    const index = args.indexOf('--');
    trailing = index < 0 ? 0 : args.length - index - 1;
    return parse(args);
  };
  return () => trailing;
}

function formatSchedules(schedules: readonly ScheduleView[]): string {
  const nowMs = clusterNowMs();
  return formatByApplication(schedules, [
    column('ID', ({ id }) => id),
    column('WHEN', formatTrigger),
    column('NEXT', (schedule) => {
      const [next] = schedule.next;
      return next === undefined ? formatIdleState(schedule) : `in ${formatDuration(next - nowMs)}`;
    }),
    column('LAST', ({ lastDueAt, failing }) => {
      if (lastDueAt === null) return '-';
      const age = `${formatDuration(nowMs - lastDueAt)} ago`;
      return failing ? `${age}, failing` : age;
    }),
    numberColumn('TASKS', ({ submitted }) => formatCount(submitted)),
  ]);
}

const formatIdleState = ({ paused }: ScheduleView): string => (paused ? 'paused' : 'over');

function formatTrigger({ cron, timeZone, every, at }: ScheduleView): string {
  if (cron !== null) return `${cron} ${timeZone}`;
  if (every !== null) return `every ${formatDuration(every)}`;
  return `once, ${formatTime(at as number)}`;
}

function formatSchedule(schedule: ScheduleView): string {
  const { id, overlap, catchUp, next, startWithin, failing } = schedule;
  const outcomes = schedule.recentOutcomes.join(', ') || '-';
  const expiry =
    startWithin === null ? 'never' : `${formatDuration(startWithin)} after the due time`;

  return formatFields([
    ['schedule', id],
    ['when', formatTrigger(schedule)],
    ['runs', formatWork(schedule)],
    ['next', next.length === 0 ? formatIdleState(schedule) : next.map(formatTime).join('\n')],
    ['last', formatLastRun(schedule)],
    ['recent', failing ? `${outcomes} (failing)` : outcomes],
    ['expires', expiry],
    ['overlap', overlap],
    ['catchUp', catchUp],
    ['tasks', formatRunCounts(schedule)],
  ]);
}

function formatWork({ task, workflow }: ScheduleView): string {
  if (workflow !== undefined) return `a workflow of ${pluralize(workflow.tasks.length, 'task')}`;
  if (!task.array) return formatRun(task.run);
  const size = task.array.to - task.array.from + 1;
  return `${formatRun(task.run)} (array of ${formatCount(size)})`;
}

function formatLastRun({ lastDueAt, lastTaskId }: ScheduleView): string {
  if (lastDueAt === null) return 'not yet';
  const time = formatTime(lastDueAt);
  return lastTaskId === null ? time : `${time}, task ${lastTaskId}`;
}

function formatRunCounts({ submitted, skipped, missedRuns, waitingRuns }: ScheduleView): string {
  const counts = `${formatCount(submitted)}, skipped ${formatCount(skipped)}, missed ${formatCount(missedRuns)}`;
  return waitingRuns === 0 ? counts : `${counts}, waiting ${waitingRuns}`;
}
