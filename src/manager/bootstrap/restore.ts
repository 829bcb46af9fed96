/*
 * Fills a manager's data directory from a backup. The backup becomes the manager's snapshot, and a
 * few log entries after the snapshot begin a new *timeline*, which is a period of the cluster's
 * life that the managers of earlier periods cannot join. Those entries make this manager the only
 * member, pause the cluster, and declare all nodes lost.
 */
import { v4 } from 'uuid';
import { plus, type ServerId, serverId, term, type WriteSeq } from '../../../raft/ids.ts';
import { UNKNOWN_CLUSTER } from '../../../raft/membership.ts';
import { fillDirectory, type InitialState } from '../../../storage/fill-from-snapshot.ts';
import { PeerStore } from '../../../storage/peer-book.ts';
import {
  ACCESS_KEY,
  decodeAccess,
  decodeMeta,
  decodePack,
  encodeAccess,
  encodeRecord,
  META_KEY,
  RECORD_VERSION,
  UNFINISHED_RANGE,
} from '../../cluster/codec/records.ts';
import { findEntityKind, NODE_OWNERS, NODES, SECRETS } from '../../cluster/state/entities.ts';
import type { CertificateAuthority } from '../../model/access/credentials.ts';
import type { Command } from '../../model/command.ts';
import { findValue } from '../../model/secret.ts';
import { type AtMostOnceCounts, isAtMostOnce, RESTORE_REASON } from '../../model/tasks/attempts.ts';
import type { WallTime } from '../../model/time.ts';
import { getNewestVersion, VERSIONS } from '../../model/versions.ts';
import { formatTimeline } from '../../protocol/cluster-timeline.ts';
import { type Random, randomString, uuidBytes } from '../../shared/random.ts';
import type { Backup } from '../backups/file.ts';
import { BackupError, type BackupHeader } from '../backups/header.ts';
import {
  findCredentials,
  isChannelKey,
  isSecretKey,
  restoreChannel,
  type SecretValues,
  withCredentials,
} from '../backups/secrets.ts';
import { isCaOf } from '../keys/certificates.ts';
import { readKeyring, writeKeyring } from '../keys/keyring.ts';
import { decrypt, type EncryptedBox } from '../keys/recovery-key.ts';
import {
  encodeAddressBook,
  type ManagerEntry,
  parseAddressBook,
} from '../membership/address-book.ts';
import type { KnownBook } from '../membership/known-managers.ts';
import { createInitialCa } from './keyring.ts';
import { requireNoQuorum, writeOrigin } from './live-cluster.ts';
import { ensureEmptyDirectory, retireDirectory } from './prepare.ts';
import { createTimelineEntries } from './timeline.ts';
import { encodeTimelineCounters } from './timeline-counters.ts';

/** Server ids to skip: some may have been assigned since the backup, and ids are never reused. */
const ID_GAP = 1000;
const LOST_REASON = `the cluster was ${RESTORE_REASON}`;

/** Decrypts a backup's CAs, or returns null if it has none. Throws BackupError on a wrong key. */
export function decryptCas(
  { cas }: BackupHeader,
  recoveryKey: string,
): readonly CertificateAuthority[] | null {
  return cas && openBox(cas, recoveryKey);
}

/** Like `decryptCas`, but for the values of the backup's secrets. */
export const decryptSecrets = (
  { secrets = null }: BackupHeader,
  recoveryKey: string,
): SecretValues | null => secrets && openBox(secrets, recoveryKey);

function openBox<Content>(box: EncryptedBox, recoveryKey: string): Content {
  const text = decrypt(recoveryKey, box);
  if (text === null)
    throw new BackupError(
      'recoveryKeyWrong',
      'this is not the recovery key of the cluster in this backup. Nothing was changed',
    );
  return JSON.parse(text) as Content;
}

/**
 * The CAs of the backup's cluster, if `directory` still has them with their keys. Otherwise null.
 */
export function readStoredCas(
  { clusterId }: BackupHeader,
  directory: string,
): readonly CertificateAuthority[] | null {
  const cas = readKeyring(directory)?.cas ?? [];
  const newest = cas.at(-1);
  const hasPrivateKey = newest !== undefined && newest.key !== '';
  return hasPrivateKey && isCaOf(newest, clusterId) ? cas : null;
}

export interface RestoreOptions {
  /** Must be empty or missing, unless `onReplaced` is given. */
  readonly directory: string;
  /**
   * If given, the data of a stopped manager in the directory is first moved to a subfolder, and
   * this function is called with the subfolder's path.
   */
  readonly onReplaced?: (retiredPath: string) => void;
  /** The name of the restored cluster's only manager. */
  readonly name: string;
  /**
   * Continues the cluster of the backup, with its id, tokens and nodes. If `cas` is null,
   * it gets a new CA. By default the result is an independent cluster with a new id, a new CA, and
   * no tokens or nodes.
   */
  readonly takeOver?: {
    readonly cas: readonly CertificateAuthority[] | null;
    /** The public half of a recovery key that replaces the key of the backup. */
    readonly nextPublicKey?: string | undefined;
  };
  /** The values to give back to the secrets. Default: none. */
  readonly secrets?: SecretValues | null;
  readonly random: Random;
  /** Milliseconds since 1970. */
  readonly wallMs: WallTime;
}

