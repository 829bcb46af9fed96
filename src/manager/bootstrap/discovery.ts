import { serverId } from '../../../raft/ids.js';
import type { Clock, Timer } from '../../clock.js';
import type { CallPort } from '../../protocol/transport.js';
import type { Members } from '../members/members.js';

const SEARCH_MS = 1000;
const ASK_TIMEOUT_MS = 1000;

export interface FinderOptions {
  /**
   * API addresses from --expect, where managers may be found that are not at their address in the
   * address book.
   */
  readonly addresses: readonly string[];
  readonly clusterId: string;
  readonly members: Members;
  readonly silentMs: (server: ReturnType<typeof serverId>) => number;
  readonly call: CallPort;
  readonly clock: Clock;
}

/**
 * Finds managers that moved to other addresses. Usually a moved manager connects to the others and
 * reports its address; when several move at once, nobody can. Asks only addresses at which no
 * manager is connected. The returned function stops it.
 */
export function findMoved({
  addresses,
  clusterId,
  members,
  silentMs,
  call,
  clock,
}: FinderOptions): () => void {
  let timer: Timer | null = null;
  let closed = false;
  const ask = async (address: string): Promise<void> => {
    const result = await call.call(
      address,
      'getManager',
      { params: {}, query: {}, body: null },
      { timeoutMs: ASK_TIMEOUT_MS },
    );
    if (
      result.kind !== 'ok' ||
      result.answer.clusterId !== clusterId ||
      result.answer.serverId === null
    )
      return;
    members.learnAddresses(serverId(result.answer.serverId), {
      peer: result.answer.peer,
      api: result.answer.api,
    });
  };
  const look = async (): Promise<void> => {
    const known = new Set(
      members.managers
        .filter(({ id }) => silentMs(id) === 0)
        .map(({ id }) => members.addressesOf(id)?.api),
    );
    await Promise.all(addresses.filter((address) => !known.has(address)).map(ask));
    if (!closed) timer = clock.after(SEARCH_MS, () => void look());
  };
  if (addresses.length > 0) timer = clock.after(SEARCH_MS, () => void look());
  return () => {
    closed = true;
    timer?.cancel();
  };
}
