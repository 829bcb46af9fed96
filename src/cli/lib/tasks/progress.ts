/** Tells the user of `quorate run` where the task is running, or why it is still pending. */
import type { Client } from '../../../client/client.ts';
import { getShownLimit } from '../../../model/tasks/attempts.ts';
import { shell } from '../../../model/text/shell.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { pause, systemClock } from '../../../shared/clock.ts';
import { formatErrorLine } from '../../../terminal/text.ts';
import { formatDependencies, formatProgress } from '../text/describe.ts';
import type { TaskBar } from './task-bar.ts';

const MIN_POLL_MS = 100;
const MAX_POLL_MS = 1000;

/**
 * Prints each state of the task until `finished` settles. Requests that fail, for example during a
 * failover, are ignored.
 */
export async function printStates(
  client: Client,
  taskId: string,
  finished: Promise<unknown>,
  report: (line: string) => void,
  bar: TaskBar | null = null,
): Promise<void> {
  const done = new AbortController();
  const end = (): void => done.abort();
  finished.then(end, end);

  let last = '';
  for (let waitMs = MIN_POLL_MS; ; waitMs = Math.min(waitMs * 1.5, MAX_POLL_MS)) {
    await pause(systemClock, waitMs, done.signal);
    if (done.signal.aborted) return;
    const task = await client.getTask(taskId).catch(() => null);
    if (done.signal.aborted) return;

    if (task === null || task.finishedAt !== null) continue;
    bar?.update(task);
    const line = formatTaskState(task);
    if (line === last) continue;
    last = line;

    const lacksReason = line === formatPending(task.id);
    const reason = lacksReason ? await findUnmetRequirement(client, task) : null;
    if (done.signal.aborted) return;
    report(reason ?? line);
  }
}

const formatPending = (taskId: string): string =>
  `${taskId} pending; '${shell`quorate explain ${taskId}`}' shows why`;

/** Describes a requirement of the task that no worker meets. Null if none is known. */
async function findUnmetRequirement(
  client: Client,
  { id, run, devices, secrets }: TaskView,
): Promise<string | null> {
  const { type, name } = run as { readonly type: string; readonly name?: string };
  const requested = Object.entries(devices).map(([kind, count]) => `${count} ${kind}`);
  // None of the reasons below can apply to such a task, so no request is needed.
  const isPlainProgram = type === 'exec' && requested.length === 0 && secrets.length === 0;
  if (isPlainProgram) return null;

  const nodes = (await client.explain(id).catch(() => null))?.nodes ?? [];
  const nobodyHas = (missing: string): boolean =>
    nodes.length > 0 && nodes.every(({ reasons }) => reasons.some(({ code }) => code === missing));
  if (nobodyHas('handlerMissing'))
    return `${id} pending: no worker has the handler ${name}; start one that has it`;
  if (nobodyHas('noContainers'))
    return `${id} pending: no worker runs containers; start one on a machine with Docker or Podman: quorate worker --allow container`;
  if (nobodyHas('secretMissing'))
    return `${id} pending: no worker has the secret ${secrets.join(' and ')}; put it into the --secrets directory of one`;
  if (nobodyHas('devicesInsufficient'))
    return `${id} pending: no worker offers ${requested.join(' and ')}; start one that does: quorate worker --device`;
  return null;
}

export function formatTaskState(task: TaskView): string {
  const where = `on ${task.nodeId ?? '?'} (attempt ${task.attempt} of ${getShownLimit(task)}, epoch ${task.epoch})`;
  if (task.state === 'assigned') return `${task.id} assigned ${where}`;
  if (task.state === 'running') {
    const progress = task.progress === null ? '' : ` ${formatProgress(task.progress)}`;
    return `${task.id} running ${where}${progress}`;
  }

  const lastAttempt = task.attempts.at(-1);
  if (task.pendingReason === 'dependency' && task.dependsOn !== undefined)
    return `${task.id} waits for ${formatDependencies(task.dependsOn)}`;
  if (task.pendingReason === 'suspended') {
    const reason = lastAttempt?.reason ? `: ${formatErrorLine(lastAttempt.reason)}` : '';
    return `${task.id} pending (suspended)${reason}`;
  }
  if (lastAttempt === undefined || lastAttempt.outcome === null) return formatPending(task.id);

  const reason = lastAttempt.reason === null ? '' : ` (${formatErrorLine(lastAttempt.reason)})`;
  return `${task.id} pending again: attempt ${lastAttempt.attempt} ended as ${lastAttempt.outcome}${reason}`;
}
