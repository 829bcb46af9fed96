/**
 * The first step of a start: finding out which cluster the data directory belongs to. A directory
 * that has run before has an *identity*, which is its cluster id and server id. A blank directory
 * may have an *intent*, in which `quorate init` or `quorate join` has recorded how to get an
 * identity. Without either, the managers in --initial-cluster are asked.
 */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { readChecksummed, writeChecksummed } from '../../../storage/checksummed-file.ts';
import { createDirectory, JOINING, openFailed } from '../../../storage/directory.ts';
import { FORMAT_VERSION } from '../../../storage/keys.ts';
import { PeerStore } from '../../../storage/peer-book.ts';
import { readIdentity } from '../../../storage/read-identity.ts';
import { checkFormatVersion } from '../../../storage/recover.ts';
import { StorageError } from '../../../storage/storage.ts';
import { createHttpTransport } from '../../client/transport/http-call.ts';
import { shell } from '../../model/text/shell.ts';
import { isPermanent, QuorateError } from '../../protocol/errors.ts';
import type { Transport } from '../../protocol/transport.ts';
import { sleep, systemClock } from '../../shared/clock.ts';
import { ignoreInGit } from '../../shared/git-ignore.ts';
import { systemRandom } from '../../shared/random.ts';
import { readSecret, removeSecret, writeSecret } from '../keys/secrets.ts';
import { findManager, parseAddressBook } from '../membership/address-book.ts';
import { ConfigError, type ManagerConfig, type ManagerSettings } from '../shared/config.ts';
import { listenError } from '../shared/listen-error.ts';
import {
  type BootstrapIntent,
  Bootstrapper,
  type BootstrapperOptions,
  type ClusterIdentity,
} from './bootstrapper.ts';
import { findFoundingProblem } from './decide.ts';
import { createJoinIntent } from './join-intent.ts';
import { requireKeyring } from './keyring.ts';
import { ClusterExistsError, findExistingMember } from './live-cluster.ts';
import { requireLocalDisk } from './local-disk.ts';

const RETRY_MS = 1000;

export interface EnterResult {
  readonly config: ManagerConfig;
  /** Null unless the disk has just got its identity. */
  readonly newIdentity: ClusterIdentity | null;
}

type DiskOptions = Pick<BootstrapperOptions, 'expected'> & {
  /** Returns the token that the user has given for this start, if any. */
  readonly token: () => string | undefined;
};

interface EnterOptions extends DiskOptions, Pick<BootstrapperOptions, 'version' | 'logger'> {
  /** When this promise resolves, the manager stops waiting for an identity. */
  readonly stop: Promise<unknown>;
  /** Called when a blank disk has passed its checks, before it begins to wait for an identity. */
  readonly onWait?: () => void;
}

/** A data directory that has its identity. */
interface MemberDisk {
  readonly kind: 'member';
  readonly config: ManagerConfig;
}

/** A data directory that has no identity yet. */
interface BlankDisk {
  readonly kind: 'blank';
  readonly intent: BootstrapIntent | null;
  /** The token with which the manager joins. */
  readonly token: string | undefined;
}

/**
 * Checks whether the data directory has its identity. Changes nothing and uses no network. Rejects
 * with ConfigError, StorageError or ClusterExistsError if the manager would be unable to start.
 */
export async function inspectDirectory(
  settings: ManagerSettings,
  options: DiskOptions,
): Promise<MemberDisk | BlankDisk> {
  const { directory, tls } = settings;
  const identity = await readIdentity(directory);
  if (identity === null) return inspectBlankDisk(settings, options);

  const config = toCheckedConfig(settings, { ...identity, known: new PeerStore(directory).book });
  if (tls === true) requireKeyring(directory, () => options.token() ?? readJoinToken(directory));
  return { kind: 'member', config };
}

function inspectBlankDisk(settings: ManagerSettings, { expected, token }: DiskOptions): BlankDisk {
  const { directory, tls } = settings;
  const intent = readIntent(directory);
  if (intent?.existing !== undefined) throw new ClusterExistsError(directory, intent.existing);
  requireNoTlsDowngrade(settings, intent?.joinTarget?.addresses[0]);
  if (intent?.joinTarget != null) requirePeersAllowed(settings);
  if (intent === null && expected.length === 0) throw new ConfigError(formatUnprepared(directory));

  const createsCluster = intent?.newClusterId != null;
  const foundingProblem = createsCluster ? findFoundingProblem(expected) : null;
  if (foundingProblem !== null) throw new ConfigError(foundingProblem);

  const joinToken = createsCluster ? undefined : (token() ?? readJoinToken(directory));
  if (tls === true) {
    if (namesNoCluster(intent) && joinToken === undefined)
      throw new ConfigError(formatTokenRequired(directory));
    requireKeyring(directory, () => joinToken);
  }

  return { kind: 'blank', intent, token: joinToken };
}

