/** Fetches what one finished task has left: its stdout and stderr, its files, and task.json. */
import { closeSync, openSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Client } from '../../../client/client.ts';
import { unpackArchive } from '../../../client/tasks/files.ts';
import type { LogChunk } from '../../../client/tasks/logs.ts';
import { splitByStream } from '../../../client/tasks/output.ts';
import type { CollectedFiles } from '../../../model/task.ts';
import { stringifyJson } from '../../../model/util/json-numbers.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import type { WorkflowTask } from '../../../protocol/schemas/workflows.ts';
import { tryParseObject, tryReadFile } from '../../../shared/try-read.ts';

const RECORD_FILE = 'task.json';
export const FILES_FOLDER = 'files';

/** A task of a job. A job that is a single task has one element. */
export interface Element
  extends Pick<WorkflowTask, 'id' | 'state' | 'finishedAt' | 'startedAt' | 'nodeId'>,
    Partial<Pick<WorkflowTask, 'input' | 'matrix' | 'joined' | 'skipped'>> {
  /** Its path in the output folder. */
  readonly name: string;
}

/**
 * How the saved log differs from what the program wrote. Such a file has this word as its suffix, as
 * in `stdout.masked`, so that no script takes it for the real thing.
 */
export type LogFlaw = 'masked' | 'partial';

/** The fields of task.json by which a later command recognizes the element. */
export interface ElementRecord extends Pick<TaskView, 'id' | 'state' | 'epoch' | 'finishedAt'> {
  readonly logFlaw: LogFlaw | null;
  readonly files?: CollectedFiles | undefined;
}

export const readRecordIn = (directory: string): Partial<ElementRecord> | null =>
  tryParseObject<ElementRecord>(tryReadFile(join(directory, RECORD_FILE)));

const isHandler = ({ run }: TaskView): boolean => (run as { type: string }).type === 'handler';

/** The cluster keeps a short log whole. A handler can have more in the logs of its earlier runs. */
function hasLogInResult(task: TaskView): boolean {
  const { result } = task;
  if (result === null || result.outputOffset > 0 || isHandler(task)) return false;
  return result.exitCode !== null || result.signal !== null;
}

/**
 * Writes an element into an empty folder, apart from the files of a failure, and returns its record.
 * @throws QuorateError filesUnavailable if the node of a success does not respond, and filesGone.
 */
export async function writeElement(
  client: Client,
  element: Element,
  task: TaskView,
  directory: string,
  signal: AbortSignal,
): Promise<ElementRecord> {
  const { id, run } = task;
  const { files } = task.result ?? {};
  if (task.state === 'succeeded' && files !== undefined)
    await unpackArchive(id, client.readFiles(id, { signal }), join(directory, FILES_FOLDER));

  const logFlaw = await writeLog(client, task, directory, signal);
  const flawedStreams = logFlaw === 'partial' ? ['stdout', 'stderr'] : ['stdout'];
  for (const stream of logFlaw ? flawedStreams : [])
    renameSync(join(directory, stream), join(directory, `${stream}.${logFlaw}`));

  const { state, nodeId, attempt, epoch, finishedAt } = task;
  const { exitCode = null, error = null, value = null, payload } = task.result ?? {};
  const record = {
    id: element.id,
    input: element.input ?? (run as { input?: unknown }).input,
    matrix: element.matrix,
    ...{ state, exitCode, error, value, payload, files, logFlaw },
    ...{ nodeId, attempt, epoch, startedAt: element.startedAt, finishedAt },
  };
  writeFileSync(join(directory, RECORD_FILE), `${stringifyJson(record, 2)}\n`);
  return record;
}

/** Writes the output of the task's last attempt. */
async function writeLog(
  client: Client,
  task: TaskView,
  directory: string,
  signal: AbortSignal,
): Promise<LogFlaw | null> {
  const { id, result, state, nodeId } = task;
  using open = new DisposableStack();
  const files = {
    stdout: open.adopt(openSync(join(directory, 'stdout'), 'wx'), closeSync),
    stderr: open.adopt(openSync(join(directory, 'stderr'), 'wx'), closeSync),
  };

  const chunks: Iterable<LogPiece> | AsyncIterable<LogPiece> =
    result !== null && hasLogInResult(task) ? splitByStream(result) : client.logs(id, { signal });
  let hasNotice = false;
  let hasGap = result?.outputHasGap === true;
  for await (const { stream, bytes, epoch = task.epoch, skipped = 0, missing = null } of chunks) {
    // Somebody has retried the task meanwhile.
    if (epoch > task.epoch) break;
    // A success can wait for its node. The end of a failure's log is useful at once.
    if (hasNotice && skipped > 0 && state === 'succeeded')
      throw new QuorateError('filesUnavailable', `node ${nodeId} has the log of task ${id}`);

    hasNotice = missing !== null;
    hasGap ||= hasNotice || skipped > 0;
    writeFileSync(files[stream], bytes);
  }

  if (hasGap) return 'partial';
  return result?.stdoutMasked ? 'masked' : null;
}

type LogPiece = Pick<LogChunk, 'stream' | 'bytes'> & Partial<LogChunk>;
