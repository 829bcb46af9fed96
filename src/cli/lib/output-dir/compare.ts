/** Compares an element in the cluster with what the output folder has of it. */
import { join } from 'node:path';
import type { Client } from '../../../client/client.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { type Element, type ElementRecord, type LogFlaw, readRecordIn } from './element.ts';
import { FAILED, type OutputFolder, removeFolder } from './folder.ts';

/**
 * What the folder has of an element.
 *
 * - whole, or a `LogFlaw`: the element is there.
 * - unneeded: it was skipped, or was cancelled before it started.
 * - unfinished: it has not ended.
 * - unavailable: its node does not respond.
 * - gone: its node has lost its files, or the cluster no longer has its task.
 * - blocked: something else has its name in the folder.
 */
export type Status =
  'whole' | LogFlaw | 'unneeded' | 'unfinished' | 'unavailable' | 'gone' | 'blocked';

export interface Entry extends Pick<Element, 'id' | 'state' | 'finishedAt' | 'nodeId'> {
  readonly status: Status;
  readonly isSkipped: boolean;
}

/** An element that has been written, and must be synced before it gets its name. */
export interface Fetched {
  readonly partial: string;
  readonly path: string;
  readonly record: ElementRecord;
}

export const isThere = (status: Status | undefined): boolean =>
  status === 'whole' || status === 'masked' || status === 'partial';

/** Removes what is outdated. Returns the element's status, or its task if that must be fetched. */
export async function compareElement(
  client: Client,
  folder: OutputFolder,
  element: Element,
): Promise<Status | TaskView> {
  const { id, state, finishedAt, startedAt, joined, name } = element;
  const stored = [name, `${FAILED}/${name}`].flatMap((path) => readRecord(folder, path, id) ?? []);
  const keepOnly = (kept: StoredElement | undefined): void => {
    for (const other of stored) if (other !== kept) folder.remove(other.path);
  };

  // The task has been deleted, and a saved failure may not have been its end.
  if (state === null) {
    const success = stored.find((record) => record.state === 'succeeded');
    return success === undefined ? 'gone' : toStatus(success);
  }
  if (finishedAt === null || (state === 'cancelled' && startedAt === null)) {
    keepOnly(undefined);
    return finishedAt === null ? 'unfinished' : 'unneeded';
  }

  // PERF: a command that attaches again needs no request for an element that is there.
  let current = stored.find((record) => record.finishedAt === finishedAt && record.state === state);
  if (current === undefined) {
    // A member that has joined another task through its unique key has that task's output.
    const task = await client.getTask(joined ?? id);
    current = stored.find((record) => isSameEnd(record, task));
    keepOnly(current);
    if (task.finishedAt === null) return 'unfinished';
    if (current === undefined) return task;
  }
  keepOnly(current);
  return toStatus(current);
}

export function placeElement(folder: OutputFolder, { partial, path, record }: Fetched): Status {
  if (folder.place(partial, path)) return toStatus(record);

  // Usually another command has been faster.
  removeFolder(partial);
  const other = readRecord(folder, path, record.id);
  return other !== null && isSameEnd(other, record) ? toStatus(other) : 'blocked';
}

function readRecord(folder: OutputFolder, path: string, id: string): StoredElement | null {
  const record = readRecordIn(join(folder.path, path));
  return record?.id === id ? { ...(record as ElementRecord), path } : null;
}

/** An element in the folder, and its path there. */
type StoredElement = ElementRecord & { readonly path: string };

const toStatus = ({ logFlaw }: ElementRecord): Status => logFlaw ?? 'whole';

const isSameEnd = (
  record: ElementRecord,
  { epoch, state }: Pick<TaskView, 'epoch' | 'state'>,
): boolean => record.epoch === epoch && record.state === state;
