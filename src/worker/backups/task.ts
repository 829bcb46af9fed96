import { must } from '../../model/util/invariant.ts';
import {
  createOutcome,
  type ExecutionOutcome,
  type Executor,
  type StopReason,
  stoppedOutcome,
} from '../executors/executor.ts';
import { AttemptOutput } from '../executors/output.ts';
import { AdvisedError, type VolumeTaskContext, type VolumeTaskHost } from './context.ts';
import { DumpInterruptedError, IdleDumpError } from './dump-errors.ts';

/**
 * Runs an attempt that backs up or restores volumes. No program of the user's runs outside an
 * instance.
 */
export function createVolumeTaskExecutor(host: VolumeTaskHost): Executor {
  return {
    start(assignment, hooks, resources) {
      const stopping = new AbortController();
      const privateOutput = new AttemptOutput();
      const context = { ...host, assignment, hooks, privateOutput, signal: stopping.signal };
      const isRestore = assignment.volumeTask === 'restore';
      let stopReason: StopReason | null = null;

      const run = async (): Promise<ExecutionOutcome> => {
        try {
          // Most workers never need this code, so they do not load it.
          if (isRestore) {
            const { restore } = await import('./restore.ts');
            await restore(context);
          } else {
            const { backUp } = await import('./backup.ts');
            await backUp(context, resources?.volumes?.[0]?.path as string);
          }

          await savePrivateOutput(context, { hasFailed: false });
          return createOutcome('succeeded', hooks.output.result());
        } catch (error) {
          const notice = await savePrivateOutput(context, { hasFailed: true });
          const output = hooks.output.result();
          if (stopReason !== null) return stoppedOutcome(stopReason, assignment.timeout, output);
          if (error instanceof DumpInterruptedError)
            return createOutcome('released', { ...output, error: error.message });
          // A failed restore is not retried. It has already repeated its failed requests, and
          // another attempt would keep the service down for longer.
          return createOutcome('failed', {
            ...output,
            nonRetryable: isRestore || error instanceof IdleDumpError,
            error: describeFailure(error as Error, notice),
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

function describeFailure(error: Error, notice: string | null): string {
  const reason = error.message.replaceAll('\n', ' ');
  const text = notice === null ? reason : `${reason}; ${notice}`;
  return error instanceof AdvisedError ? `${text}\n${error.advice}` : text;
}

/**
 * Saves the programs' output on this node, and writes a notice to the task's log that says where
 * the output is. Returns the notice, or null if there was no output.
 */
async function savePrivateOutput(
  { assignment, hooks, privateOutput, volumes, leader }: VolumeTaskContext,
  { hasFailed }: { readonly hasFailed: boolean },
): Promise<string | null> {
  const { output } = privateOutput.result();
  if (output === '') return null;

  const { taskId, run, volumeTask = 'backup' } = assignment;
  // The task's `run` is the command that a user would type, such as `quorate volumes backup NAME`.
  const volume = must(run.type === 'exec' ? run.argv.at(-1) : undefined, 'the task names a volume');
  let place: string;
  try {
    const { logs } = await volumes.openDirectory();
    const kind = hasFailed ? (`${volumeTask}-failed` as const) : volumeTask;
    const path = logs.write(volume, kind, `[the output of task ${taskId}]\n${output}`);
    place = `it is only in ${path} on node ${leader.nodeId}`;
  } catch (error) {
    place = `it is not shown, and it could not be saved on the node (${(error as Error).message})`;
  }

  const notice = `the programs' output may quote your data, so ${place}`;
  hooks.output.write('stdout', Buffer.from(`${notice}\n`));
  return notice;
}
