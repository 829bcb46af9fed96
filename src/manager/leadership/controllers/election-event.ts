import type { ManagerAction } from '../../../model/event-types.ts';
import { isVersionUnset } from '../../../model/versions.ts';
import type { Controller, ControllerContext } from './controller.ts';

/** Records a change of leader in the event log. A single manager's restart is no such change. */
export function electionEventController({ host, time }: ControllerContext): Controller {
  // Only the first leader of a new cluster finds a log without a cluster version.
  const isFirstLeader = isVersionUnset(host.state.version);
  let isDue = !isFirstLeader && host.voters().length > 1;
  return {
    intervalMs: 1000,
    *reconcile(_state, now) {
      if (!isDue) return;
      // After all managers were down, the event would get the time at which they went down.
      const isDateKnown = host.machines.clocks.date(host.voters(), now.monotonic) !== null;
      if (time.outageAt !== null && !isDateKnown) return;

      isDue = false;
      const action: ManagerAction = 'becomeLeader';
      yield { commands: [{ type: 'note', action, kind: 'manager', id: host.config.name }] };
    },
  };
}
