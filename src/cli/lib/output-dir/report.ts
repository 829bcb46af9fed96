/** Tells the user what the output folder lacks, and what to do about it. */
import { join } from 'node:path';
import type { Client } from '../../../client/client.ts';
import { formatFirst, formatNames, pluralize } from '../../../model/text/counts.ts';
import { shell } from '../../../model/text/shell.ts';
import { EXIT, formatErrorMessage, toErrorCode } from '../../../terminal/exit.ts';
import { printStderr } from '../../../terminal/output.ts';
import { type Entry, isThere, type Status } from './compare.ts';
import { FAILED, type OutputFolder } from './folder.ts';

const MAX_NAMED = 50;

/**
 * Says what is missing after the last round, and returns the exit code for a job that has
 * succeeded. With `asLog`, a log that is not a true copy is no error.
 */
export async function reportOutput(
  client: Client,
  folder: OutputFolder,
  entries: readonly Entry[],
  jobId: string,
  asLog: boolean,
): Promise<number> {
  const { path } = folder;
  const deleted = await listDeletedNodes(client, entries);
  const groups = Map.groupBy(entries, ({ status, nodeId }) =>
    status === 'unavailable' && deleted.has(nodeId) ? 'nodeDeleted' : status,
  );
  const wait = shell`quorate wait ${jobId} --output-dir ${path}`;

  let isIncomplete = false;
  for (const [status, group] of groups) {
    const problem = describeProblem(status, group, wait);
    if (problem === null) continue;
    const isError = !(asLog && isThere(group[0]?.status));
    const line = `${problem}. ${pluralize(group.length, 'task')}: ${formatFirst(group, MAX_NAMED, ({ id }) => id)}`;
    printStderr(isError ? formatErrorMessage('outputFailed', line) : line);
    isIncomplete ||= isError;
  }

  const failures = entries.filter(
    ({ state, isSkipped }) => state === 'failed' || (state === 'cancelled' && !isSkipped),
  );
  const savedFailures = failures.filter(({ status }) => isThere(status)).length;
  if (savedFailures > 0)
    printStderr(`${join(path, FAILED)} has ${pluralize(savedFailures, 'task')} without success`);

  // A workflow can succeed although a member with `allowFailure` has failed.
  if (failures.length > 0) return EXIT.failed;
  folder.removeFailedIfEmpty();
  return isIncomplete ? EXIT.outputFailed : EXIT.ok;
}

/** Names the failures that were saved without their files, and the first of the reasons. */
export function reportMissingFiles(errors: ReadonlyMap<string, Error>): void {
  const [first] = errors.values();
  if (first === undefined) return;
  const ids = formatFirst([...errors.keys()], MAX_NAMED);
  printStderr(`${FAILED} lacks the files of ${ids}: ${first.message}`);
}

/** A token that is limited to queues may not read nodes, and so finds none. */
async function listDeletedNodes(client: Client, entries: readonly Entry[]) {
  const silent = entries.filter(({ status }) => status === 'unavailable');
  const nodeIds = new Set(silent.map(({ nodeId }) => nodeId));
  for (const id of nodeIds) {
    const code = await client.nodes.get(id ?? '?').then(() => null, toErrorCode);
    if (code !== 'nodeNotFound') nodeIds.delete(id);
  }
  return nodeIds;
}

function describeProblem(
  status: Status | 'nodeDeleted',
  group: readonly Entry[],
  wait: string,
): string | null {
  const rerun = `run each task again, as with '${shell`quorate rerun ${group[0]?.id ?? ''}`}', and fetch that copy with 'quorate wait COPY --output-dir NEW_FOLDER'`;
  const nodes = formatNames('node', [...new Set(group.map(({ nodeId }) => nodeId ?? '?'))]);
  const asLog = 'If stdout is only a log, add --as-log';

  switch (status) {
    case 'whole':
    case 'unneeded':
      return null;
    case 'masked':
      return `a secret was replaced by *** in stdout, which is therefore named stdout.masked. ${asLog}`;
    case 'partial':
      return `a part of the log is lost, so its files are named stdout.partial and stderr.partial. ${asLog}`;
    case 'unfinished':
      return `output is missing, because tasks have been retried meanwhile: '${wait}' waits for them`;
    case 'unavailable':
      return `output is missing, because there is no response from ${nodes}: '${wait}' fetches it later. If a disk is gone, ${rerun}`;
    case 'nodeDeleted':
      // A worker that is stopped removes its node too.
      return `output is missing from ${nodes}, which the cluster no longer has. If a worker returns with that name and disk, '${wait}' fetches it. Otherwise the output is gone: ${rerun}`;
    case 'gone':
      return `output is missing, because it has expired, or was lost or deleted: ${rerun}`;
    case 'blocked':
      return `output is missing, because the folder has something else under its name: remove that, and run '${wait}'`;
  }
}
