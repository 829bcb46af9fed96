import type { Command } from 'commander';
import type { ClusterVersionView } from '../../protocol/schemas/cluster.js';
import { type ClusterFlags, createClusterCommand, mergeFlags, withClient } from '../lib/command.js';
import { print, printJson, formatTime } from '../lib/output.js';

export const command = (): Command =>
  createClusterCommand(
    'upgrade',
    'Finish an upgrade of the managers. quorate status shows its progress.',
  ).addCommand(
    createClusterCommand(
      'finish',
      'Let the newest version that all managers know take effect now. The previous release cannot come back afterwards.',
    ).action(async (_flags: ClusterFlags, self: Command) => {
      const flags = mergeFlags(self);
      await withClient(flags, async (client) => {
        const version = await client.finishUpgrade();
        if (flags.json === true) printJson(version);
        else print(formatClusterVersion(version));
      });
    }),
  );

/** Describes the cluster version, or until when a rollback to the old release is possible. */
export const formatClusterVersion = ({ number, release, next }: ClusterVersionView): string =>
  next === null
    ? `cluster version ${number}, for release ${release} and newer`
    : `release ${release} can come back until ${formatTime(next.at)}. Then cluster version ${next.number} takes effect. Sooner: quorate upgrade finish`;
