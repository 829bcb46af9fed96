import { taskId } from '../../../model/ids.js';
import { fieldError } from '../../../protocol/errors.js';
import type { PausesResponse } from '../../../protocol/schemas/cluster.js';
import { listPauses } from '../../summaries/pauses.js';
import { type CallContext, implement } from '../api.js';
import type { HandlersOptions } from './options.js';
import { proposeOrThrow } from './outcomes.js';

export function pauseHandlers({ replica }: HandlersOptions) {
  const change =
    (type: 'pause' | 'resume') =>
    async (
      {
        body: { queue, after },
      }: { readonly body: { readonly queue?: string; readonly after?: string } },
      { caller }: CallContext,
    ): Promise<PausesResponse> => {
      if (after !== undefined && queue === undefined)
        throw fieldError(['queue'], 'is required with after');
      const skipped = after !== undefined && { after: taskId(after) };
      await proposeOrThrow(replica, { type, queue: queue ?? null, ...skipped }, caller);
      return { paused: listPauses(replica.state, caller?.queues) };
    };
  return implement({ pause: change('pause'), resume: change('resume') });
}
