import type { Command } from 'commander';
import type { ClusterVersionView } from '../../protocol/schemas/cluster.ts';
import { formatTime, printResult, printStderr } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';

export const command = (): Command =>
  createClusterCommand(
    'upgrade',
    'To see how far an upgrade has come, use quorate status.',
  ).addCommand(
    createClusterCommand(
      'finish',
      'Activate the newest cluster version that all managers support. After this, you cannot go back to the previous release.',
    ).action(async (flags: ClusterFlags) => {
      const version = await withClient(flags, async ({ cluster }) => {
        // This alert ends with the upgrade, so now is the last chance to show it.
        const alert = (await cluster.getAlerts()).find(
          ({ code }) => code === 'sharedGroupsUpcoming',
        );
        if (alert !== undefined) printStderr(`warning: ${alert.text}`);
        return cluster.finishUpgrade();
      });
      printResult(flags, version, formatClusterVersion);
    }),
  );

/** Describes the cluster version, or until when a rollback to the old release is possible. */
export const formatClusterVersion = ({ number, release, next }: ClusterVersionView): string =>
  next === null
    ? `cluster version ${number}, for release ${release} and newer`
    : `release ${release} can come back until ${formatTime(next.at)}. Then cluster version ${next.number} takes effect. Sooner: quorate upgrade finish`;