/** What the operator must be told about the records of a backup. */
export interface RestoreFindings {
  /** The ids of the secrets that have no value. */
  readonly missingSecrets: string[];
  /** The notification channels that are switched off, because they have no URL. */
  readonly offChannels: string[];
  /**
   * How many unfinished tasks have `maxAttempts: 1`. They may have run after the backup was made.
   */
  readonly atMostOnce: AtMostOnceCounts;
}

/**
 * Restores the cluster of a backup into an empty directory: a new timeline with one manager,
 * paused. Attempts that ran at the time of the backup are lost, and their tasks are pending again.
 * Rejects with ClusterRunningError, ConfigError, StorageError or BackupError, leaving the directory
 * empty.
 */
export async function restore(
  backup: Backup,
  options: RestoreOptions,
): Promise<RestoreFindings & { directory: string; clusterId: string; timeline: string }> {
  const { directory: path, takeOver, onReplaced, random, wallMs } = options;
  const { clusterId: originId, meta } = backup.header;
  requireReadable(backup.header);

  const isIndependent = takeOver === undefined;
  if (!isIndependent) await requireNoQuorum(originId, meta.configuration);

  const retiredPath = onReplaced === undefined ? null : await retireDirectory(path);
  if (retiredPath !== null) onReplaced?.(retiredPath);
  const directory = await ensureEmptyDirectory(path);

  const clusterId = isIndependent ? randomString(random, 20) : originId;
  const origin = describeOrigin(backup.header, clusterId);
  writeOrigin(directory, isIndependent ? origin : null);

  const cas = takeOver?.cas ?? null;
  if (cas === null) createInitialCa(random, directory, clusterId, wallMs);
  else writeKeyring(directory, { cas, own: null });

  const { self, timeline, known, state, findings } = planTimeline(backup, options);
  new PeerStore(directory).saveBook(known);
  await fillDirectory(
    {
      directory,
      clusterId,
      serverId: self,
      bootstrap: UNKNOWN_CLUSTER,
      randomIncarnation: () => v4({ random: uuidBytes(random) }),
    },
    state,
  );

  return { directory, clusterId, timeline, ...findings };
}

function requireReadable({ version, recordVersion, clusterVersion }: BackupHeader): void {
  if (recordVersion !== RECORD_VERSION || clusterVersion > getNewestVersion(VERSIONS))
    throw new BackupError(
      'backupFormat',
      `this version cannot read the backup's records: restore it with Quorate ${version}, which made it. Nothing was changed`,
    );
}

/** An independent copy remembers the original's addresses, so that it never advertises them. */
function describeOrigin({ clusterId, meta }: BackupHeader, restoredClusterId: string) {
  const { managers } = parseAddressBook(meta.configuration);
  const addresses = managers.flatMap(({ api, peer }) => [api, peer]);
  return { clusterId, restoredClusterId, addresses };
}

type TimelineOptions = Omit<RestoreOptions, 'directory' | 'onReplaced'>;

/** Everything that the storage of a restored manager begins with. */
interface TimelinePlan {
  readonly self: ServerId;
  readonly timeline: string;
  /** The new address book, with the index of the log entry that contains it. */
  readonly known: KnownBook;
  /** The backup's records, and the first write of the log. */
  readonly state: InitialState;
  /** Complete only after the chunks of `state` have been stored. */
  readonly findings: RestoreFindings;
}