const namesNoCluster = (intent: BootstrapIntent | null): boolean =>
  intent === null || (intent.newClusterId === null && intent.joinTarget === null);

/**
 * Returns the manager's configuration with its cluster identity. A blank disk first gets an
 * identity, which can take as long as the other managers need to start. Resolves with null if
 * `stop` settles before. Rejects with ConfigError, StorageError, or the error of the listening
 * socket.
 */
export async function enterCluster(
  settings: ManagerSettings,
  options: EnterOptions,
): Promise<EnterResult | null> {
  const inspected = await inspectDirectory(settings, options);
  if (inspected.kind === 'blank') return enterWithBlankDisk(settings, inspected, options);

  const { config } = inspected;
  ignoreInGit(settings.directory);
  if (config.name !== settings.name)
    options.logger.log(
      'warn',
      `this disk belongs to manager ${config.name}, so the manager keeps that name instead of ${settings.name}`,
      { name: settings.name },
    );
  return { config, newIdentity: null };
}

async function enterWithBlankDisk(
  settings: ManagerSettings,
  disk: BlankDisk,
  options: EnterOptions,
): Promise<EnterResult | null> {
  const { token, intent } = disk;
  await createDirectory(settings.directory).catch((error: unknown) => {
    throw openFailed(settings.directory, error);
  });
  ignoreInGit(settings.directory);
  requireLocalDisk(settings.directory);

  if (intent?.newClusterId != null && settings.tls === true)
    await requireNoExistingCluster(settings, intent, options.expected);
  options.onWait?.();

  const transport = createHttpTransport({
    clock: systemClock,
    ...(token === undefined ? {} : { token }),
  });
  try {
    return await waitForIdentity(transport, settings, disk, options);
  } finally {
    await transport.close();
  }
}

/** Creates or joins a cluster. Resolves with null if stopped. */
async function waitForIdentity(
  transport: Transport,
  settings: ManagerSettings,
  disk: BlankDisk,
  options: EnterOptions,
): Promise<EnterResult | null> {
  let { intent } = disk;
  // With TLS, blank managers cannot authenticate each other, so they can only join a cluster.
  if (namesNoCluster(intent) && settings.tls === true) {
    intent = await acquireJoinIntent(transport, settings, options);
    if (intent === null) return null;
  }

  const bootstrapper = new Bootstrapper({
    settings,
    expected: options.expected,
    version: options.version,
    intent,
    save: (next) => writeIntent(settings.directory, next),
    transport,
    clock: systemClock,
    random: systemRandom,
    logger: options.logger,
  });

  const closeServer = await serveWhileWaiting(bootstrapper, settings);

  void options.stop.then(() => bootstrapper.close());
  try {
    const identity = await bootstrapper.acquireIdentity();
    return identity === null
      ? null
      : { config: toCheckedConfig(settings, identity), newIdentity: identity };
  } finally {
    await closeServer();
  }
}

/** Lets other managers ask this manager what it waits for. Returns a function that ends this. */
async function serveWhileWaiting(
  bootstrapper: Bootstrapper,
  { tls, isAlone, listen }: ManagerSettings,
): Promise<() => Promise<void>> {
  // With TLS, nothing is served, because the manager has no certificate yet. A manager that runs
  // alone has nobody to wait for.
  if (tls === true || isAlone === true) return () => Promise.resolve();

  const { serveBootstrap } = await import('./bootstrap-server.ts');
  return serveBootstrap(bootstrapper, listen.api).catch((error: unknown) => {
    throw listenError(error, 'the API', listen.api, '--listen');
  });
}

/**
 * A disk that was wiped and then prepared by `quorate init` looks like the start of a new cluster.
 * Only the other managers know better. The refusal is recorded, because those managers might be
 * down when this one is started again. Without TLS, the bootstrapper joins their cluster instead.
 */
async function requireNoExistingCluster(
  { name, directory }: ManagerSettings,
  intent: BootstrapIntent,
  expected: DiskOptions['expected'],
): Promise<void> {
  const existing = await findExistingMember(expected.filter((other) => other.name !== name));
  if (existing === null) return;
  writeIntent(directory, { ...intent, existing });
  throw new ClusterExistsError(directory, existing);
}

