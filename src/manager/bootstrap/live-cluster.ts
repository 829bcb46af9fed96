/**
 * Protects a running cluster from an operator's mistakes. `init` must not create a second cluster
 * beside it, `recover` must not replace it while it works, and a copy that was restored from a
 * backup must not take over its addresses (docs/decisions/cluster.md#membership).
 */
import { readdir } from 'node:fs/promises';
import { createServer } from 'node:net';
import { join } from 'node:path';
import type { Configuration } from '../../../raft/entry.ts';
import { majority } from '../../../raft/quorum.ts';
import { JOINING, KEYS } from '../../../storage/directory.ts';
import { probeCluster } from '../../client/access/fetch-ca.ts';
import { getSocketPath } from '../../client/transport/unix-socket.ts';
import { shell } from '../../model/text/shell.ts';
import { parseEndpoint } from '../../shared/endpoint.ts';
import type { Logger } from '../../shared/logger.ts';
import { readSecret, removeSecret, writeSecret } from '../keys/secrets.ts';
import { parseAddressBook } from '../membership/address-book.ts';
import {
  ConfigError,
  type Endpoint,
  formatEndpoint,
  isAnyHost,
  type ManagerSettings,
} from '../shared/config.ts';
import { ListenError } from '../shared/listen-error.ts';
import type { ExistingMember } from './bootstrapper.ts';

const QUORUM_TIMEOUT_MS = 5000;
const ADVERTISE_TIMEOUT_MS = 1000;
/** The id in an unauthenticated response is cut to this length before it is stored or shown. */
const MAX_CLUSTER_ID_LENGTH = 128;
const ORIGIN_FILE = 'restored-from';

/** The cluster that was to be replaced still works. */
export class ClusterRunningError extends Error {
  override readonly name = 'ClusterRunningError';
  readonly code = 'clusterRunning';
}

/** The first start after `quorate init` has found a listed manager that already has a cluster. */
export class ClusterExistsError extends Error {
  override readonly name = 'ClusterExistsError';
  readonly code = 'clusterExists';

  constructor(directory: string, { name, api, clusterId }: ExistingMember) {
    super(
      `${directory} was prepared by quorate init to create a new cluster, but ${name} (${api}) of --initial-cluster already belongs to cluster ${clusterId}. No second cluster was created, and the token and the recovery key from that quorate init are useless. ` +
        shell`To rejoin the existing cluster, run: quorate join ${api} --data-dir ${directory} --token-file FILE, with a token of the role manager (admin for an agent), and start this manager again. ` +
        `If you do want a separate cluster, correct --initial-cluster, remove ${JOINING} and ${KEYS} from the directory, and run quorate init again`,
    );
  }
}

/** One of these managers that belongs to a cluster. Null if all are empty or unreachable. */
export async function findExistingMember(
  managers: readonly { readonly name: string; readonly api: string }[],
): Promise<ExistingMember | null> {
  // The existing cluster may run without TLS, although this manager was configured with it.
  const probes = managers.flatMap(({ name, api }) => [
    probeMember(name, api),
    probeMember(name, api.replace(/^https:/, 'http:')),
  ]);
  const members = await Promise.all(probes);
  return members.find((member) => member !== null) ?? null;
}

async function probeMember(name: string, api: string): Promise<ExistingMember | null> {
  const found = await probeCluster(api, QUORUM_TIMEOUT_MS);
  if (found === null) return null;
  return { name, api, clusterId: found.cluster.id.slice(0, MAX_CLUSTER_ID_LENGTH) };
}

/** Rejects with ClusterRunningError if a manager knows a leader, or a quorum responds. */
export async function requireNoQuorum(
  clusterId: string,
  configuration: Configuration,
): Promise<void> {
  const { voters } = configuration;
  const all = await Promise.all(
    parseAddressBook(configuration).managers.map(async (entry) => ({
      ...entry,
      answer: await probeCluster(entry.api, QUORUM_TIMEOUT_MS),
    })),
  );

  const running = all.filter(({ answer }) => answer?.cluster.id === clusterId);
  const knowsLeader = running.some(({ answer }) => answer?.leader != null);
  const runningVoters = running.filter(({ id }) => voters.includes(id));
  const hasQuorum = knowsLeader || runningVoters.length >= majority(voters.length);
  if (!hasQuorum) return;

  const addresses = running.map(({ name, api }) => `${name} (${api})`).join(', ');
  throw new ClusterRunningError(
    `cluster ${clusterId} still has a quorum, and responds at ${addresses}. Nothing was changed. ` +
      'To replace it, stop its managers first. For a drill, use quorate restore without --take-over',
  );
}

