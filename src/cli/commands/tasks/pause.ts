import type { Command } from 'commander';
import type { PausesResponse } from '../../../protocol/schemas.js';
import { type ClusterFlags, clusterVerb, withClient } from '../../lib/command.js';
import { print, printJson, time } from '../../lib/output.js';
import { id } from '../../lib/parse.js';

interface Flags extends ClusterFlags {
  handler?: string;
}

/** Creates the verbs `pause` and `resume`. */
export const pausingVerb = (name: 'pause' | 'resume', description: string): Command =>
  clusterVerb(name, description)
    .option('--handler <name>', 'only tasks of this handler')
    .action(async (flags: Flags) => {
      const handler = flags.handler === undefined ? undefined : id(flags.handler, '--handler');
      await withClient(flags, async (client) => {
        const answer = await client[name](handler);
        if (flags.json === true) printJson(answer);
        else print(pausesText(answer));
      });
    });

export const command = (): Command =>
  pausingVerb('pause', 'Stop starting tasks. Running tasks continue, and new ones wait.');

function pausesText({ paused }: PausesResponse): string {
  if (paused.length === 0) return 'nothing is paused';
  return paused
    .map(
      ({ handler, pausedAt }) =>
        `${handler === null ? 'everything' : `handler ${handler}`} is paused since ${time(pausedAt)}`,
    )
    .join('\n');
}
