/**
 * The cluster's *version* selects the rules by which all managers apply commands, so it may rise
 * only as far as every manager's build allows. A new cluster begins at version 1, which is below
 * the oldest supported version (`isBeforeOldest`), and must be raised at once.
 */
import {
  nextVersionCommand,
  raiseVersion,
  type VersionReport,
} from '../../../cluster/commands/versions.js';
import {
  getNewestVersion,
  isBeforeOldest,
  OLDEST_VERSION,
  type Versions,
} from '../../../model/versions.js';
import type { Controller, ControllerContext } from './controller.js';

/** The newest version that all managers know, not counting those that have not connected yet. */
function chooseInitialVersion(managers: readonly VersionReport[], versions: Versions): number {
  const newest = getNewestVersion(versions);
  const common = Math.min(newest, ...managers.map(({ version }) => version ?? newest));
  return Math.max(common, OLDEST_VERSION.number);
}

/** Raises or confirms the version of the cluster when the managers' builds allow it. */
export const versionController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile({ version }, now) {
    const managers = host.versionsKnown();
    // A new cluster does not wait, because it has no older release to roll back to.
    const command = isBeforeOldest(version)
      ? raiseVersion(chooseInitialVersion(managers, host.versions), host.versions)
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

/**
 * Takes the place of a disabled `versionController`. A new cluster must leave version 1 even then,
 * because no task may be assigned at that version.
 */
export const oldestVersionController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile({ version }) {
    if (isBeforeOldest(version))
      yield { commands: [raiseVersion(OLDEST_VERSION.number, host.versions)] };
  },
});
