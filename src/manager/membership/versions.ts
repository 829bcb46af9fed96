import type { ServerId } from '../../../raft/ids.ts';
import type { VersionReport } from '../../cluster/commands/cluster-version.ts';
import {
  type ClusterVersion,
  getNewestVersion,
  OLDEST_PEER_VERSION,
  SKIPPING_ADVICE,
  UNSET_VERSION,
  VERSIONS,
  type Versions,
} from '../../model/versions.ts';
import { hasJoined, type ManagerEntry } from './address-book.ts';

export interface ManagerVersion extends VersionReport {
  readonly name: string;
}

/** The cluster versions that the managers know, which each reports when it connects. */
export class KnownVersions {
  /** The versions that this build knows. */
  readonly own: Versions;
  /** Returns the cluster's current version in the applied state. Set by the replica. */
  current: () => ClusterVersion = () => UNSET_VERSION;
  readonly #newest = new Map<ServerId, number>();

  constructor(own: Versions = VERSIONS) {
    this.own = own;
  }

  record(server: ServerId, newest: number): void {
    this.#newest.set(server, newest);
  }

  /** The newest version that each of these managers knows. `self` is this manager. */
  list(
    managers: readonly ManagerEntry[],
    self: ServerId,
    silentMs: (server: ServerId) => number,
  ): ManagerVersion[] {
    return managers
      .filter(hasJoined)
      .map(({ id, name }) =>
        id === self
          ? { name, version: getNewestVersion(this.own), isConnected: true }
          : { name, version: this.#newest.get(id) ?? null, isConnected: silentMs(id) === 0 },
      );
  }

  /** Returns why a build that supports versions up to `newest` is too old, or null. */
  checkSupported(newest: number): string | null {
    if (newest < OLDEST_PEER_VERSION.number)
      return `a manager older than Quorate ${OLDEST_PEER_VERSION.release} cannot run beside the managers of this cluster. ${SKIPPING_ADVICE}`;

    const version = this.current();
    return newest >= version.number ? null : formatTooOld(version);
  }
}

export const formatTooOld = ({
  number,
  release,
}: Pick<ClusterVersion, 'number' | 'release'>): string =>
  `the cluster is at version ${number}, which this manager's release does not know. Start Quorate ${release} or a newer release; the data was not changed`;
