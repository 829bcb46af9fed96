/**
 * Pauses and resumes a queue, or the whole cluster if no queue is named. A resume with `after`
 * continues only the group that has halted at that failed task.
 */

import { scopeOf } from '../../../../model/access/scope.js';
import { taskId } from '../../../../model/ids.js';
import { fieldError } from '../../../../protocol/errors.js';
import type { BodyOf } from '../../../../protocol/http.js';
import type { PausesResponse } from '../../../../protocol/schemas/cluster.js';
import { listPauses } from '../../../summaries/pauses.js';
import { type CallContext, implement } from '../../api.js';
import type { HandlersOptions } from '../options.js';
import { proposeOrThrow } from '../propose.js';
import { identifyCall } from '../repeated-calls.js';

export function pauseHandlers({ replica }: HandlersOptions) {
  const change = async (
    type: 'pause' | 'resume',
    { queue, after }: BodyOf<'resume'>,
    context: CallContext,
  ): Promise<PausesResponse> => {
    if (after !== undefined && queue === undefined)
      throw fieldError(['queue'], 'is required with after');
    const haltedTask = after !== undefined && { after: taskId(after) };
    const { caller } = context;
    const call = identifyCall(context, `${type} ${queue ?? ''}`);
    const command = { type, queue: queue ?? null, ...haltedTask, ...(call && { call }) };
    await proposeOrThrow(replica, command, caller);
    return { paused: listPauses(replica.state, scopeOf(caller)) };
  };

  return implement({
    pause: ({ body }, context) => change('pause', body, context),
    resume: ({ body }, context) => change('resume', body, context),
  });
}
