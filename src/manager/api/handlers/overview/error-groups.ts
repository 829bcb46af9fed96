import type { ErrorGroupView } from '../../../../protocol/overview-schemas.js';
import type { TaskSnapshot } from '../../../../cluster/queries/views.js';

const TEXT_MAX = 300;

/** The parts that differ between similar errors: ids, hashes, quoted names, times and numbers. */
const VARIABLE_PARTS =
  /[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}|\b(?=[a-f]*\d)[0-9a-f]{8,}\b|"[^"]*"|'[^']*'|`[^`]*`|\d+(?:[.:,]\d+)*/gi;

export const alike = (text: string): string => text.replace(VARIABLE_PARTS, '…');

/**
 * What a failed task ran, and why it failed. `how` is not generalized, because exit codes and
 * signals must stay different.
 */
export function failureOf({ run, result, attempts }: TaskSnapshot): {
  readonly what: string;
  readonly how: string;
  readonly text: string;
} {
  const what =
    run.type === 'handler'
      ? run.name
      : ((run.type === 'container' ? run.image : run.argv[0])?.split('/').at(-1) ?? '');
  const last = attempts.at(-1);
  const thrown = result?.errors[0];
  if (thrown !== undefined)
    return {
      what,
      how: typeof thrown.code === 'string' ? thrown.code : thrown.name,
      text: line(thrown.message),
    };
  if (last !== undefined && last.outcome !== 'failed')
    return { what, how: last.outcome ?? 'failed', text: line(last.reason ?? result?.error ?? '') };
  if (result?.signal != null) return { what, how: result.signal, text: lastLine(result.output) };
  if (result?.exitCode != null)
    return { what, how: `exit code ${result.exitCode}`, text: lastLine(result.output) };
  return { what, how: 'failed', text: line(result?.error ?? last?.reason ?? '') };
}

const line = (text: string): string => (text.trim().split('\n', 1)[0] ?? '').slice(0, TEXT_MAX);
/** The last line of a program's output usually says why it failed. */
const lastLine = (output: string): string =>
  output.slice(-4096).trimEnd().split('\n').at(-1)?.trim().slice(0, TEXT_MAX) ?? '';

/** Groups tasks with similar errors. `tasks` must be sorted by their end, newest first. */
export function familiesOf(tasks: readonly TaskSnapshot[]): ErrorGroupView[] {
  const families = new Map<string, ErrorGroupView>();
  for (const task of tasks) {
    const { what, how, text } = failureOf(task);
    const said = (words: string): string => (words === '' ? how : `${how}: ${words}`);
    const error = said(alike(text));
    const endedMs = task.finishedAt ?? task.submittedAt;
    const key = `${what}\n${error}`;
    const family = families.get(key);
    if (family === undefined)
      families.set(key, {
        what,
        error,
        sample: said(text),
        count: 1,
        firstSeenAt: endedMs,
        lastSeenAt: endedMs,
        ids: [task.id],
      });
    else {
      family.count++;
      family.firstSeenAt = Math.min(family.firstSeenAt, endedMs);
      family.lastSeenAt = Math.max(family.lastSeenAt, endedMs);
      family.ids.push(task.id);
    }
  }
  return [...families.values()];
}
