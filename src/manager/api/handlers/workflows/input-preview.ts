import { NO_INPUT, type Task } from '../../../../model/task.ts';
import { readValue } from '../../../../model/tasks/payload.ts';
import { stringifyJson } from '../../../../model/util/json-numbers.ts';
import { workflowOf } from '../../../../model/workflow.ts';
import { inputOf, isBytes } from '../../../../shared/payload.ts';
import type { Replica } from '../../../replica/replica.ts';

const MAX_CHARS = 200;

/**
 * The beginning of a failed member's input, or null. PERF: other members get none, because reading
 * a large input takes long, and the command line lists all members again and again.
 */
export function previewInput(
  replica: Replica,
  workflow: Task,
  index: number,
  member: Task | null,
): string | null {
  if (member?.status.state !== 'failed' || member.status.isErased) return null;

  // The inputs of programs are stored with their array.
  const text =
    member.run.type === 'handler'
      ? formatInput(replica, member)
      : workflowOf(workflow)?.inputs?.[index];
  return typeof text === 'string' ? text.slice(0, MAX_CHARS).toWellFormed() : null;
}

function formatInput(replica: Replica, task: Task): string | null {
  const { input, own } = replica.readTexts(task);
  if (input === NO_INPUT || own.links?.isDigest) return null;

  const payload = readValue(input, replica.readPayload);
  return isBytes(payload) ? `(${payload.length} bytes)` : stringifyJson(inputOf({ payload }));
}
