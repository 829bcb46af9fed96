import type { SubmitResult } from '../../protocol/schemas/task-requests.ts';
import { type Caller, isRejectedRepeat } from '../caller.ts';
import { withTaskId } from '../errors.ts';
import { unwrapSubmit } from './refused-repeat.ts';

export const TASK_ID_LENGTH = 24;

type Copy = { readonly id: string; readonly afterRollback?: true };

/** The client chooses the id of the copy, so that its own retries create only one task. */
export async function rerun(caller: Caller, id: string, copy: Copy): Promise<SubmitResult> {
  try {
    return await send(caller, id, copy);
  } catch (error) {
    throw withTaskId(error, copy.id);
  }
}

async function send(caller: Caller, id: string, copy: Copy): Promise<SubmitResult> {
  const result = await caller.execute('rerunTask', { params: { id }, body: copy });

  // A try without a response has created the copy, which has failed or was cancelled since.
  if (result.kind === 'rejected' && isRejectedRepeat(result, 'taskFinished'))
    return { id: copy.id, state: null, existing: true, revision: 0, error: null };

  return unwrapSubmit(`task ${copy.id}`, result);
}
