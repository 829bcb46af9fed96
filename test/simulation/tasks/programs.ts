import { KILL_MARGIN_MS } from '../../../src/model/tasks/lease.ts';
import type { TaskRequest } from '../../../src/protocol/schemas/task-requests.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  stoppedState,
} from '../../../src/worker/executors/executor.ts';
import type { SimRandom } from '../../support/simulated/random.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import type { World } from '../world/world.ts';

/** An exclusive program that runs for `ms`. Those with the same key must not overlap. */
export const exclusiveProgram = (key: string, ms: number, leaseDuration: number) =>
  ({
    run: { type: 'exec', argv: ['work', key, String(ms)] },
    exclusive: true,
    leaseDuration,
  }) satisfies TaskRequest;

/**
 * Runs programs as a machine does: they ignore the stop signal, and go on while their worker is
 * paused or dead. Then only the watchdog ends them, and it takes up to the whole margin for that.
 */
export function simulatePrograms(
  world: Pick<World, 'scheduler' | 'exclusive'>,
  process: Process,
  nodeId: string,
  random: SimRandom,
): Executor {
  const { scheduler, exclusive } = world;
  return {
    start({ taskId, epoch, run: program }, _, resources) {
      const [, key = '', ms] = program.type === 'exec' ? program.argv : [];
      const run = { taskId, epoch, nodeId, key };
      try {
        exclusive.started(run);
      } catch (error) {
        scheduler.breakWith(error);
      }

      let resolve: (outcome: ExecutionOutcome) => void;
      const done = new Promise<ExecutionOutcome>((settle) => {
        resolve = settle;
      });
      const end = (state: ExecutionOutcome['state']): boolean => {
        process.at(0, 'program ended', () => resolve(createOutcome(state, {})));
        return exclusive.running.delete(run);
      };

      const watch = (): void => {
        if (!exclusive.running.has(run)) return;
        const remainingMs = resources?.lease?.remainingMs as number;
        if (remainingMs > 0) scheduler.at(remainingMs / 2 + 1, null, 'watchdog', watch);
        else
          scheduler.at(random.pick([0, KILL_MARGIN_MS - 10]), null, 'SIGKILL', () => {
            if (end('failed')) exclusive.stats.killed++;
          });
      };
      watch();

      scheduler.at(Number(ms), null, 'program', () => end('succeeded'));
      return {
        done,
        stop: (reason, graceMs) =>
          void process.clock.after(graceMs, () => end(stoppedState(reason))),
      };
    },
  };
}
