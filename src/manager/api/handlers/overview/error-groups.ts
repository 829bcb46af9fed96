import type { ErrorGroupView } from '../../../../protocol/overview-schemas.js';
import type { TaskSnapshot } from '../../../../cluster/queries/views.js';

const MAX_TEXT_LENGTH = 300;

/** The parts that differ between similar errors: ids, hashes, quoted names, times and numbers. */
const VARIABLE_PARTS =
  /[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}|\b(?=[a-f]*\d)[0-9a-f]{8,}\b|"[^"]*"|'[^']*'|`[^`]*`|\d+(?:[.:,]\d+)*/gi;

export const normalizeError = (text: string): string => text.replace(VARIABLE_PARTS, '…');

/** What a task ran and why it failed. `cause` is not normalized, so exit codes stay distinct. */
export function describeFailure({ run, result, attempts }: TaskSnapshot): {
  readonly what: string;
  readonly cause: string;
  readonly text: string;
} {
  const subject =
    run.type === 'handler'
      ? run.name
      : ((run.type === 'container' ? run.image : run.argv[0])?.split('/').at(-1) ?? '');
  const last = attempts.at(-1);
  const thrown = result?.errors[0];
  if (thrown !== undefined)
    return {
      what: subject,
      cause: typeof thrown.code === 'string' ? thrown.code : thrown.name,
      text: firstLine(thrown.message),
    };
  if (last !== undefined && last.outcome !== 'failed')
    return {
      what: subject,
      cause: last.outcome ?? 'failed',
      text: firstLine(last.reason ?? result?.error ?? ''),
    };
  if (result?.signal != null)
    return { what: subject, cause: result.signal, text: lastLine(result.output) };
  if (result?.exitCode != null)
    return { what: subject, cause: `exit code ${result.exitCode}`, text: lastLine(result.output) };
  return { what: subject, cause: 'failed', text: firstLine(result?.error ?? last?.reason ?? '') };
}

const firstLine = (text: string): string =>
  (text.trim().split('\n', 1)[0] ?? '').slice(0, MAX_TEXT_LENGTH);
/** The last line of a program's output usually says why it failed. */
const lastLine = (output: string): string =>
  output.slice(-4096).trimEnd().split('\n').at(-1)?.trim().slice(0, MAX_TEXT_LENGTH) ?? '';

/** Groups tasks with similar errors. `tasks` must be sorted by their end, newest first. */
export function groupErrors(tasks: readonly TaskSnapshot[]): ErrorGroupView[] {
  const groups = new Map<string, ErrorGroupView>();
  for (const task of tasks) {
    const { what: subject, cause, text } = describeFailure(task);
    const withCause = (message: string): string =>
      message === '' ? cause : `${cause}: ${message}`;
    const error = withCause(normalizeError(text));
    const finishedAt = task.finishedAt ?? task.submittedAt;
    const key = `${subject}\n${error}`;
    const group = groups.get(key);
    if (group === undefined)
      groups.set(key, {
        what: subject,
        error,
        sample: withCause(text),
        count: 1,
        firstSeenAt: finishedAt,
        lastSeenAt: finishedAt,
        ids: [task.id],
      });
    else {
      group.count++;
      group.firstSeenAt = Math.min(group.firstSeenAt, finishedAt);
      group.lastSeenAt = Math.max(group.lastSeenAt, finishedAt);
      group.ids.push(task.id);
    }
  }
  return [...groups.values()];
}
