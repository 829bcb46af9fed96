/** The errors with which a replica rejects a request that has had no effect. */
import type { Divergence } from '../../../storage/peer-book.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { ManagerEntry } from '../membership/address-book.ts';

/** How long a client should wait before it sends the request again. */
export const NO_LEADER_RETRY_MS = 200;
const BOOTSTRAP_RETRY_MS = 500;
const FULL_DISK_RETRY_MS = 10_000;

export function noLeaderError(leader: ManagerEntry | null): QuorateError {
  const where =
    leader === null
      ? 'no leader is known yet, and an election takes about a second'
      : `the leader is ${leader.name} at ${leader.api}`;
  return new QuorateError(
    'noLeader',
    `this manager does not lead: ${where}. The request had no effect: send it again`,
    NO_LEADER_RETRY_MS,
  );
}

/**
 * The cluster accepts no work while it is being bootstrapped, because tasks would be stored on only
 * one or two disks.
 */
export const bootstrappingError = (minVoters: number): QuorateError =>
  new QuorateError(
    'notBootstrapped',
    `the cluster is being bootstrapped, and accepts no work until ${minVoters} managers vote. The request had no effect: send it again`,
    BOOTSTRAP_RETRY_MS,
  );

export const stoppingError = (): QuorateError =>
  new QuorateError('shuttingDown', 'this manager is shutting down: ask another one');

export const formatDivergence = ({ revision }: Divergence): string =>
  `the state of this manager differed from that of the majority at revision ${revision}, so it is out of service until it is replaced (docs/operations/alerts.md#statediverged)`;

/** This error uses the code `noLeader`, because that makes every client try another manager. */
export const divergedError = (divergence: Divergence): QuorateError =>
  new QuorateError(
    'noLeader',
    `${formatDivergence(divergence)}: ask another manager`,
    NO_LEADER_RETRY_MS,
  );

export const nearlyFullError = (): QuorateError =>
  new QuorateError(
    'storageNearlyFull',
    'the disks of too many running managers are nearly full, so the cluster accepts no tasks. The request had no effect. Free space with quorate purge --older-than 2d (cancel pending tasks first, and use --older-than 0), or give the managers larger disks',
    FULL_DISK_RETRY_MS,
  );

export const noDiskSpaceError = (neededBytes: number, capacityBytes: number): QuorateError =>
  new QuorateError(
    'storageNearlyFull',
    `the tasks of this request need ${Math.ceil(neededBytes / 2 ** 20)} MiB, and the disks of the managers have space for ${Math.max(0, Math.floor(capacityBytes / 2 ** 20))} MiB. The request had no effect. Each element of an array stores its own input: submit fewer elements or a smaller input, or free space with quorate purge`,
    FULL_DISK_RETRY_MS,
  );
