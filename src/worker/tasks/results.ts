import { isRequestAtFault } from '../../client/transport/response.js';
import type { HistoryPage } from '../../model/steps/history.js';
import { QuorateError } from '../../protocol/errors.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import type { ResultsPage } from '../../protocol/schemas/workflows.js';
import { type Clock, pause } from '../../shared/clock.js';
import { CALL_TIMEOUT_MS, type ConnectionPort } from '../connection/port.js';

const RETRY_MS = 250;

export interface ResultSource {
  readonly connection: ConnectionPort;
  /** The id of this worker's node. */
  readonly nodeId: string;
  readonly clock: Clock;
}

/** Fetches a page of the results of an attempt's dependencies or children. */
export function fetchResults(
  source: ResultSource,
  { taskId, epoch }: Assignment,
  cursor: string | null,
  signal: AbortSignal,
  children?: { readonly children: string } | { readonly failedChildren: number },
): Promise<ResultsPage> {
  const query = {
    task: taskId,
    epoch,
    ...children,
    ...(cursor === null ? null : { cursor }),
  };
  return callLeader(source, 'listResults', { query, body: null }, signal);
}

export function fetchHistory(
  source: ResultSource,
  { taskId, epoch }: Assignment,
  range: { readonly from: number; readonly valuesFrom?: number },
  signal: AbortSignal,
): Promise<HistoryPage> {
  const query = { task: taskId, epoch, ...range };
  return callLeader(source, 'readHistory', { query, body: null }, signal);
}

/**
 * Waits for a leader if there is none. Rejects when `signal` aborts, or with a QuorateError if the
 * leader's refusal `isFinal`, for example because the attempt is not current any more.
 */
export async function callLeader<Route extends 'listResults' | 'readHistory' | 'takeVolumeStep'>(
  { connection, nodeId, clock }: ResultSource,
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
