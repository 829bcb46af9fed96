import { PeerStore } from '../../storage/peer-book.ts';
import { type Clock, systemClock } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';
import { packageVersion } from '../shared/package.ts';
import { systemRandom } from '../shared/random.ts';
import { requireOwner } from './bootstrap/directory-owner.ts';
import {
  enterCluster,
  readIntent,
  readJoinToken,
  removeIntent,
} from './bootstrap/enter-cluster.ts';
import { openKeyring } from './bootstrap/keyring.ts';
import { isolateFromOrigin, requireOwnAddress } from './bootstrap/live-cluster.ts';
import { widenListenAddresses } from './listen-addresses.ts';
import { type RunningManager, startManager } from './manager.ts';
import { hasJoined, parseAddressBook } from './membership/address-book.ts';
import { type ManagerOptions, parseManagerOptions } from './options.ts';
import type { ManagerSettings } from './shared/config.ts';
import { releaseReserveForStartup } from './shared/reserve-file.ts';
import { withMemberName } from './stored-name.ts';

export interface OpenOptions {
  /** Creates a logger for the manager with this name. */
  readonly logger: (name: string) => Logger;
  readonly clock?: Clock;
  /** When this promise settles, the manager stops waiting for cluster membership. */
  readonly stop: Promise<unknown>;
  /** Returns the join token. Called only if it is needed. */
  readonly token?: () => string | undefined;
  /** Called if the disk has no cluster membership yet, before waiting for one. */
  readonly onWait?: (settings: ManagerSettings) => void;
}

/**
 * Starts a manager from its flags. A blank disk first gets cluster membership. Resolves with null
 * if `stop` settles while it waits for that. Rejects with ConfigError, StorageError, ListenError,
 * or RetiredError if the disk has no membership any more.
 */
export async function openManager(
  flags: ManagerOptions,
  { logger, clock = systemClock, stop, onWait, token }: OpenOptions,
): Promise<RunningManager | null> {
  const { settings: configured, expected } = parseManagerOptions(await withMemberName(flags));
  requireOwner(configured.directory);
  // If the disk is full, give up the file that reserves space, so that the manager can start.
  await releaseReserveForStartup(configured.directory);

  // A copy that was restored from a backup must not use the original cluster's addresses. `hints`
  // are the remaining addresses of --initial-cluster, at which other managers are looked for.
  const { settings: isolated, hints } = await isolateFromOrigin(
    configured,
    expected.map(({ api }) => api),
    logger(configured.name),
  );
  await requireOwnAddress(isolated);
  const settings = await widenListenAddresses(isolated, logger(configured.name));

  const entered = await enterCluster(settings, {
    expected,
    version: packageVersion(),
    logger: logger(settings.name),
    stop,
    token: token ?? (() => undefined),
    onWait: () => onWait?.(settings),
  });
  if (entered === null) return null;
  const { config, newIdentity } = entered;

  // Certificate renewals must reach the leader, which may have joined after this manager. So the
  // addresses come from the current address book. At the first start, that is not on disk yet.
  let unsavedBook = newIdentity?.known.text;
  const listOtherManagers = (): string[] => {
    const book = unsavedBook ?? new PeerStore(config.directory).book.text;
    const joined = parseAddressBook({ book }).managers.filter(hasJoined);
    const addresses = new Set([...joined.map(({ api }) => api), ...hints]);
    addresses.delete(config.at.api);
    return [...addresses];
  };
  const keyring = await openKeyring(config, {
    token: () => token?.() ?? readJoinToken(config.directory),
    joinSecret: () => readIntent(config.directory)?.key,
    addresses: listOtherManagers,
    clock,
    random: systemRandom,
    logger: logger(config.name),
    stop,
  });

  const manager = await startManager(config, {
    logger: logger(config.name),
    clock,
    hints,
    ring: keyring,
    ...(newIdentity === null ? {} : { first: newIdentity }),
  });

  // The running manager keeps the address book on disk up to date.
  unsavedBook = undefined;
  removeIntent(config.directory);
  return manager;
}
