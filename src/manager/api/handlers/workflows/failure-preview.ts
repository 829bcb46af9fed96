import { failureView } from '../../../../cluster/queries/views.ts';
import { NO_INPUT, type Task } from '../../../../model/task.ts';
import { readValue } from '../../../../model/tasks/payload.ts';
import { stringifyJson } from '../../../../model/util/json-numbers.ts';
import { isBytes } from '../../../../shared/payload.ts';
import { inputOf } from '../../../../shared/payload-queries.ts';
import type { Replica } from '../../../replica/replica.ts';
import { describeFailure, isRootFailure } from '../failures/fingerprint.ts';

const MAX_CHARS = 200;

/**
 * The beginning of a failed handler's input, or the error that a failed program has printed. PERF:
 * other members get neither, because reading a large input takes long, and the command line lists
 * all members again and again.
 */
export function previewFailure(replica: Replica, member: Task | null) {
  if (member?.status.state !== 'failed' || member.status.isErased) return null;

  if (member.run.type !== 'handler') {
    if (!isRootFailure(member)) return null;
    const { summary } = describeFailure(
      failureView(replica.readTexts(member), replica.readPayload),
    );
    return { diagnosis: summary };
  }

  const { input, own } = replica.readTexts(member);
  if (input === NO_INPUT || own.links?.isDigest) return null;

  const payload = readValue(input, replica.readPayload);
  if (isBytes(payload)) return { inputPreview: `(${payload.length} bytes)` };
  return { inputPreview: stringifyJson(inputOf({ payload })).slice(0, MAX_CHARS).toWellFormed() };
}
