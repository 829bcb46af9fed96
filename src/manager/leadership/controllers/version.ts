/**
 * The cluster's *version* selects the rules by which all managers apply commands, so it may rise
 * only as far as every manager's build allows. The first version of a new cluster is set by
 * replica/leader/role.ts.
 */
import { nextVersionCommand } from '../../../cluster/commands/cluster-version.ts';
import { isVersionUnset } from '../../../model/versions.ts';
import type { Controller, ControllerContext } from './controller.ts';

/** Raises or confirms the version of the cluster when the managers' builds allow it. */
export const versionController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile({ version }, now) {
    // The first version is still on its way through the log.
    if (isVersionUnset(version)) return;

    const command = nextVersionCommand(
      version,
      host.versionsKnown(),
      host.members.versions.own,
      now.cluster,
      host.config.timing.upgradeAfterMs,
    );
    if (command === null) return;

    host.logger.log('info', 'the version of the cluster changes', { ...command });
    yield { commands: [command] };
  },
});
