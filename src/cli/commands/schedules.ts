import { type Command, Option } from 'commander';
import type { Client } from '../../client/client.js';
import type { ScheduleBody, ScheduleView } from '../../protocol/schedule-schemas.js';
import { type ClusterFlags, clusterVerb, forEach, merged, withClient } from '../lib/command.js';
import { runText } from '../lib/describe.js';
import { UsageError } from '../lib/exit.js';
import { count, duration, note, outliveOutput, print, printJson, time } from '../lib/output.js';
import { id } from '../lib/parse.js';
import { fields, table } from '../lib/table.js';
import { addTaskOptions, type TaskFlags, taskRequest } from '../lib/task-flags.js';
import { dateMs } from '../lib/date.js';
import { TIME_OPTION_NAMES } from '../../model/model.js';

export function command(): Command {
  const schedules = clusterVerb('schedules', 'List schedules, show one, or change them.')
    .argument('[id]', 'show this one, with its next due times')
    .action(async (scheduleId: string | undefined, flags: ClusterFlags) => {
      await withClient(flags, async (client) => {
        const found =
          scheduleId === undefined
            ? await client.listSchedules()
            : [await client.getSchedule(id(scheduleId, 'schedule'))];
        if (flags.json === true) for (const schedule of found) printJson(schedule);
        else if (scheduleId !== undefined)
          for (const schedule of found) print(description(schedule));
        else if (found.length === 0)
          note(
            "no schedules yet; make one with quorate schedules add ID --cron '30 2 * * *' -- COMMAND",
          );
        else
          print(
            table(
              [
                { title: 'ID' },
                { title: 'WHEN' },
                { title: 'NEXT' },
                { title: 'LAST' },
                { title: 'TASKS', align: 'right' },
              ],
              found.map(rowOf),
            ),
          );
      });
    });
  schedules.addCommand(add());
  schedules.addCommand(
    change(
      'remove',
      'Remove schedules. Their tasks continue.',
      (client, which) => client.removeSchedule(which),
      'is removed',
    ),
  );
  schedules.addCommand(
    change(
      'pause',
      'Pause schedules. They submit no tasks until they are resumed.',
      (client, which) => client.pauseSchedule(which),
      'is paused',
    ),
  );
  schedules.addCommand(
    change(
      'resume',
      'Resume schedules. Due times during the pause are skipped.',
      (client, which) => client.resumeSchedule(which),
      'is resumed',
    ),
  );
  return schedules;
}

interface AddFlags extends TaskFlags {
  readonly cron?: string;
  readonly timeZone?: string;
  readonly every?: string;
  readonly at?: string;
  readonly overlap?: NonNullable<ScheduleBody['overlap']>;
  readonly catchUp?: NonNullable<ScheduleBody['catchUp']>;
}

/** Flags that make no sense for a schedule, because it has many tasks. */
const OF_ONE_TASK = ['id', ...TIME_OPTION_NAMES] as const;

