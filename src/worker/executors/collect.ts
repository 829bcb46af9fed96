/**
 * Collects the files of a program or container that has ended.
 *
 * Suppose that the task has the pattern `out/*.csv`. Its executor looks through the working
 * directory (exec/collect.ts, docker/collect.ts), and asks a `FileSelection` about each entry. The
 * selected files go into an archive on this node, and only then has the attempt succeeded.
 *
 * After a failure, the node keeps whatever is there, such as a test's report. Nothing that goes
 * wrong with those files changes the outcome.
 */
import { formatFirst } from '../../model/text/counts.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import type { FolderEntries } from '../../shared/folder-archive.ts';
import { codedFailure, type ExecutionOutcome, type ExecutorHooks, withOutput } from './executor.ts';
import { FileSelection, type Origin } from './file-selection.ts';

/** The stop of an attempt that has timed out has ended its requests, so a failure has its own limit. */
const READ_SENT_MS = 30_000;
const MAX_NAMED_LINKS = 10;

export const getPatterns = ({ run }: Assignment): readonly string[] =>
  ('collect' in run && run.collect) || [];

/** The working directory of an attempt. */
interface Source extends Omit<Origin, 'readSent'> {
  readonly patterns: readonly string[];
  /** Yields the files that the selection selects. */
  read(selection: FileSelection): FolderEntries;
  /** Whether the caller will collect a success again after this error. */
  isOutage?(error: unknown): boolean;
}

/** An attempt that was cancelled or released has nothing that anybody waits for. */
export const mayHaveFiles = ({ state }: ExecutionOutcome): boolean =>
  state === 'succeeded' || state === 'failed' || state === 'timedOut';

/** Adds the files to an outcome. A success without all its files becomes a failure. */
export async function collectFiles(
  outcome: ExecutionOutcome,
  source: Source,
  hooks: ExecutorHooks,
): Promise<ExecutionOutcome> {
  if (outcome.state !== 'succeeded') return collectFailure(outcome, source, hooks);

  try {
    return await collectSuccess(outcome, source, hooks);
  } catch (error) {
    if (source.isOutage?.(error)) throw error;
    const { payload: _payload, ...fields } = outcome.result;
    const failure = codedFailure('collectFailed', (error as Error).message, fields);
    return collectFailure(failure, source, hooks);
  }
}

async function collectSuccess(success: ExecutionOutcome, source: Source, hooks: ExecutorHooks) {
  const readSent = () => hooks.readSent?.() ?? [];
  const selection = new FileSelection(source.patterns, { ...source, readSent });
  async function* readAll() {
    yield* source.read(selection);
    selection.checkComplete();
  }

  const outcome = await withFiles(success, hooks, readAll());
  if (selection.newLinks.length === 0) return outcome;
  const links = formatFirst(selection.newLinks, MAX_NAMED_LINKS);
  return withNotice(outcome, hooks, `links to collected files were left out: ${links}`);
}

async function collectFailure(failure: ExecutionOutcome, source: Source, hooks: ExecutorHooks) {
  const readSent = () => hooks.readSent?.(AbortSignal.timeout(READ_SENT_MS)) ?? [];
  const selection = new FileSelection(source.patterns, { ...source, readSent });
  const noFiles = new Error('an empty archive is not worth storing');
  async function* readAny() {
    yield* source.read(selection);
    if (selection.isEmpty) throw noFiles;
  }

  return withFiles(failure, hooks, readAny()).catch((error: Error) =>
    error === noFiles
      ? failure
      : withNotice(failure, hooks, `no files were kept: ${error.message}`),
  );
}

async function withFiles(
  outcome: ExecutionOutcome,
  { storeFiles }: ExecutorHooks,
  entries: FolderEntries,
): Promise<ExecutionOutcome> {
  if (storeFiles === undefined) throw new Error('this worker keeps no files');
  const files = await storeFiles(entries, outcome.state !== 'succeeded');
  return { ...outcome, result: { ...outcome.result, files } };
}

function withNotice(outcome: ExecutionOutcome, { output }: ExecutorHooks, notice: string) {
  output.write('stderr', Buffer.from(`quorate: ${notice}\n`));
  return withOutput(outcome, output);
}
