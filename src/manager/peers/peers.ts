/**
 * Connects this manager to the others. It sends over one `PeerLink` for each manager in the address
 * book, and receives through one `PeerServer`.
 */

import type { ServerId, Term } from '../../../raft/ids.ts';
import type { Message } from '../../../raft/message.ts';
import type { SnapshotReader } from '../../../storage/storage.ts';
import { getNewestVersion } from '../../model/versions.ts';
import type { WorkerHeartbeat } from '../../protocol/worker-messages.ts';
import { atNextPeriod, type Clock, systemClock, type Timer } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import { type Random, systemRandom } from '../../shared/random.ts';
import { wasRemoved } from '../membership/address-book.ts';
import type { Members } from '../membership/known-managers.ts';
import type { Endpoint } from '../shared/config.ts';
import { LimitedLog } from '../shared/log-limit.ts';
import { BootCounters, type BootStore } from './copied-disks.ts';
import { encodeWorkerHeartbeats } from './handoff.ts';
import { encodeJson, type FatalCode, type Handshake } from './handshake.ts';
import {
  createPeerStats,
  DEFAULT_PEER_LIMITS,
  type PeerContext,
  type PeerLimits,
  type PeerStats,
} from './peer-context.ts';
import { PeerLink } from './peer-link.ts';
import { PeerServer } from './peer-server.ts';
import { sendSnapshotTo } from './snapshot-stream.ts';
import type { PeerKeys } from './tls.ts';
import type { HandoffState, MachineStatus, PeerTransport, TransportEvents } from './transport.ts';

export interface TcpTransportOptions
  extends Pick<Handshake, 'clusterId' | 'serverId' | 'name' | 'start' | 'addresses'> {
  readonly members: Members;
  /** Null to accept no connections. */
  readonly listen: Endpoint | null;
  /** Null or absent for plain TCP. */
  readonly keys?: PeerKeys | null;
  readonly localUsers?: PeerContext['localUsers'];
  /** Keeps the newest boot of each server across restarts. */
  readonly bootStore?: BootStore;
  /** Called if another manager says that this disk is no longer a member of the cluster. */
  readonly onRetired?: (code: FatalCode, text: string) => void;
  readonly logger: Logger;
  readonly clock?: Clock;
  readonly random?: Random;
  readonly limits?: Partial<PeerLimits>;
}

export interface TcpTransport extends PeerTransport {
  /** The address of the peer port, once `start` has resolved. */
  readonly address: Endpoint | null;
  readonly stats: PeerStats;
  /** The number of open outgoing connections. */
  readonly peersConnected: number;
}

