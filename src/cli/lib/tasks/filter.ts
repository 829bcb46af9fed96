/** The flags that select tasks, such as --state and --queue, and the search for those tasks. */
import { type Command, Option } from 'commander';
import type { Client } from '../../../client/client.ts';
import type { TaskFilter } from '../../../client/task-calls.ts';
import { PENDING_REASONS, type PendingReason } from '../../../model/queue.ts';
import { UNDO_STATES, type UndoState } from '../../../model/steps/undo.ts';
import { CONDITIONS, type Condition } from '../../../model/tasks/condition.ts';
import { isFingerprint } from '../../../model/tasks/error-groups.ts';
import { KIND_FILTERS, type KindFilter } from '../../../model/tasks/kind.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { formatTime } from '../../../terminal/output.ts';
import { fetchClusterClock, parseSince, parseUntil } from '../cluster-clock.ts';
import { omitUndefined, parseId, parseOptional, parsePair } from '../flags/parse.ts';
import { refuseRepeats } from '../flags/unused-flags.ts';
import { ProgressBar } from '../text/progress-bar.ts';

/** The flags that select tasks, for `tasks`, `retry` and `cancel`. */
export interface FilterFlags {
  kind?: KindFilter;
  service?: string;
  state?: TaskView['state'] | Condition | 'unfinished';
  pendingReason?: PendingReason;
  node?: string;
  handler?: string;
  queue?: string;
  group?: string;
  withoutGroup?: boolean;
  key?: string;
  label?: string;
  atMostOnce?: boolean;
  undo?: UndoState;
  since?: string;
  until?: string;
  text?: string;
  ignoreCase?: boolean;
  fingerprint?: string;
}

export const createKindOption = (): Option =>
  new Option(
    '--kind <kind>',
    'only tasks of this kind. Without this flag, only jobs are selected',
  ).choices(KIND_FILTERS);

export function addFilterOptions(command: Command, states: readonly TaskView['state'][]): Command {
  const hasPending = states.includes('pending');
  command.addOption(
    new Option('--state <state>', 'only tasks in this state').choices(
      hasPending ? [...states, 'unfinished', ...CONDITIONS] : states,
    ),
  );
  if (hasPending)
    command.addOption(
      new Option(
        '--pending-reason <reason>',
        'only pending tasks that are waiting for this reason',
      ).choices(PENDING_REASONS),
    );

  command
    .addOption(createKindOption())
    .option('--service <id>', 'only instances of this service, such as shop.db')
    .option('--node <id>', 'only tasks on this node')
    .option('--handler <name>', 'only tasks of this handler')
    .option('--queue <name>', 'only tasks of this queue')
    .option('--group <name>', 'only tasks of this group')
    .addOption(new Option('--without-group', 'only tasks that have no group').conflicts('group'))
    .option('--key <key>', 'only tasks with this unique key')
    .option('--label <NAME=VALUE>', 'only tasks with this label')
    .option('--at-most-once', 'only tasks that have a single attempt, even if their worker is lost')
    .addOption(
      new Option(
        '--undo <state>',
        'only tasks that are being undone, that are undone, or that have ended without being undone',
      ).choices(UNDO_STATES),
    )
    .option(
      '--since <time>',
      'only tasks that finished since this time, such as 2h (ago), 14:05 (local time) or 2026-12-24T18:00:00Z. For an unfinished task, the time of its submit counts',
    )
    .option('--until <time>', 'like --since, but only tasks before this time')
    .option(
      '--text <text>',
      'only tasks with this text in their id, command, handler input, output or error. The lines and matrix values of an array are not searched: quorate workflows ID lists them',
    )
    .option('--ignore-case', 'let --text also match where upper and lower case differ')
    .option(
      '--fingerprint <id>',
      'only the failed tasks of this error group, or its retrying tasks with --state retrying. quorate failures lists the groups',
    );
  return refuseRepeats(command);
}

export type Filter = Omit<TaskFilter, 'cursor' | 'limit' | 'order' | 'consistency'>;

/** Throws UsageError for an invalid flag, without a request. Returns whether any flag is given. */
export const checkFilter = (flags: FilterFlags): boolean =>
  Object.keys(parseFilter(flags)).length > 0;

/** Turns the flags into a filter. A time such as `--until 2h` counts from the cluster's clock. */
export async function resolveFilter(client: Client, flags: FilterFlags): Promise<Filter> {
  // An invalid flag is reported even if no manager responds.
  checkFilter(flags);

  const hasTime = flags.since !== undefined || flags.until !== undefined;
  if (hasTime) await fetchClusterClock(client);
  return parseFilter(flags);
}

function parseFilter(flags: FilterFlags): Filter {
  const { state, pendingReason, node, handler, queue, group, key, label, since, until, text } =
    flags;
  const { kind, service, fingerprint, atMostOnce, undo, withoutGroup, ignoreCase } = flags;
  if (ignoreCase === true && text === undefined)
    throw new UsageError('--ignore-case applies only to --text: give a text to search for');
  if (fingerprint !== undefined && !isFingerprint(fingerprint))
    throw new UsageError(
      `${JSON.stringify(fingerprint)} is not a fingerprint: take its 12 characters from quorate failures`,
    );
  // This only checks the form. The manager takes the label as one text.
  if (label !== undefined) parsePair(label, '--label');

  const sinceMs = since === undefined ? undefined : parseSince(withUnit(since));
  return omitUndefined({
    kind,
    serviceId: parseOptional(parseId, service, '--service'),
    state,
    pendingReason,
    nodeId: parseOptional(parseId, node, '--node'),
    handler: parseOptional(parseId, handler, '--handler'),
    queue: parseOptional(parseId, queue, '--queue'),
    group,
    hasGroup: withoutGroup === true ? false : undefined,
    key,
    label,
    atMostOnce,
    undo,
    since: sinceMs,
    until: until === undefined ? undefined : parseUntil(withUnit(until), sinceMs),
    text,
    ignoreCase,
    fingerprint,
  });
}

/** For `logs`, 0 means 1970. Here it means now, so `cancel --since 0` does not select every task. */
const withUnit = (time: string): string => (time === '0' ? '0s' : time);

/** Finds all matching tasks. Shows the progress of a long search. */
export async function* search(
  client: Client,
  filter: Omit<TaskFilter, 'cursor'>,
): AsyncGenerator<TaskView, void, void> {
  let found = 0;
  let lastScannedAt = 0;
  // The bar is created with the first response. Until then, the client itself reports what it is
  // waiting for.
  let bar: ProgressBar | null = null;
  const onProgress = (scannedAt: number): void => {
    lastScannedAt = scannedAt;
    bar ??= new ProgressBar('found', () => ({
      done: found,
      note: `searched up to ${formatTime(lastScannedAt)}`,
    }));
  };

  try {
    for await (const task of client.listTasks(filter, onProgress)) {
      found += 1;
      yield task;
    }
  } finally {
    // The compiler does not know that a callback has set it.
    (bar as ProgressBar | null)?.stop();
  }
}
