import { isRequestAtFault } from '../../client/transport/response.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { type Clock, pause } from '../../shared/clock.ts';
import { CALL_TIMEOUT_MS, type ConnectionPort } from './port.ts';

const RETRY_MS = 250;

export interface LeaderAccess {
  readonly connection: ConnectionPort;
  /** The id of this worker's node. */
  readonly nodeId: string;
  readonly clock: Clock;
}

/**
 * Waits for a leader if there is none. Rejects when `signal` aborts, or with a QuorateError if the
 * leader's refusal `isFinal`, for example because the attempt is not current any more.
 */
export async function callLeader<
  Route extends
    | 'listResults'
    | 'readArchive'
    | 'readHistory'
    | 'takeVolumeStep'
    | 'findDeletedLogs',
>(
  { connection, nodeId, clock }: LeaderAccess,
  route: Route,
  request: { readonly query: object; readonly body: object | null },
  signal: AbortSignal,
  { timeoutMs = CALL_TIMEOUT_MS, isFinal = isRequestAtFault } = {},
) {
  const input = { params: { id: nodeId }, ...request } as never;
  for (;;) {
    signal.throwIfAborted();
    const leader = await connection.findLeader(RETRY_MS);
    if (leader !== null) {
      const result = await connection.call(leader, route, input, { timeoutMs, signal });
      if (result.kind === 'ok') return result.response;
      if (result.kind === 'rejected' && isFinal(result.problem.code))
        throw new QuorateError(result.problem.code, result.problem.detail);
    }
    await pause(clock, RETRY_MS, signal);
  }
}
