import { NO_INPUT, type Task } from '../../../../model/task.ts';
import { readValue } from '../../../../model/tasks/payload.ts';
import { stringifyJson } from '../../../../model/util/json-numbers.ts';
import { isBytes } from '../../../../shared/payload.ts';
import { inputOf } from '../../../../shared/payload-queries.ts';
import type { Replica } from '../../../replica/replica.ts';

const MAX_CHARS = 200;

/**
 * The beginning of the input of a failed handler, or null. PERF: other members get none, because
 * reading a large input takes long, and the command line lists all members again and again.
 */
export function previewInput(replica: Replica, member: Task | null): string | null {
  if (member?.status.state !== 'failed' || member.run.type !== 'handler') return null;

  const { input, own } = replica.readTexts(member);
  const isDeleted = member.status.isErased || own.links?.isDigest;
  if (input === NO_INPUT || isDeleted) return null;

  const payload = readValue(input, replica.readPayload);
  if (isBytes(payload)) return `(${payload.length} bytes)`;
  return stringifyJson(inputOf({ payload })).slice(0, MAX_CHARS).toWellFormed();
}
