import { Command } from 'commander';
import { Recovery, type Survivor } from '../../manager/bootstrap/recover.js';
import { ConfigError } from '../../manager/shared/config.js';
import { systemRandom } from '../../random.js';
import { confirm } from '../lib/confirm.js';
import { jsonOption } from '../lib/command.js';
import { EXIT, ExitError } from '../lib/exit.js';
import { formatCount, printStderr, print, printJson } from '../lib/output.js';

interface Flags {
  readonly dataDir: string;
  readonly allowStaleDisk?: boolean;
  readonly yes?: boolean;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('recover')
    .description(
      'Start again from the data directory of one manager when the majority is gone for good. Shows what the directory has, and asks before it changes anything.',
    )
    .requiredOption(
      '--data-dir <directory>',
      'the data directory of the surviving manager, which must be stopped',
    )
    .option(
      '--allow-stale-disk',
      'use the directory even if it was rejected as an old copy, or its state has diverged',
    )
    .option('--yes', 'do not ask for confirmation')
    .addOption(jsonOption())
    .action(async ({ dataDir, allowStaleDisk, yes, json }: Flags) => {
      const recovery = await Recovery.open(dataDir);
      try {
        const { survivor } = recovery;
        if (json === true) printJson({ event: 'survivor', ...survivor });
        else print(formatSurvivor(survivor, dataDir));
        if (survivor.rejection !== null && allowStaleDisk !== true)
          throw new ConfigError(
            `${dataDir} was rejected as an old copy (${survivor.rejection.code}): recover from the disk of another manager. If none is left, add --allow-stale-disk. Nothing was changed`,
          );
        if (survivor.divergence !== null && allowStaleDisk !== true)
          throw new ConfigError(
            `the state in ${dataDir} differed from that of the majority at revision ${survivor.divergence.revision}, and has not changed since: recover from the disk of another manager. If none is left, add --allow-stale-disk. Nothing was changed`,
          );
        if (yes !== true && !(await confirm('Start again from this data?'))) {
          printStderr('nothing was changed');
          throw new ExitError(EXIT.failed);
        }
        const timeline = await recovery.begin(systemRandom);
        if (json === true) printJson({ event: 'recovered', timeline });
        else
          print(
            `Timeline ${timeline} has begun. Start the manager with the flags that it had: quorate manager --data-dir ${dataDir} --name ${survivor.name} --listen ${new URL(survivor.api).host}\nThen let the others join again, each with: quorate join ${new URL(survivor.api).host} --rejoin --data-dir DIRECTORY (add --token-file FILE if the cluster uses tokens)`,
          );
      } finally {
        await recovery.close();
      }
    });

function formatSurvivor(
  { clusterId, name, timeline, lastIndex, tasks, finished, nodes, others, rejection }: Survivor,
  dataDir: string,
): string {
  return [
    `${dataDir} is ${name} of cluster ${clusterId}, in timeline ${timeline}.`,
    `It has everything up to log entry ${lastIndex}: ${formatCount(tasks)} unfinished tasks, ${formatCount(finished)} finished tasks, ${formatCount(nodes)} nodes.`,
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
  ].join('\n');
}