function add(): Command {
  const verb = clusterVerb('add', 'Create a schedule, or change the one with this id.')
    .usage('[options] <id> [-- COMMAND ARGS...]')
    .argument('<id>', 'the id of the schedule; the ids of its tasks begin with it')
    .argument('[command...]', 'the command and its arguments, after --')
    .option('--cron <pattern>', "five fields: '30 2 * * 1-5' is half past two, Monday to Friday")
    .option('--time-zone <name>', 'the time zone of --cron, such as Europe/Berlin (default: UTC)')
    .option('--every <duration>', 'the interval between due times: 90s, 15m')
    .option('--at <time>', 'once: 2026-12-24T18:00:00+01:00')
    .addOption(
      new Option(
        '--overlap <what>',
        'what happens at a due time while the previous task is not finished: allow both (default), skip the new one, or replace the previous one',
      ).choices(['allow', 'skip', 'replace']),
    )
    .addOption(
      new Option(
        '--catch-up <which>',
        'which missed due times are made up for: one, if it is less than an hour ago (default), or all',
      ).choices(['latest', 'all']),
    );
  addTaskOptions(verb);
  const wordsBehind = countWordsBehind(verb);
  for (const option of verb.options)
    if (OF_ONE_TASK.some((name) => name === option.attributeName())) option.hideHelp();
  return verb.action(async (scheduleId: string, argv: string[], flags: AddFlags, self: Command) => {
    const before = self.args.length - wordsBehind();
    if (before === 0)
      throw new UsageError(
        `the id of the schedule is missing: quorate schedules add ID [flags] -- ${argv.length === 0 ? 'COMMAND' : scheduleId} ...`,
      );
    // Without a trigger `schedules` has parsed the arguments itself, including --. The manager
    // reports what is missing.
    if (before > 1 && (flags.cron ?? flags.every ?? flags.at) !== undefined)
      throw new UsageError(
        `${JSON.stringify(argv[0])} stands before --: quorate schedules add ID [flags] -- COMMAND ARGS...`,
      );
    for (const name of OF_ONE_TASK)
      if (flags[name] !== undefined)
        throw new UsageError(
          `${verb.options.find((option) => option.attributeName() === name)?.long} is for one task, and a schedule has many`,
        );
    const { cron, timeZone, every, at, overlap, catchUp } = flags;
    const { id: _id, ...task } = taskRequest(flags, argv, () => '');
    const trigger = Object.fromEntries(
      Object.entries({ cron, timeZone, every, at, overlap, catchUp }).filter(
        ([, value]) => value !== undefined,
      ),
    );
    const common = merged(self);
    await withClient(common, async (client) => {
      const schedule = await client.putSchedule({
        id: id(scheduleId, 'schedule'),
        ...trigger,
        task,
      });
      if (common.json === true) printJson(schedule);
      else print(description(schedule));
    });
  });
}

/**
 * Counts the arguments after `--`, which commander removes. Otherwise the first word of a command
 * could be taken for the id.
 */
function countWordsBehind(verb: Command): () => number {
  let behind = 0;
  const parse = verb.parseOptions.bind(verb);
  verb.parseOptions = (args) => {
    const at = args.indexOf('--');
    behind = at < 0 ? 0 : args.length - at - 1;
    return parse(args);
  };
  return () => behind;
}

const change = (
  name: string,
  description: string,
  act: (client: Client, which: string) => Promise<unknown>,
  done: string,
): Command =>
  clusterVerb(name, description)
    .argument('<id...>', 'the schedules')
    .action(async (ids: string[], _flags: ClusterFlags, self: Command) => {
      const flags = merged(self);
      outliveOutput('changes that were made stay, and the rest continues');
      const wanted = ids.map((each) => id(each, 'schedule'));
      await withClient(flags, (client) =>
        forEach(wanted, async (which) => {
          const answer = await act(client, which);
          if (flags.json === true) printJson(answer ?? { id: which });
          else print(`${which} ${done}`);
        }),
      );
    });

function rowOf(schedule: ScheduleView): string[] {
  const { next, lastDueAt } = schedule;
  const nowMs = dateMs();
  const upcoming = next[0] === undefined ? standing(schedule) : `in ${duration(next[0] - nowMs)}`;
  return [
    schedule.id,
    whenOf(schedule),
    upcoming,
    lastDueAt === null ? '-' : `${duration(nowMs - lastDueAt)} ago`,
    count(schedule.submitted),
  ];
}

const standing = ({ paused }: ScheduleView): string => (paused ? 'paused' : 'over');

const whenOf = ({ cron, timeZone, every, at }: ScheduleView): string =>
  cron !== null
    ? `${cron} ${timeZone}`
    : every !== null
      ? `every ${duration(every)}`
      : `once, ${time(at as number)}`;

function description(schedule: ScheduleView): string {
  const {
    id: scheduleId,
    overlap,
    catchUp,
    next,
    lastDueAt,
    lastTaskId,
    submitted,
    skipped,
    missedRuns,
    task,
  } = schedule;

  return fields([
    ['schedule', scheduleId],
    ['when', whenOf(schedule)],
    ['runs', runText(task.run)],
    ['next', next.length === 0 ? standing(schedule) : next.map(time).join('\n')],
    [
      'last',
      lastDueAt === null
        ? 'not yet'
        : `${time(lastDueAt)}${lastTaskId === null ? '' : `, task ${lastTaskId}`}`,
    ],
    ['overlap', overlap],
    ['catchUp', catchUp],
    ['tasks', `${count(submitted)}, skipped ${count(skipped)}, left out ${count(missedRuns)}`],
  ]);
}