/** The part of `restore` that needs neither files nor a network. */
export function planTimeline(
  backup: Pick<Backup, 'chunks'> & {
    readonly header: Pick<BackupHeader, 'clusterId' | 'meta' | 'tls' | 'format' | 'clusterVersion'>;
  },
  options: TimelineOptions,
): TimelinePlan {
  const { name, takeOver, random, wallMs } = options;
  const { clusterId: originId, meta, tls } = backup.header;

  const oldBook = parseAddressBook(meta.configuration);
  const self = serverId(oldBook.nextId + ID_GAP);
  // The old cluster may have begun more timelines since, and others may have restored this backup
  // too. The time makes the latest restore the newest timeline.
  const timeline = {
    number: Math.max(oldBook.timeline.number + 1, Math.floor(wallMs / 1000)),
    nonce: randomString(random, 8),
  };
  const book = encodeAddressBook({
    timeline,
    nextId: serverId(self + 1),
    minVoters: 0,
    managers: [createPlaceholderEntry(self, name, tls, random)],
  });

  const { filter, mapValue, commands, findings } = createRecordEditor(options);
  const newTerm = term(meta.term + 1);
  const restoredFrom = takeOver === undefined ? originId : undefined;
  const state: InitialState = {
    meta,
    source: { clusterId: originId, filter, mapValue },
    chunks: backup.chunks(),
    // This is called after all chunks have passed through `filter`, so `commands` is complete.
    createWrite: () => ({
      seq: 1 as WriteSeq,
      hardState: { term: newTerm, vote: self, commit: meta.index },
      truncateFrom: null,
      snapshot: meta,
      entries: createTimelineEntries(
        { after: meta.index, term: newTerm, self, book },
        commands,
        restoredFrom,
      ),
    }),
  };

  const known = { index: plus(meta.index, 1), text: book };
  return { self, timeline: formatTimeline(timeline), known, state, findings };
}

/**
 * Decides which records of a backup are restored, and with which values. As the records pass
 * through `filter` and `mapValue`, the editor collects the timeline's first commands, and its
 * findings.
 */
function createRecordEditor({ takeOver, secrets, wallMs }: TimelineOptions) {
  const isIndependent = takeOver === undefined;
  const atMostOnce = { pending: 0, running: 0 };

  const commands: Command[] = [{ type: 'pause', queue: null, includesServices: true }];
  let previousCa: string | null = null;
  for (const ca of takeOver?.cas ?? []) {
    commands.push({ type: 'addCa', ca, after: previousCa });
    previousCa = ca.certificate;
  }
  // As a part of the timeline's first entries, this precedes the first backup.
  if (takeOver?.nextPublicKey !== undefined)
    commands.push({ type: 'setRecoveryKey', publicKey: takeOver.nextPublicKey });

  const collect = (key: string, value: Uint8Array): void => {
    // Unfinished tasks are stored in *packs* of many tasks, whose keys all have this prefix.
    if (key.startsWith(UNFINISHED_RANGE.gte)) countAtMostOnce(atMostOnce, value);
    if (findEntityKind(key) === NODES) commands.push(...createNodeCommands(value, isIndependent));
  };

  const filter = (key: string, value: Uint8Array): boolean => {
    collect(key, value);
    // An independent copy must not accept the tokens and workers of the original cluster.
    const grantsAccess = key === ACCESS_KEY || findEntityKind(key) === NODE_OWNERS;
    return !(isIndependent && grantsAccess);
  };

  const missingSecrets: string[] = [];
  const offChannels: string[] = [];
  const mapValue = (key: string, value: Uint8Array): Uint8Array => {
    // Raise the counters of epochs and sessions above any that the old cluster may have used since.
    if (key === META_KEY) return encodeTimelineCounters(decodeMeta(value), wallMs);

    const credentials = key === ACCESS_KEY ? findCredentials(secrets) : null;
    if (credentials !== null)
      return encodeAccess(withCredentials(decodeAccess(value), credentials));

    if (isChannelKey(key)) {
      const channel = restoreChannel(value, secrets, isIndependent);
      if (channel.target === null) offChannels.push(channel.name);
      return encodeRecord(channel);
    }

    if (!isSecretKey(key)) return value;
    const stored = SECRETS.decode(value);
    const secret = { ...stored, values: secrets?.[stored.id] ?? stored.values };
    if (findValue(secret) === undefined) missingSecrets.push(secret.id);
    return encodeRecord(secret);
  };

  return { filter, mapValue, commands, findings: { missingSecrets, offChannels, atMostOnce } };
}

/** Every node is lost, because its attempts belong to the old timeline. Its worker can rejoin. */
function* createNodeCommands(record: Uint8Array, isIndependent: boolean): Iterable<Command> {
  const { id: nodeId, session, state } = NODES.decode(record);
  if (state !== 'lost')
    yield { type: 'loseNode', nodeId, session, reason: LOST_REASON, endsInstances: true };
  if (isIndependent) yield { type: 'removeNode', nodeId };
}

function countAtMostOnce(counts: AtMostOnceCounts, pack: Uint8Array): void {
  for (const { status } of decodePack(pack).filter(isAtMostOnce))
    counts[status.state === 'pending' ? 'pending' : 'running']++;
}

/** Uses addresses at which nothing listens. The manager reports its real addresses at its start. */
function createPlaceholderEntry(
  id: ServerId,
  name: string,
  tls: boolean,
  random: Random,
): ManagerEntry {
  const api = `${tls ? 'https' : 'http'}://127.0.0.1:1`;
  return {
    id,
    name,
    peer: '127.0.0.1:2',
    api,
    labels: {},
    votes: true,
    key: randomString(random, 24),
    replaces: 0,
  };
}