/** The transport over TCP or TLS (see frames.ts). `start` rejects with the socket's error. */
export function createTcpTransport(options: TcpTransportOptions): TcpTransport {
  const clock = options.clock ?? systemClock;
  const limits = { ...DEFAULT_PEER_LIMITS, ...options.limits };
  const stats = createPeerStats();
  const links = new Map<ServerId, PeerLink>();

  // `start` sets the next four variables. `address` stays null if there is no peer port.
  let context: PeerContext | null = null;
  let server: PeerServer | null = null;
  let address: Endpoint | null = null;
  let keepalive: Timer | null = null;
  let closed = false;
  let startedAt = 0;

  const sendKeepalives = (): void => {
    if (context === null || closed) return;
    for (const connection of context.connections) connection.tick();
    keepalive = atNextPeriod(clock, limits.keepaliveMs, sendKeepalives);
  };

  /** Keeps one link to each manager in the address book. */
  const updateLinks = (context: PeerContext): void => {
    if (closed) return;
    for (const { id } of options.members.managers) {
      if (id === options.serverId || links.has(id)) continue;
      const link = new PeerLink(context, id);
      links.set(id, link);
      link.dial();
    }

    for (const [id, link] of links) {
      if (options.members.entry(id) !== null) continue;
      link.close();
      links.delete(id);
      server?.drop(id, 'managerRemoved');
    }

    context.boots.purge((id) => wasRemoved(options.members.book, id));
  };

  /** Closes connections of outdated disks, and sends the newest boots to all peers. */
  const shareBoots = (outdated: readonly ServerId[]): void => {
    for (const id of outdated) {
      links.get(id)?.drop('diskRolledBack');
      server?.drop(id, 'diskRolledBack');
    }
    for (const link of links.values()) link.sendBoots();
  };

  // Only the handshake checks certificates, so all peers must repeat it when a CA is removed.
  const closeConnections = (): void => {
    for (const connection of [...(context?.connections ?? [])]) connection.close('caRemoved');
  };
  if (options.keys) onCaRemoved(options.keys, closeConnections);

  return {
    stats,
    get address() {
      return address;
    },
    get peersConnected() {
      let count = 0;
      for (const link of links.values()) if (link.connected) count += 1;
      return count;
    },

    async start(events: TransportEvents): Promise<void> {
      const { members } = options;
      startedAt = clock.nowMs();
      context = createContext(options, { clock, limits, stats, events });
      context.boots.onChange(shareBoots);

      // A peer that has just connected to this manager can probably be reached in return.
      const dialBack = (from: ServerId) => links.get(from)?.dial();
      server = new PeerServer(context, dialBack);
      if (options.listen !== null) address = await server.listen(options.listen);

      keepalive = atNextPeriod(clock, limits.keepaliveMs, sendKeepalives);
      updateLinks(context);
      members.onChange(() => {
        if (context !== null) updateLinks(context);
      });
    },

    silentMs(peer: ServerId): number {
      const link = links.get(peer);
      return link?.connected === true ? 0 : clock.nowMs() - (link?.disconnectedAt ?? startedAt);
    },

    connectedMs(peer: ServerId): number {
      const link = links.get(peer);
      return link?.connected === true ? clock.nowMs() - link.connectedAt : 0;
    },

    getDialFailure: (peer) => links.get(peer)?.failure ?? null,

    send(message: Message): void {
      links.get(message.to)?.send(message);
    },

    sendHandoff(to: ServerId, handoff: HandoffState): void {
      links.get(to)?.sendUnlessBusy('handoff', encodeJson(handoff));
    },

    sendMachineStatus(to: ServerId, status: MachineStatus): void {
      links.get(to)?.sendUnlessBusy('machineStatus', encodeJson(status));
    },

    sendWorkerHeartbeats(to: ServerId, heartbeats: readonly WorkerHeartbeat[]): void {
      links.get(to)?.sendUnlessBusy('workerHeartbeats', encodeWorkerHeartbeats(heartbeats));
    },

    flush(): void {
      for (const link of links.values()) link.flush();
    },

    async sendSnapshot(to: ServerId, term: Term, reader: SnapshotReader): Promise<boolean> {
      if (context === null || closed || !links.has(to)) return false;
      return sendSnapshotTo(context, to, term, reader);
    },

    async close(): Promise<void> {
      if (closed) return;
      closed = true;
      keepalive?.cancel();
      const done = server?.close();
      for (const link of links.values()) link.close();
      for (const connection of context?.connections ?? []) connection.close('closed');
      await done;
    },
  };
}

function createContext(
  options: TcpTransportOptions,
  { clock, limits, stats, events }: Pick<PeerContext, 'clock' | 'limits' | 'stats' | 'events'>,
): PeerContext {
  const { clusterId, serverId, name, start, addresses, members } = options;
  return {
    self: serverId,
    handshake: () => ({
      clusterId,
      serverId,
      name,
      start,
      maxVersion: getNewestVersion(members.versions.own),
      addresses,
      book: members.known,
    }),
    clusterId,
    keys: options.keys ?? null,
    localUsers: options.localUsers ?? null,
    members,
    boots: new BootCounters(options.bootStore),
    onRetired: options.onRetired ?? (() => {}),
    clock,
    random: options.random ?? systemRandom,
    logger: options.logger,
    log: new LimitedLog(options.logger, clock),
    limits,
    stats,
    events,
    connections: new Set(),
  };
}

function onCaRemoved(keys: PeerKeys, listener: () => void): void {
  let trusted = keys.tls.ca;
  keys.onChange(() => {
    const before = trusted;
    trusted = keys.tls.ca;
    if (before.some((ca) => !trusted.includes(ca))) listener();
  });
}
