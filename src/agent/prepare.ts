/**
 * The setup that an agent does automatically, but that `quorate manager` leaves to its operator.
 */
import { readIdentity } from '../../storage/read-identity.ts';
import { readIntent, writeIntent } from '../manager/bootstrap/enter-cluster.ts';
import { createInitialCa } from '../manager/bootstrap/keyring.ts';
import { requireLocalDisk } from '../manager/bootstrap/local-disk.ts';
import { createInitIntent } from '../manager/bootstrap/prepare.ts';
import { ConfigError } from '../manager/shared/config.ts';
import { parseToken } from '../protocol/token.ts';
import { systemClock } from '../shared/clock.ts';
import { systemRandom } from '../shared/random.ts';
import { requireDurable } from './volatile.ts';

/**
 * Prepares an empty directory to bootstrap a new cluster. This is skipped if the agent has peers,
 * because the directory may be a wiped disk, and the agent must then join those peers. Throws
 * ConfigError if `token` has the wrong role, if there is no cluster to join with it, or if a new
 * cluster would not outlive a deploy.
 */
export async function prepareEmptyDirectory(
  directory: string,
  hasPeers: boolean,
  token: string | undefined,
): Promise<void> {
  const hasManagerData = (await readIdentity(directory)) !== null;
  if (hasManagerData) return;

  if (token !== undefined && parseToken(token)?.role !== 'admin')
    throw new ConfigError(
      'an agent joins with a token of the role admin, because it is a manager, a worker and a client: quorate tokens create NAME --role admin',
    );
  // An intent is a file that tells the manager's first start to create or to join a cluster.
  if (readIntent(directory) !== null || hasPeers) return;
  if (token !== undefined)
    throw new ConfigError(
      `${directory} is empty: to join the cluster of the token, give --initial-cluster. To bootstrap a new cluster, give no token`,
    );

  requireDurable(directory);
  requireLocalDisk(directory);

  const intent = createInitIntent(systemRandom);
  // The CA is needed only once the agent gets peers, but it cannot be added later.
  createInitialCa(systemRandom, directory, intent.newClusterId as string, systemClock.wallMs());
  writeIntent(directory, intent);
}