/** The cluster from whose backup an independent copy was restored. */
export interface RestoreOrigin {
  readonly clusterId: string;
  /** The id of the copy. */
  readonly restoredClusterId: string;
  /** The API and peer addresses of the original cluster's managers. */
  readonly addresses: readonly string[];
}

/** Marks the directory as an independent copy of `origin`. Null removes the mark. */
export function writeOrigin(directory: string, origin: RestoreOrigin | null): void {
  if (origin === null) removeSecret(directory, ORIGIN_FILE);
  else writeSecret(directory, ORIGIN_FILE, origin);
}

/**
 * Suppose that an operator restores an independent copy of a cluster, and starts the copy with the
 * flags of a manager of the live cluster. This function keeps the two clusters apart. The copy
 * advertises the addresses on which it listens instead of the live addresses, drops the live
 * addresses from `hints`, and writes its backups apart from the live cluster's backups.
 *
 * Changes nothing unless the directory holds such a copy. Rejects with ConfigError if no address is
 * left to advertise.
 */
export async function isolateFromOrigin(
  settings: ManagerSettings,
  hints: readonly string[],
  logger: Logger,
): Promise<{ readonly settings: ManagerSettings; readonly hints: readonly string[] }> {
  const origin = readSecret<RestoreOrigin>(settings.directory, ORIGIN_FILE);
  if (origin === null) return { settings, hints };

  const isLive = (address: string): boolean =>
    origin.addresses.map(withoutScheme).includes(withoutScheme(address));
  const chooseAdvertised = async (port: 'api' | 'peer', flag: string): Promise<string> => {
    const address = settings.at[port];
    const listen = settings.listen[port];
    if (!isLive(address) || (await listensOn(address, listen))) return address;
    const reason = `${address} belongs to cluster ${origin.clusterId}, from whose backup this one was restored`;
    if (isAnyHost(listen))
      throw new ConfigError(`${reason}: give ${flag} with an address of this manager`);
    logger.log('warn', `${reason}: this manager advertises ${formatEndpoint(listen)} instead`);
    return address.replace(withoutScheme(address), formatEndpoint(listen));
  };

  const at = {
    api: await chooseAdvertised('api', '--advertise'),
    peer: await chooseAdvertised('peer', '--advertise-peer'),
  };
  return {
    settings: await isolateBackups({ ...settings, at }, origin, logger),
    hints: hints.filter((address) => !isLive(address)),
  };
}

async function isolateBackups(
  settings: ManagerSettings,
  origin: RestoreOrigin,
  logger: Logger,
): Promise<ManagerSettings> {
  const { backups } = settings;
  if (backups === undefined) return settings;
  if (!(await holdsBackupsOf(backups.directory, origin.clusterId))) return settings;

  const directory = join(backups.directory, origin.restoredClusterId);
  logger.log(
    'warn',
    `${backups.directory} holds the backups of cluster ${origin.clusterId}: this manager writes to ${directory} instead`,
  );
  return { ...settings, backups: { ...backups, directory } };
}

async function holdsBackupsOf(directory: string, clusterId: string): Promise<boolean> {
  const names = await readdir(directory).catch(() => []);
  return names.some((name) => name.startsWith(`${clusterId}-`));
}

/**
 * Rejects with ListenError if another manager responds at the advertised address (`at.api`). Call
 * this before listening, or this manager would find itself.
 */
export async function requireOwnAddress({ at, listen }: ManagerSettings): Promise<void> {
  if (await listensOn(at.api, listen.api)) return;
  const other = await probeCluster(at.api, ADVERTISE_TIMEOUT_MS);
  if (other === null) return;
  throw new ListenError(
    'addressInUse',
    `this manager would advertise ${at.api}, where another manager of cluster ${other.cluster.id} is running: give --advertise with an address of its own`,
  );
}

const withoutScheme = (address: string): string => address.replace(/^https?:\/\//, '');

/** Whether `address` is known to lead to a socket that listens on `listen`. */
async function listensOn(address: string, listen: Endpoint): Promise<boolean> {
  if (getSocketPath(address) !== null) return true;
  const endpoint = parseEndpoint(withoutScheme(address));
  if (endpoint?.port !== listen.port) return false;
  if (!isAnyHost(listen)) return endpoint.host === listen.host;
  // Only an address of this machine can be bound.
  return new Promise((resolve) => {
    const server = createServer().once('error', () => resolve(false));
    server.listen(0, endpoint.host, () => server.close(() => resolve(true)));
  });
}