/** A forgotten flag must not open a cluster that uses TLS to everybody. Throws ConfigError. */
function requireNoTlsDowngrade(
  { tls, insecure, directory, listen }: ManagerSettings,
  api: string | undefined,
): void {
  const clusterUsesTls = api?.startsWith('https:') === true;
  if (!clusterUsesTls || tls === true || insecure === true) return;
  throw new ConfigError(
    `${directory} belongs to a cluster that requires TLS and tokens (${api}), but on ${listen.api.host}:${listen.api.port} this manager would require neither. ` +
      'Give --listen with the address at which the others reach it, or --tls to stay on loopback; --insecure gives everybody who reaches it access to the cluster',
  );
}

/** Throws ConfigError if this manager runs alone, which means that it opens no port for peers. */
function requirePeersAllowed({ isAlone, directory }: ManagerSettings): void {
  if (isAlone === true)
    throw new ConfigError(
      `${directory} belongs to a cluster of several managers without TLS, which an agent serves only with --insecure`,
    );
}

/**
 * Combines the settings with the disk's identity. The name comes from the address book, not from
 * the flags. Throws ConfigError if the settings do not suit the cluster in that book.
 */
function toCheckedConfig(
  settings: ManagerSettings,
  { clusterId, serverId, known }: Pick<ClusterIdentity, 'clusterId' | 'serverId' | 'known'>,
): ManagerConfig {
  const book = parseAddressBook({ book: known.text });
  const local = findManager(book, serverId);
  requireNoTlsDowngrade(settings, local?.api);
  if (book.managers.length > 1) requirePeersAllowed(settings);
  return {
    ...settings,
    name: local?.name ?? settings.name,
    clusterId,
    serverId,
  };
}

/**
 * Polls the initial managers until one reports its cluster, and stores the intent to join that
 * cluster. Resolves with null if stopped.
 */
async function acquireJoinIntent(
  transport: Transport,
  { name, directory }: ManagerSettings,
  { expected, logger, stop }: EnterOptions,
): Promise<BootstrapIntent | null> {
  let stopped = false;
  void stop.then(() => {
    stopped = true;
  });

  while (!stopped) {
    let reason = '';
    let permanentError: QuorateError | null = null;
    for (const { api } of expected.filter((other) => other.name !== name)) {
      try {
        const intent = await createJoinIntent(transport, api, systemRandom);
        writeIntent(directory, intent);
        return intent;
      } catch (error) {
        if (error instanceof QuorateError && isPermanent(error.code)) permanentError = error;
        reason = (error as Error).message;
      }
    }
    if (permanentError !== null) throw permanentError;

    logger.log(
      'info',
      `no manager in --initial-cluster could be asked for the cluster yet: ${reason}`,
    );
    await sleep(systemClock, RETRY_MS);
  }
  return null;
}

const formatTokenRequired = (directory: string): string =>
  `${directory} is empty, and this manager listens beyond this machine, which requires TLS. Bootstrap a cluster with \`${shell`quorate init --data-dir ${directory}`}\`, or join one with a ` +
  'token (--token-file) of the role manager, or admin for an agent. In a network that you trust, give --insecure on all managers instead';

const formatUnprepared = (directory: string): string =>
  `${directory} belongs to no cluster yet. Bootstrap one with \`${shell`quorate init --data-dir ${directory}`}\`, join one with \`${shell`quorate join ADDRESS --data-dir ${directory}`}\`, ` +
  'or start all managers with the same --initial-cluster. If you expected data there: is the disk mounted?';

/** Removes the intent and the join token once the disk has its identity. */
export function removeIntent(directory: string): void {
  rmSync(join(directory, JOINING), { force: true });
  removeSecret(directory, JOIN_TOKEN);
}

const JOIN_TOKEN = 'join-token';
/** Keeps the token of `quorate join` for the manager's first start. */
export const writeJoinToken = (directory: string, token: string): void =>
  writeSecret(directory, JOIN_TOKEN, token);
export const readJoinToken = (directory: string): string | undefined =>
  readSecret<string>(directory, JOIN_TOKEN) ?? undefined;

/** Returns null if the directory has no intent. */
export function readIntent(directory: string): BootstrapIntent | null {
  const path = join(directory, JOINING);
  // The result is undefined if the file is missing, and null if it is damaged.
  const stored = readChecksummed(path);
  if (stored === undefined) return null;
  if (stored === null)
    throw new StorageError(
      'storageDamaged',
      `${path} is damaged. The directory holds no other data: remove the file, and prepare the directory again`,
    );

  const { formatVersion, ...intent } = stored as BootstrapIntent & { formatVersion?: number };
  checkFormatVersion(formatVersion);
  return intent;
}

export function writeIntent(directory: string, intent: BootstrapIntent): void {
  writeChecksummed(join(directory, JOINING), { formatVersion: FORMAT_VERSION, ...intent });
}
