/**
 * `quorate recover` makes one surviving manager the only member of its cluster. This begins a new
 * timeline, and managers that still belong to the old timeline will stop.
 */
import { Command, Option } from 'commander';
import { logIndex } from '../../../raft/ids.ts';
import { getStartCommand } from '../../agent/files.ts';
import { Recovery, type Survivor } from '../../manager/bootstrap/recover.ts';
import type { ReplayFailure } from '../../manager/bootstrap/replay.ts';
import type { CommandRef } from '../../manager/bootstrap/skip-bad-command.ts';
import { ConfigError } from '../../manager/shared/config.ts';
import { shell } from '../../model/text/shell.ts';
import { systemClock } from '../../shared/clock.ts';
import { systemRandom } from '../../shared/random.ts';
import { formatErrorMessage, UsageError } from '../../terminal/exit.ts';
import { failWith, formatCount, print, printJson } from '../../terminal/output.ts';
import { collect, jsonOption } from '../lib/command.ts';
import { confirm } from '../lib/confirm.ts';
import { salvage } from './salvage.ts';

interface Flags {
  readonly dataDir: string;
  readonly allowStaleDisk?: boolean;
  readonly void?: readonly string[];
  readonly salvageTo?: string;
  readonly yes?: boolean;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('recover')
    .description(
      'Use this command when most managers are gone for good, when a command in the log stops every manager, or when the only disk is damaged. It shows what the data directory contains, and asks before it changes anything.',
    )
    .requiredOption(
      '--data-dir <directory>',
      'the data directory of the surviving manager, which must be stopped',
    )
    .option(
      '--allow-stale-disk',
      'use the directory even if it was rejected as an old copy, or its state has diverged',
    )
    .option(
      '--void <index:position>',
      'make a copy of the directory, and then remove the effect of this command in the log; may be repeated',
      collect,
    )
    .addOption(
      new Option(
        '--salvage-to <directory>',
        'copy whatever can be read from a damaged directory into this new directory, and list what cannot be read. The salvaged cluster starts paused',
      ).conflicts(['void', 'allowStaleDisk']),
    )
    .option('--yes', 'do not ask for confirmation')
    .addOption(jsonOption())
    .action(recover);

async function recover(flags: Flags): Promise<void> {
  const { dataDir, allowStaleDisk, void: toVoid = [], salvageTo, json } = flags;
  if (salvageTo !== undefined) return salvage(dataDir, salvageTo, flags);

  const recovery = await Recovery.open(dataDir, toVoid.map(parseCommandRef));
  try {
    const { survivor, failure, backup } = recovery;
    if (json === true) printJson({ event: 'survivor', ...survivor });
    else print(formatSurvivor(survivor, dataDir));

    if (failure !== null) failWith(formatFailure(failure, toVoid));
    if (survivor.rejection !== null && allowStaleDisk !== true)
      throw new ConfigError(
        `${dataDir} was rejected as an old copy (${survivor.rejection.code}): recover from the disk of another manager. If none is left, add --allow-stale-disk. Nothing was changed`,
      );
    if (survivor.divergence !== null && allowStaleDisk !== true)
      throw new ConfigError(
        `the state in ${dataDir} differed from that of the majority at revision ${survivor.divergence.revision}, and has not changed since: recover from the disk of another manager. If none is left, add --allow-stale-disk. Nothing was changed`,
      );

    if (!(await confirm('Start again from this data?', flags))) failWith('nothing was changed');

    const timeline = await recovery.begin(systemRandom, systemClock.wallMs());
    if (json === true) printJson({ event: 'recovered', timeline, backup });
    else print(formatNextSteps(survivor, dataDir, timeline, backup));
  } finally {
    await recovery.close();
  }
}

function formatNextSteps(
  { name, api }: Survivor,
  dataDir: string,
  timeline: string,
  backup: string | null,
): string {
  const { host } = new URL(api);
  const lines = backup === null ? [] : [`The data as it was before is in ${backup}.`];
  lines.push(
    shell`Timeline ${timeline} has begun. Start the manager with the flags that it had: quorate ${getStartCommand(dataDir)} --data-dir ${dataDir} --name ${name} --listen ${host}`,
    shell`Then let the others join again, each with: quorate join ${host} --rejoin --data-dir DIRECTORY (add --token-file FILE if the cluster uses tokens)`,
  );
  return lines.join('\n');
}

function parseCommandRef(text: string): CommandRef {
  const [, index, position] = /^(\d{1,15}):([1-9]\d{0,8})$/.exec(text) ?? [];
  if (index === undefined)
    throw new UsageError(
      `--void ${text}: give one command as INDEX:POSITION, such as 57:2 for the second command of log entry 57`,
    );
  return { index: logIndex(Number(index)), position: Number(position) };
}

function formatFailure(
  { index, position, error }: ReplayFailure,
  voided: readonly string[],
): string {
  const flags = [...voided, `${index}:${position}`].map((ref) => `--void ${ref}`).join(' ');
  const cure =
    position === null
      ? 'The entry fails even without its commands'
      : `To continue without this command, use ${flags}`;
  return formatErrorMessage(error.code, `${error.message}. Nothing was changed. ${cure}`);
}

/**
 * What --void will do: the commands that lose their effect, and the consequences for later ones.
 */
function formatVoided({ voided, rejected, released }: Survivor): string[] {
  return [
    ...voided.map(
      ({ index, position, command }) => `Voids command ${index}:${position}: ${command}`,
    ),
    ...rejected.map(
      ({ index, position, command, reason }) =>
        `Then rejects command ${index}:${position}: ${command} (${reason})`,
    ),
    ...(released.length === 0
      ? []
      : [`These tasks were assigned after it, and start again: ${released.join(', ')}`]),
  ];
}

function formatSurvivor(survivor: Survivor, dataDir: string): string {
  const { clusterId, name, timeline, lastIndex, countedIndex, others, rejection } = survivor;
  const { tasks, finished, nodes } = survivor;
  const counted = countedIndex === lastIndex ? '' : `, and can be applied up to ${countedIndex}`;
  return [
    `${dataDir} is ${name} of cluster ${clusterId}, in timeline ${timeline}.`,
    `It has everything up to log entry ${lastIndex}${counted}: ${formatCount(tasks)} unfinished tasks, ${formatCount(finished)} finished tasks, ${formatCount(nodes)} nodes.`,
    'Later entries, which only the other managers have, are lost.',
    ...(rejection === null
      ? []
      : [
          `Another manager rejected this disk as an old copy (${rejection.code}). It lacks all writes that were acknowledged since the copy was made.`,
        ]),
    others.length === 0
      ? 'It is the only manager of its cluster.'
      : `Never start these again with their old data, or they could continue the old cluster: ${others.map((peer) => `${peer.name} (${peer.api})`).join(', ')}.`,
    'If a majority of them can still be started, do that instead. Then nothing is lost.',
    ...formatVoided(survivor),
  ].join('\n');
}
