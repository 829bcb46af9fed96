/** The first stage of a manager's start: the data directory, the peer port and the replica. */

import { v4 } from 'uuid';
import type { Configuration } from '../../raft/entry.ts';
import type { ServerId } from '../../raft/ids.ts';
import { plainConfiguration, UNKNOWN_CLUSTER } from '../../raft/membership.ts';
import { DEFAULT_OPTIONS } from '../../raft/raft-types.ts';
import { listRetired } from '../../storage/directory.ts';
import { type LevelStorage, openLevelStorage } from '../../storage/level-storage.ts';
import { PeerStore, recordBoot } from '../../storage/peer-book.ts';
import { PAYLOAD_RANGE } from '../cluster/codec/records.ts';
import { FinishedPreload } from '../cluster/state/restore.ts';
import { backlogBytes } from '../cluster/state/usage.ts';
import type { Versioned } from '../model/versions.ts';
import { randomString, uuidBytes } from '../shared/random.ts';
import type { ClusterIdentity } from './bootstrap/bootstrapper.ts';
import { type ManagerContext, RetiredError } from './lifecycle.ts';
import { hasJoined, parseAddressBook } from './membership/address-book.ts';
import { type KnownBook, Members } from './membership/known-managers.ts';
import { explainRemoval, HOW_TO_REJOIN } from './peers/check-peer.ts';
import { nextBoot } from './peers/copied-disks.ts';
import { createTcpTransport, type TcpTransport } from './peers/peers.ts';
import { Replica } from './replica/replica.ts';
import type { ManagerConfig } from './shared/config.ts';
import { getDiskLevel, isAtLeast } from './shared/disk-space.ts';
import { DiskWatch } from './shared/disk-watch.ts';
import { runEraser } from './shared/eraser.ts';
import { isHostUnavailable, listenError } from './shared/listen-error.ts';
import { createPeerUsers } from './shared/local-users.ts';
import { warnOfSmallHeap } from './sizing.ts';

/** A disk's new membership in its cluster (bootstrap/). */
export type FirstStart = Pick<ClusterIdentity, 'bootstrap' | 'known'>;

export interface ReplicaParts {
  readonly replica: Replica;
  readonly transport: TcpTransport;
  readonly disk: DiskWatch;
}

/** `first` is undefined on a restart. Rejects with StorageError, ListenError or RetiredError. */
export async function startReplica(
  context: ManagerContext,
  first: FirstStart | undefined,
): Promise<ReplicaParts> {
  const { config, lifecycle, logger, clock } = context;

  const peerStore = openPeerStore(context, first);
  const preload = new FinishedPreload();
  const bootstrap = first?.bootstrap ?? restartConfiguration(config.serverId, peerStore.book);
  const storage = await openStorage(context, bootstrap, preload);

  // Once the replica runs, it closes the storage and the transport.
  let running = false;
  lifecycle.onStop(async () => {
    if (!running) await storage.close();
  });

  const members = loadMembers(config, peerStore);
  const transport = createPeerTransport(context, peerStore, members, () => replica.state);
  lifecycle.onStop(async () => {
    if (!running) await transport.close();
  });

  const disk: DiskWatch = new DiskWatch(
    config.directory,
    config.limits.maxReserveBytes,
    clock,
    logger,
    {
      backlogBytes: () => (running ? backlogBytes(replica.state) : 0),
      hasPeers: () => members.managers.length > 1,
      compactor: storage.compactor,
    },
  );
  await disk.start();
  lifecycle.onStop(() => disk.close());

  const replica: Replica = new Replica({
    ...context,
    storage,
    preload,
    onLoadProgress: warnOfSmallHeap(config, logger),
    transport,
    members,
    disk: () => disk.space,
    divergenceStore: peerStore,
    onFatal: lifecycle.fail,
  });
  await replica.start().catch((error: unknown) => {
    const { api, peer } = config.listen;
    // The peer port opens first, and takes its host from the API unless --listen-peer is given.
    const isApiHostGone = peer.host === api.host && isHostUnavailable(error);
    if (isApiHostGone) throw listenError(error, 'the API', api, '--listen');
    throw listenError(error, 'the peer port', peer, '--listen-peer');
  });
  running = true;
  lifecycle.onStop(() => replica.stop());

  const erasing = new AbortController();
  lifecycle.onStop(() => erasing.abort());
  const hasSpace = (): boolean =>
    disk.space === null || !isAtLeast(getDiskLevel(disk.space), 'short');
  void runEraser(
    {
      replica,
      storage: storage.eraser,
      listRetired: () => listRetired(config.directory),
      clock,
      logger,
      hasSpace,
      onDamage: lifecycle.fail,
    },
    erasing.signal,
  );

  return { replica, transport, disk };
}

