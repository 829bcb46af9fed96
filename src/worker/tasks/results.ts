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
  return readFromLeader(source, 'listResults', query, signal);
}

export const fetchHistory = (
  source: ResultSource,
  { taskId, epoch }: Assignment,
  range: { readonly from: number; readonly valuesFrom?: number },
  signal: AbortSignal,
): Promise<HistoryPage> =>
  readFromLeader(source, 'readHistory', { task: taskId, epoch, ...range }, signal);

/**
 * Waits for a leader if there is none. Rejects when `signal` aborts, or with a QuorateError if the
 * attempt is not current any more.
 */
async function readFromLeader<Route extends 'listResults' | 'readHistory'>(
  { connection, nodeId, clock }: ResultSource,
  route: Route,
  query: object,
  signal: AbortSignal,
) {
  const input = { params: { id: nodeId }, query, body: null } as never;
  for (;;) {
    signal.throwIfAborted();
    const leader = await connection.findLeader(RETRY_MS);
    if (leader !== null) {
      const limits = { timeoutMs: CALL_TIMEOUT_MS, signal };
      const result = await connection.call(leader, route, input, limits);
      if (result.kind === 'ok') return result.response;
      if (result.kind === 'rejected' && isRequestAtFault(result.problem.code))
        throw new QuorateError(result.problem.code, result.problem.detail);
    }
    await pause(clock, RETRY_MS, signal);
  }
}
