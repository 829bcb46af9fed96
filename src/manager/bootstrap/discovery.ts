import { serverId } from '../../../raft/ids.ts';
import type { Transport } from '../../protocol/transport.ts';
import { atNextPeriod, type Clock, type Timer } from '../../shared/clock.ts';
import type { Members } from '../membership/known-managers.ts';
import { NO_INPUT } from '../shared/calls.ts';

const SEARCH_MS = 1000;
const REQUEST_TIMEOUT_MS = 1000;

export interface DiscoveryOptions {
  /** The API addresses from --initial-cluster. */
  readonly hints: readonly string[];
  /** The address of this manager's own API. */
  readonly ownAddress: string;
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
 * look for each other at their old addresses. So while a manager is missing, this function probes
 * the hints and the addresses in the book, which two managers may have swapped. It leaves out the
 * addresses at which a manager is connected. The returned function stops the search.
 */
export function startDiscovery(options: DiscoveryOptions): () => void {
  const { hints, ownAddress, clusterId, members, silentMs, transport, clock } = options;
  let timer: Timer | null = null;
  let closed = false;

  const probe = async (address: string): Promise<void> => {
    const result = await transport.call(address, 'getManager', NO_INPUT, {
      timeoutMs: REQUEST_TIMEOUT_MS,
    });
    if (result.kind !== 'ok') return;

    const manager = result.response;
    if (manager.clusterId !== clusterId || manager.serverId === null) return;
    const id = serverId(manager.serverId);
    if (silentMs(id) > 0) members.learnAddresses(id, { peer: manager.peer, api: manager.api });
  };

  const listCandidates = (): string[] => {
    const connected = members.managers.filter(({ id }) => silentMs(id) === 0);
    if (connected.length === members.managers.length) return [];

    const taken = new Set([
      ownAddress,
      ...connected.map(({ id }) => members.getAddresses(id)?.api),
    ]);
    const addresses = new Set([...hints, ...members.managers.map(({ api }) => api)]);
    return [...addresses].filter((address) => !taken.has(address));
  };

  const poll = async (): Promise<void> => {
    await Promise.all(listCandidates().map(probe));
    if (!closed) timer = atNextPeriod(clock, SEARCH_MS, () => void poll());
  };

  timer = atNextPeriod(clock, SEARCH_MS, () => void poll());
  return () => {
    closed = true;
    timer?.cancel();
  };
}
