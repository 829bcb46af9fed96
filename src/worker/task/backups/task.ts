import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  type StopReason,
  stoppedOutcome,
} from '../../executors/executor.js';
import type { VolumeTaskHost } from './context.js';

/** Runs an attempt that backs up or restores volumes. No program of the user's runs outside an instance. */
export function createVolumeTaskExecutor(host: VolumeTaskHost): Executor {
  return {
    start(assignment, hooks, resources) {
      const stopping = new AbortController();
      const context = { ...host, assignment, hooks, signal: stopping.signal };
      const isRestore = assignment.volumeTask === 'restore';
      let stopReason: StopReason | null = null;
      const run = async (): Promise<ExecutionOutcome> => {
        try {
          // Most workers never need this code, so they do not load it.
          if (isRestore) await (await import('./restore.js')).restore(context);
          else
            await (await import('./backup.js')).backUp(
              context,
              resources?.volumes?.[0]?.path as string,
            );
          return createOutcome('succeeded', hooks.output.result());
        } catch (error) {
          const output = hooks.output.result();
          if (stopReason !== null) return stoppedOutcome(stopReason, assignment.timeout, output);
          // A restore has already repeated its requests, and another attempt would keep a service down.
          return createOutcome('failed', {
            ...output,
            error: (error as Error).message,
            nonRetryable: isRestore,
          });
        } finally {
          stopping.abort();
        }
      };
      return {
        done: run(),
        stop(reason) {
          stopReason ??= reason;
          stopping.abort();
        },
      };
    },
  };
}
