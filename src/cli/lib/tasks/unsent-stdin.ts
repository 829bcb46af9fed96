/**
 * `quorate run -- gzip < data` must fail, instead of compressing nothing. So if our stdin may have
 * input that is not sent, a program gets a stdin that cannot be read.
 *
 * Our stdin is only looked at, because reading it would take the lines of a loop with `while read`.
 * A pipe therefore looks the same with data as under cron, where it is empty.
 */
import { fstatSync } from 'node:fs';
import { mapTasks } from '../../../client/short-forms.ts';
import { withoutUnreadableStdin } from '../../../model/tasks/archive.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { TaskRequest } from '../../../protocol/schemas/task-requests.ts';
import type { WorkflowRequest } from '../../../protocol/schemas/workflows.ts';
import { EXIT } from '../../../terminal/exit.ts';
import { printStderr } from '../../../terminal/output.ts';
import type { FlagValues } from '../flags/from-options.ts';

type Job = TaskRequest | WorkflowRequest;
type Run = TaskRequest['run'];

export const isStdinPath = (path: unknown): boolean => path === '-' || path === '/dev/stdin';

/** A workflow's file has not been validated yet, so its tasks may have any shape. */
const listRuns = (job: Job): Run[] =>
  ('tasks' in job ? job.tasks : [job]).flatMap((task) => task?.run ?? []);

function mapPrograms<Work extends Job>(job: Work, convert: (run: Run) => object): Work {
  const convertTask = (task: TaskRequest) =>
    task?.run?.type === 'exec' ? ({ ...task, run: convert(task.run) } as TaskRequest) : task;
  return ('tasks' in job ? mapTasks(job, convertTask) : convertTask(job)) as Work;
}

const hasUnreadableStdin = (job: Job): boolean =>
  listRuns(job).some((run) => run.type === 'exec' && run.stdin === 'unreadable');

function findUnsentStdin({ stdin, file, eachLine }: FlagValues): 'file' | 'pipe' | null {
  if (stdin === true || isStdinPath(file) || isStdinPath(eachLine)) return null;
  const stats = fstatSync(0);
  if (stats.isFile()) return stats.size > 0 ? 'file' : null;
  return stats.isFIFO() || stats.isSocket() ? 'pipe' : null;
}

const getAdvice = (job: Job): string =>
  'tasks' in job ? 'send a file with --send' : 'add --stdin';

/** No engine can make a container's stdin unreadable, and some programs ignore a failed read. */
export function noteUnsentStdin(job: Job, flags: FlagValues): void {
  const unsent = findUnsentStdin(flags);
  if (unsent === null || flags['quiet'] === true) return;

  const mayMissInput = listRuns(job).some(
    ({ type }) => type === 'container' || (type === 'exec' && unsent === 'file'),
  );
  if (mayMissInput) printStderr(`stdin is not sent: ${getAdvice(job)} if the command reads it`);
}

const withUnreadableStdin = <Work extends Job>(job: Work): Work =>
  mapPrograms(job, (run) => ({ stdin: 'unreadable', ...run }));

/** People expect the line as an argument, and `sha256sum` must then not hash an empty input. */
export const guardEachLine = <Work extends Job>(job: Work, { eachLine }: FlagValues): Work =>
  eachLine === undefined ? job : withUnreadableStdin(job);

/**
 * Makes the stdin of the job's programs unreadable, if ours is not sent. A pipe counts only if this
 * command waits for the job, because otherwise nobody would be told why a program has failed.
 */
export function guardStdin<Work extends Job>(
  job: Work,
  flags: FlagValues,
  { waits }: { readonly waits: boolean },
): Work {
  noteUnsentStdin(job, flags);
  const unsent = findUnsentStdin(flags);
  if (unsent === null || (unsent === 'pipe' && !waits)) return guardEachLine(job, flags);
  return withUnreadableStdin(job);
}

/**
 * Programs word the error of a read in many ways, so the hint follows each failure of their own. It
 * names /dev/null too, because --stdin would wait for ever on the open pipe of a parent process.
 */
export function explainUnreadableStdin(job: Job, flags: FlagValues, exitCode: number): void {
  const isOwnFailure =
    exitCode !== EXIT.ok && exitCode !== EXIT.outputFailed && exitCode < EXIT.timedOut;
  if (!isOwnFailure || !hasUnreadableStdin(job)) return;

  const advice =
    flags['eachLine'] === undefined
      ? `${getAdvice(job)}, or add </dev/null for an empty input`
      : `pass it the line, as in: sh -c 'gzip -c "$QUORATE_ARRAY_INPUT"'. Only --stdin gives it an input`;
  printStderr(`if the command has failed to read its stdin, ${advice}`);
}

/** Until its upgrade is finished, a cluster refuses an unreadable stdin, and gets the job without. */
export async function submitWithStdinFallback<Work extends Job, Result>(
  job: Work,
  submit: (job: Work) => Promise<Result>,
): Promise<Result> {
  try {
    return await submit(job);
  } catch (error) {
    const isTooEarly = error instanceof QuorateError && error.code === 'upgradeUnfinished';
    if (!isTooEarly || !hasUnreadableStdin(job)) throw error;
    return submit(mapPrograms(job, withoutUnreadableStdin));
  }
}
