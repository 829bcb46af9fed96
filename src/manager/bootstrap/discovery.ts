import { serverId } from '../../../raft/ids.js';
import type { Transport } from '../../protocol/transport.js';
import { atNextPeriod, type Clock, type Timer } from '../../shared/clock.js';
import type { Members } from '../members/members.js';
import { NO_INPUT } from '../shared/calls.js';

const SEARCH_MS = 1000;
const REQUEST_TIMEOUT_MS = 1000;

export interface DiscoveryOptions {
  /** API addresses from --initial-cluster, probed for managers that have moved. */
  readonly addresses: readonly string[];
  readonly clusterId: string;
  readonly members: Members;
  /** For how long a manager has been disconnected; 0 while it is connected. */
  readonly silentMs: (server: ReturnType<typeof serverId>) => number;
  readonly transport: Transport;
  readonly clock: Clock;
}

/**
 * Finds managers that have moved to other addresses. Usually a manager that has moved connects to
 * the others and reports its new address. That fails if several managers move at once, because they
 * look for each other at their old addresses. Only addresses at which no manager is connected are
 * probed. The returned function stops the search.
 */
export function startDiscovery(options: DiscoveryOptions): () => void {
  const { addresses, clusterId, members, silentMs, transport, clock } = options;
  let timer: Timer | null = null;
  let closed = false;

  const probe = async (address: string): Promise<void> => {
    const result = await transport.call(address, 'getManager', NO_INPUT, {
      timeoutMs: REQUEST_TIMEOUT_MS,
    });
    if (result.kind !== 'ok') return;

    const manager = result.response;
    if (manager.clusterId !== clusterId || manager.serverId === null) return;
    members.learnAddresses(serverId(manager.serverId), { peer: manager.peer, api: manager.api });
  };

  const poll = async (): Promise<void> => {
    const connected = members.managers.filter(({ id }) => silentMs(id) === 0);
    const known = new Set(connected.map(({ id }) => members.getAddresses(id)?.api));
    await Promise.all(addresses.filter((address) => !known.has(address)).map(probe));
    if (!closed) timer = atNextPeriod(clock, SEARCH_MS, () => void poll());
  };

  if (addresses.length > 0) timer = atNextPeriod(clock, SEARCH_MS, () => void poll());
  return () => {
    closed = true;
    timer?.cancel();
  };
}
