/** Marks the commands that must take effect only once, even if their call is repeated. */

import type { Call, RecordedCall } from '../../../model/repeated-call.ts';
import type { Replica } from '../../replica/replica.ts';
import { toCallerKey } from '../../shared/roles.ts';
import type { CallContext } from '../api.ts';

/**
 * Returns what the request's command needs as its `call` (model/repeated-call.ts). `subject` says
 * what the request does, as in `retry mail-7`. Returns undefined if the request has no id, as from
 * plain `curl`.
 */
export function identifyCall({ stamp, caller }: CallContext, subject: string): Call | undefined {
  if (stamp?.call == null) return undefined;
  return { key: `${toCallerKey(caller)} ${subject} ${stamp.call.id}` };
}

/** Returns the record of the call, if one of its tries has taken effect. */
export const findRecordedCall = (
  { state }: Replica,
  call: Call | undefined,
): RecordedCall | undefined => call && state.calls.byKey.get(call.key);
