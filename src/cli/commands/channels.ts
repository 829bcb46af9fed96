import { type Command, Option } from 'commander';
import type { AlertCode } from '../../model/alert.ts';
import { CHANNEL_FORMATS, CHANNEL_NAME_PATTERN, type ChannelFormat } from '../../model/channel.ts';
import { shell } from '../../model/text/shell.ts';
import type { ChannelView, DeliveryView } from '../../protocol/schemas/channels.ts';
import { readTextFile } from '../../shared/text-file.ts';
import { EXIT, ExitError, UsageError } from '../../terminal/exit.ts';
import { formatTime, printList, printResult } from '../../terminal/output.ts';
import { readSecret } from '../lib/access/read-secret.ts';
import {
  type ClusterFlags,
  collect,
  createClusterCommand,
  createListCommand,
  forEachId,
  withClient,
} from '../lib/command.ts';
import { parseDurationFlag } from '../lib/flags/parse.ts';
import { column, formatItems } from '../lib/text/table.ts';

interface AddFlags extends ClusterFlags {
  readonly format: ChannelFormat;
  readonly authorizationFile?: string;
  readonly include?: string[];
  readonly exclude?: string[];
}

export const command = (): Command =>
  createListCommand(
    'channels',
    'A channel is a place to which the cluster sends its alerts. No command shows the URL of a channel.',
  )
    .action((flags: ClusterFlags) =>
      withClient(flags, async ({ channels }) =>
        printList(
          flags,
          await channels.list(),
          formatChannels,
          'no channels: add one with quorate channels add',
        ),
      ),
    )
    .addCommand(
      createClusterCommand(
        'add',
        'Add or replace a channel, reading its URL from stdin or from a hidden prompt.',
      )
        .argument('<name>', 'a name for the channel, such as ops')
        .addOption(
          new Option('--format <format>', 'what the receiver expects')
            .choices(CHANNEL_FORMATS)
            .makeOptionMandatory(),
        )
        .option(
          '--authorization-file <file>',
          'a file with the value of the Authorization header, such as "Bearer TOKEN"',
        )
        .option('--include <code>', 'also send the alerts with this code (repeatable)', collect)
        .option('--exclude <code>', 'never send the alerts with this code (repeatable)', collect)
        // `add` rejects extra arguments itself, with advice on how to pass the URL safely.
        .allowExcessArguments()
        .action(add),
    )
    .addCommand(
      createClusterCommand(
        'test',
        "Send a test message from the leader, and print the receiver's status. The command exits with 1 if the delivery fails.",
      )
        .argument('<name>', 'the channel')
        .action((name: string, flags: ClusterFlags) =>
          withClient(flags, async ({ channels }) => {
            const delivery = await channels.test(name);
            printResult(flags, { name, ...delivery }, `${name}: ${formatOutcome(delivery)}`);
            if (delivery.error !== null) throw new ExitError(EXIT.failed);
          }),
        ),
    )
    .addCommand(
      createClusterCommand(
        'mute',
        'Send no messages for a while. Heartbeats go on, and what is still wrong afterwards will be announced.',
      )
        .argument('<duration>', 'such as 2h, and at most 30d')
        .action((duration: string, flags: ClusterFlags) =>
          mute(flags, parseDurationFlag(duration, 'the duration')),
        ),
    )
    .addCommand(
      createClusterCommand('unmute', 'End a mute now.').action((flags: ClusterFlags) =>
        mute(flags, 0),
      ),
    )
    .addCommand(
      createClusterCommand('delete', 'Delete channels.')
        .argument('<name...>', 'the channels')
        .action((names: string[], flags: ClusterFlags) =>
          withClient(flags, ({ channels }) =>
            forEachId(names, async (name) => {
              await channels.delete(name);
              printResult(flags, { name }, `channel ${name} is deleted`);
            }),
          ),
        ),
    );

function readAuthorization(file: string): string {
  try {
    return readTextFile(file);
  } catch (error) {
    throw new UsageError(`--authorization-file ${file}: ${(error as Error).message}`);
  }
}

/** The errors repeat no argument, because a wrong argument may be the URL. */
async function add(name: string, flags: AddFlags, { args }: Command): Promise<void> {
  if (args.length > 1 || name.includes('://'))
    throw new UsageError(
      'other users can see the arguments of a command: give the URL on stdin or at the prompt',
    );
  if (!new RegExp(CHANNEL_NAME_PATTERN).test(name))
    throw new UsageError('the name of a channel has up to 63 letters, digits, _ . and -');

  const { format, authorizationFile: file } = flags;
  const header = file === undefined ? null : readAuthorization(file);
  const channel = {
    format,
    ...(header !== null && { authorization: header.trim() }),
    url: (await readSecret(`the URL of ${name}`)).trim(),
    include: toCodes(flags.include),
    exclude: toCodes(flags.exclude),
  };

  await withClient(flags, async ({ channels }) => {
    const text = `channel ${name} is set: try it with ${shell`quorate channels test ${name}`}`;
    printResult(flags, await channels.upsert(name, channel), text);
  });
}

/** The manager checks the codes, because its release may know more codes than this command. */
const toCodes = (values: readonly string[] = []): AlertCode[] =>
  values.flatMap((value) => value.split(',')) as AlertCode[];

const mute = (flags: ClusterFlags, durationMs: number): Promise<void> =>
  withClient(flags, async ({ channels }) =>
    printResult(flags, await channels.mute(durationMs), ({ mutedUntil }) =>
      mutedUntil === null
        ? 'notifications are not muted'
        : `notifications are muted until ${formatTime(mutedUntil)}`,
    ),
  );

const formatOutcome = ({ status, error }: DeliveryView): string =>
  error ?? `delivered, with status ${status}`;

function formatAlerts({ format, include, exclude }: ChannelView): string {
  // A heartbeat channel gets regular signs of life instead of alerts.
  if (format === 'heartbeat') return '-';
  return [
    'default',
    ...include.map((code) => `+${code}`),
    ...exclude.map((code) => `-${code}`),
  ].join(' ');
}

const formatChannels = (channels: readonly ChannelView[]): string =>
  formatItems(channels, [
    column('NAME', ({ name }) => name),
    column('FORMAT', ({ format }) => format),
    column('STATE', ({ state, mutedUntil }) =>
      state === 'muted' && mutedUntil !== null ? `muted until ${formatTime(mutedUntil)}` : state,
    ),
    column('ALERTS', formatAlerts, { shrinks: true }),
    column(
      'LAST DELIVERY',
      ({ lastDelivery: last }) =>
        last ? `${formatTime(last.at)}: ${formatOutcome(last)}` : 'none',
      { shrinks: true },
    ),
  ]);
