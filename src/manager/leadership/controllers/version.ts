import { nextVersionCommand, raiseVersion } from '../../../cluster/commands/versions.js';
import { getNewestVersion } from '../../../model/versions.js';
import type { Controller, ControllerContext } from './controller.js';

/** Raises or confirms the version of the cluster when the managers' builds allow it. */
export const versionController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile({ version, revision }, now) {
    const managers = host.versionsKnown();
    const newest = getNewestVersion(host.versions);
    // A new cluster gets the newest version at once, because it has no older release to roll back
    // to.
    const isNew =
      revision === 0 &&
      version.number < newest &&
      managers.every((each) => (each.version ?? newest) >= newest);
    const command = isNew
      ? raiseVersion(newest, host.versions)
      : nextVersionCommand(
          version,
          managers,
          host.versions,
          now.cluster,
          host.config.timing.upgradeAfterMs,
        );
    if (command === null) return;

    host.logger.log('info', 'the version of the cluster changes', { ...command });
    yield { commands: [command] };
  },
});
