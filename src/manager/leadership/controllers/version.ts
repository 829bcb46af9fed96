import { nextVersionCommand } from '../../../cluster/commands/versions.js';
import type { Controller, ControllerContext } from './controller.js';

/** Raises or confirms the version of the cluster when the managers' builds allow it. */
export const versionController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile({ version }, now) {
    const command = nextVersionCommand(
      version,
      host.versionsKnown(),
      host.versions,
      now.cluster,
      host.config.timing.upgradeAfterMs,
    );
    if (command === null) return;
    host.logger.log('info', 'the version of the cluster changes', { ...command });
    yield { commands: [command] };
  },
});