/** Opens what this disk knows of the managers: their address book, and their latest boots. */
function openPeerStore(
  { config, lifecycle, logger }: ManagerContext,
  first: FirstStart | undefined,
): PeerStore {
  const peerStore = new PeerStore(config.directory, ({ message }) =>
    logger.log('error', `the boots of the other managers could not be synced: ${message}`),
  );
  lifecycle.onStop(() => peerStore.flush());
  if (peerStore.damage !== null) logger.log('error', peerStore.damage);
  // Save the book before the directory has an identity, so an interrupted first start can repeat.
  if (first !== undefined) peerStore.saveBook(first.known);
  return peerStore;
}

async function openStorage(
  { config, logger, random }: ManagerContext,
  bootstrap: Configuration,
  preload: FinishedPreload,
): Promise<LevelStorage> {
  const opened = await openLevelStorage({
    directory: config.directory,
    clusterId: config.clusterId,
    serverId: config.serverId,
    maxTailBytes: DEFAULT_OPTIONS.maxApplyBytes,
    isAlone: config.isAlone === true,
    visitState: () => preload.begin(),
    deferrable: PAYLOAD_RANGE,
    bootstrap,
    randomIncarnation: () => v4({ random: uuidBytes(random) }),
  });

  const { droppedTail } = opened;
  if (droppedTail !== null)
    logger.log(droppedTail.isInDoubt ? 'error' : 'warn', droppedTail.description);
  return opened;
}

/** Throws RetiredError if this disk has recorded that it is no longer a member. */
function loadMembers(config: ManagerConfig, peerStore: PeerStore): Members {
  const members = new Members(peerStore.book, (known) => peerStore.saveBook(known), config.reach);
  // The local address book may show the removal, even if no other manager is reachable.
  const removal = explainRemoval(members, config.serverId, config.name);
  if (removal !== null) throw new RetiredError('managerRemoved', removal);
  if (peerStore.rejection !== null)
    throw new RetiredError(peerStore.rejection.code, peerStore.rejection.text);
  return members;
}

function createPeerTransport(
  context: ManagerContext,
  peerStore: PeerStore,
  members: Members,
  getState: () => Versioned,
): TcpTransport {
  const { config, keyring, lifecycle, logger, clock, random } = context;
  const { start, damage } = recordBoot(config.directory, (previous) =>
    nextBoot(previous, peerStore.seen.get(config.serverId), randomString(random, 12)),
  );
  if (damage !== null) logger.log('warn', damage);

  return createTcpTransport({
    clusterId: config.clusterId,
    serverId: config.serverId,
    name: config.name,
    start,
    addresses: config.at,
    members,
    listen: config.isAlone === true ? null : config.listen.peer,
    keys: keyring,
    localUsers: createPeerUsers(config, getState, clock),
    bootStore: peerStore,
    onRetired: (code, textOfPeer) => {
      const isDiskRejected = code === 'diskRolledBack' || code === 'diskCopied';
      // To a peer, a disk that has lost its record of starts looks like a copy.
      const text =
        isDiskRejected && damage !== null
          ? `${damage}. Without that record, the other managers cannot tell whether the disk is up to date, and reject it. Check the disk for faults. ${HOW_TO_REJOIN}`
          : textOfPeer;

      try {
        // Persist the rejection: after a restart, this disk might meet only peers that are
        // unaware of it.
        if (isDiskRejected) peerStore.saveRejection({ code, text });
      } catch (error) {
        logger.log(
          'error',
          `the rejection of this disk could not be saved, so do not start it again: ${(error as Error).message}`,
        );
      }
      lifecycle.retire(code, text);
    },
    logger,
    clock,
    random,
  });
}

/**
 * A stand-in for the Raft configuration on a restart. The real configuration is in the database, so
 * storage needs the stand-in only if the database is damaged or lost.
 *
 * Storage refuses to repair the disk of a cluster's only voter. With two managers, a repair cannot
 * work either, because the other manager is no quorum. So with fewer than three managers, this
 * function pretends that this manager is the only voter. Otherwise it returns UNKNOWN_CLUSTER, with
 * which the manager never campaigns, and waits for the leader's data.
 */
function restartConfiguration(self: ServerId, { text }: KnownBook): Configuration {
  return parseAddressBook({ book: text }).managers.filter(hasJoined).length < 3
    ? plainConfiguration([self])
    : UNKNOWN_CLUSTER;
}
