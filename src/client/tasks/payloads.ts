/* Replaces the inputs of tasks by their payloads, which is the serialized form that is sent. */

import { type Compression, hasEncoding, type SerializedValue } from '../../model/tasks/payload.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';
import { encodeValue, toBrotli } from '../../shared/payload.ts';
import { copyOptions, copyRequest } from '../copy-request.ts';
import { mapTasks } from '../short-forms.ts';

/** Returns the task as it is sent, which no later change of the caller's objects can reach. */
export function prepareTask<Task extends object>(task: Task, compression: Compression): Task {
  const given = task as TaskRequest;
  const serialized = withPayload(given, compression);
  // PERF: serializing an input has copied the task and its `run` already.
  const isCopied = serialized !== given && serialized.run !== given.run;
  return (isCopied ? copyOptions(serialized) : copyRequest(serialized)) as Task;
}

/** Throws or rejects if a worker would reject the input of the task. */
export type CheckTask = (
  task: Pick<TaskRequest, 'run' | 'array'> | undefined,
) => Promise<unknown> | null;

/** Sends a schedule or workflow as it is now, when its `tasks` have passed `check`. */
export async function checkAndSend<Body, Result>(
  body: Body,
  tasks: readonly Parameters<CheckTask>[0][],
  check: CheckTask,
  send: (body: Body) => Promise<Result>,
): Promise<Result> {
  const checks: Promise<unknown>[] = [];
  for (const task of tasks) {
    const checking = check(task);
    if (checking === null) continue;
    // If a later task throws, nobody will await this check.
    checking.catch(() => {});
    checks.push(checking);
  }
  if (checks.length === 0) return send(body);

  const prepared = copyRequest(mapTasks(body, (task) => withPayload(task))) as Body;
  await Promise.all(checks);
  return send(prepared);
}

/**
 * Serializes the inputs of a handler. PERF: doing this early lets the garbage collector free the
 * input objects at once. Otherwise each collection would copy them until the response has arrived.
 */
export function withPayload(task: TaskRequest, compression: Compression = 'br'): TaskRequest {
  if (task?.run?.type !== 'handler') return task;
  const { input, ...run } = task.run;
  try {
    if (input != null && run.payload === undefined)
      return { ...task, run: Object.assign(run, { payload: serialize(input, compression) }) };
    if (task.array?.inputs === undefined) return task;
    const { inputs, ...array } = task.array;
    return {
      ...task,
      array: { ...array, payloads: inputs.map((element) => serialize(element, 'br')) },
    };
  } catch {
    // Leave the task as it is. The error will be reported when the request is sent.
    return task;
  }
}

const serialize = (input: unknown, compression: Compression): SerializedValue =>
  encodeValue(input, { compression }) ?? 'null';

/** Returns the same task for a cluster that does not accept zstd, or `task` itself if it has none. */
export function withoutZstd<Task extends TaskRequest>(task: Task): Task {
  const { run } = task;
  if (run?.type !== 'handler' || !hasEncoding(run.payload, 'zstd')) return task;
  return { ...task, run: { ...run, payload: toBrotli(run.payload) } };
}

/** The usual size of a handler's task without its input. */
const OPTIONS_BYTES = 256;

/** The approximate size in a request of a task that has passed `withPayload`. */
export function estimateBytes(task: TaskRequest): number {
  try {
    if (task.run.type !== 'handler' || task.array !== undefined) return JSON.stringify(task).length;
    const { payload = '' } = task.run;
    return OPTIONS_BYTES + (typeof payload === 'string' ? payload : payload.data).length;
  } catch {
    return OPTIONS_BYTES;
  }
}
