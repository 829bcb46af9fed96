/* Chooses the backup for each volume of a restore, and says what the user should know about it. */
import {
  chooseBackup,
  describeBackup,
  listBackups,
  readManifest,
} from '../../../../backups/catalog.ts';
import { backupDamaged } from '../../../../backups/errors.ts';
import { hasCommandChanged } from '../../../../backups/fingerprints.ts';
import type { ObjectStore } from '../../../../backups/object-store.ts';
import { findLastingCollapse, selectEarlier } from '../../../../backups/shrunken-backups.ts';
import { listWrittenBy } from '../../../../cluster/queries/backups.ts';
import { findVolumeProblem } from '../../../../cluster/queries/volumes.ts';
import type { Scope } from '../../../../model/access/scope.ts';
import type {
  BackupManifest,
  BackupRef,
  Collapse,
  StoredBackup,
} from '../../../../model/backups/store.ts';
import {
  getDumpCommands,
  hasOptedOut,
  VOLUME_CONTENTS,
  type VolumeContent,
} from '../../../../model/backups/volumes.ts';
import type { NodeId } from '../../../../model/ids.ts';
import { shell } from '../../../../model/text/shell.ts';
import { must } from '../../../../model/util/invariant.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import { listOrigins, storeNotSet } from '../../../backups/cluster-store.ts';
import type { Replica } from '../../../replica/replica.ts';
import { describeMigrations } from './migrations.ts';

export interface SourceRequest {
  readonly replica: Replica;
  readonly store: ObjectStore | null;
  /** All backups in the store, including those of other clusters, newest first. */
  readonly refs: readonly BackupRef[];
  /** The volume that the user has asked for. Its companions must be restored together with it. */
  readonly mainVolume: string;
  readonly nodeId: NodeId;
  /** The ids of the backups that the user has named, by volume. */
  readonly backupIds: ReadonlyMap<string, string>;
  readonly scope: Scope;
}

/** What a restore will do with one volume. */
export interface PlannedVolume {
  readonly name: string;
  /** The volume whose data will be set aside, or null if no volume has this name now. */
  readonly replaces: { readonly id: string; readonly nodeId: NodeId } | null;
  /** Null if the volume is created empty. */
  readonly source: ChosenBackup | null;
  readonly warnings: readonly string[];
}

/** `bytes` is the size in the store, and `plainBytes` the size of the original data. */
type BackupSize = Required<Pick<BackupManifest, 'bytes' | 'plainBytes'>>;

interface ChosenBackup {
  readonly backup: StoredBackup;
  readonly content: VolumeContent;
  readonly size: BackupSize;
  /** The backup before this backup, so that the user can compare their sizes. */
  readonly predecessor: { readonly id: string; readonly size: BackupSize } | null;
  /** Set if an earlier backup had over ten times as much data (src/backups/shrunken-backups.ts). */
  readonly collapse: Collapse | undefined;
  /** Whether the volume's commands `dump` and `restore` have changed since the backup. */
  readonly hasDumpChanged: boolean;
  readonly hasRestoreChanged: boolean;
}

export const cannotRestore = (reason: string): QuorateError =>
  new QuorateError('volumeConflict', `${reason}. Nothing was changed`);

const isOfVolume = (name: string) => (ref: BackupRef) => ref.source.volume?.name === name;
const formatDate = ({ createdAt }: BackupRef): string => new Date(createdAt).toISOString();
const toSize = ({ bytes, plainBytes = 0 }: BackupManifest) => ({ bytes, plainBytes });

/**
 * Lists the id of this cluster and of the clusters that it was copied from, newest first. For
 * example, a drill runs on an independent copy, which restores the backups of the original.
 */
const listOwnClusterIds = ({ state, config }: Replica): string[] => [
  ...new Set([config.clusterId, ...listOrigins(state).toReversed()]),
];

/** Lists this cluster's backups of a volume, newest first. */
export async function listOwnBackups(
  replica: Replica,
  store: ObjectStore,
  name: string,
): Promise<BackupRef[]> {
  const lists = await Promise.all(listOwnClusterIds(replica).map((id) => listBackups(store, id)));
  return lists.flat().filter(isOfVolume(name));
}

const selectOwnBackups = ({ replica, refs }: SourceRequest, name: string): BackupRef[] =>
  listOwnClusterIds(replica)
    .flatMap((id) => refs.filter(({ source }) => source.clusterId === id))
    .filter(isOfVolume(name));

/** Plans the restore of the requested volume, or of a volume that must be restored with it. */
export async function planVolume(request: SourceRequest, name: string): Promise<PlannedVolume> {
  const { state } = request.replica;
  const volume = state.volumes.byName.get(name);
  const replaces = volume ? { id: volume.id, nodeId: volume.nodeId } : null;

  // A volume with `backup: false` is created empty, but only if the volume is lost, or has to be
  // restored together with the volume that the user asked for.
  const policy = state.volumes.backups.get(name)?.policy;
  const mayStartEmpty = hasOptedOut(policy) && !request.backupIds.has(name);
  const isLost = volume !== undefined && findVolumeProblem(state, volume) !== null;
  const isCompanion = name !== request.mainVolume;
  if (mayStartEmpty && (isCompanion || isLost))
    return { name, replaces, source: null, warnings: describeUnusedBackup(request, name) };

  const source = await readSource(request, name, chooseRef(request, name));
  const usesNewestBackups = request.backupIds.size === 0;
  const warnings = [
    ...(usesNewestBackups ? describeAlternatives(request, name, source.backup) : []),
    ...describeSource(request, name, source),
    ...describeMigrations(state, name, source, request.scope),
  ];
  return { name, replaces, source, warnings };
}

/** The backup of another cluster is chosen only if the user has named a backup of that cluster. */
function chooseRef(request: SourceRequest, name: string): BackupRef {
  const named = findNamed(request, name);
  if (named !== null) return named;

  const mainBackup = findNamed(request, request.mainVolume);
  const ref =
    mainBackup === null
      ? selectOwnBackups(request, name)[0]
      : findNearest(request, name, mainBackup);
  if (ref !== undefined) return ref;

  if (name !== request.mainVolume)
    throw cannotRestore(
      `volume ${name} must be restored together with ${request.mainVolume}, but has no backup. If it may start empty, declare backup: false for it`,
    );
  if (request.store === null) throw storeNotSet();

  const [hint] = describeEarlierCluster(request, name);
  throw new QuorateError(
    'backupNotFound',
    hint === undefined
      ? `the store has no backup of the volume ${name}. Check the bucket and the prefix, and see quorate backup list`
      : `this cluster has made no backup of the volume ${name}, but ${hint}`,
  );
}

function findNamed({ store, refs, backupIds }: SourceRequest, name: string): BackupRef | null {
  const id = backupIds.get(name);
  if (id === undefined) return null;
  if (store === null) throw storeNotSet();
  return chooseBackup(refs.filter(isOfVolume(name)), { id });
}

/** A database and its uploads agree best if their backups were made at about the same time. */
function findNearest(
  request: SourceRequest,
  name: string,
  mainBackup: BackupRef,
): BackupRef | undefined {
  const ofSameCluster = request.refs
    .filter(isOfVolume(name))
    .filter(({ source }) => source.clusterId === mainBackup.source.clusterId);
  const candidates = ofSameCluster.length > 0 ? ofSameCluster : selectOwnBackups(request, name);

  const getDistance = (ref: BackupRef, field: 'createdAt' | 'revision'): number =>
    Math.abs(ref[field] - mainBackup[field]);
  // `bytes` is null if the data of a backup is missing from the store.
  return candidates
    .filter(({ bytes }) => bytes !== null)
    .sort(
      (a, b) =>
        getDistance(a, 'createdAt') - getDistance(b, 'createdAt') ||
        getDistance(a, 'revision') - getDistance(b, 'revision'),
    )
    .at(0);
}

async function readSource(
  request: SourceRequest,
  name: string,
  ref: BackupRef,
): Promise<ChosenBackup> {
  const { state } = request.replica;
  const store = must(request.store, 'a backup was found in the store');
  const [earlier] = selectEarlier(request.refs, ref);
  const [backup, manifest, predecessor] = await Promise.all([
    describeBackup(store, ref),
    readManifest(store, ref),
    // The predecessor is only shown, so it must not keep a good backup from being restored.
    earlier && readManifest(store, earlier).catch(() => null),
  ]);

  const content = VOLUME_CONTENTS.find((known) => known === manifest?.content);
  if (backup.damage !== null || manifest === null || content === undefined)
    throw backupDamaged(backup, backup.damage ?? 'it holds neither files nor a dump');

  const commands = getDumpCommands(state.volumes.backups.get(name)?.policy);
  const service = commands && state.services.byId.get(commands.service);
  const canLoadDump = service && !service.isRemoving && listWrittenBy(service).includes(name);
  if (content === 'dump.gz' && !canLoadDump)
    throw cannotRestore(
      `the backup of ${name} is a dump, and the cluster does not know how to load it. First apply the file that declares the volume's service and its restore command`,
    );

  return {
    backup,
    content,
    size: toSize(manifest),
    predecessor: predecessor ? { id: predecessor.id, size: toSize(predecessor) } : null,
    collapse: findLastingCollapse(manifest),
    hasDumpChanged: commands !== null && hasCommandChanged(manifest, commands, 'dump'),
    hasRestoreChanged: commands !== null && hasCommandChanged(manifest, commands, 'restore'),
  };
}

function* describeSource(
  { replica, refs }: SourceRequest,
  name: string,
  source: ChosenBackup,
): Iterable<string> {
  const { clusterId } = source.backup.source;
  if (!listOwnClusterIds(replica).includes(clusterId))
    yield `the backup of ${name} was made by another cluster, ${clusterId}`;

  const larger = refs.find(({ id }) => id === source.collapse?.backupId);
  if (larger !== undefined)
    yield `this backup of ${name} has less than a tenth of the data of the backup from ${formatDate(larger)}. To get that data instead, run ${shell`quorate volumes restore ${name} --backup ${larger.id}`}`;

  if (source.hasRestoreChanged)
    yield `the restore command of ${name} has changed since this backup was made. The current command will be used, so make sure that it can load the older dump`;
}

/** Names the backups that the user may want instead of the newest backup. */
function* describeAlternatives(
  request: SourceRequest,
  name: string,
  newest: BackupRef,
): Iterable<string> {
  const own = selectOwnBackups(request, name);
  const last = request.replica.state.volumes.backups.get(name)?.last;
  if (last && !own.some(({ id }) => id === last.id))
    yield `the last backup of ${name}, ${last.id}, is not in the store`;

  // After a volume was deleted by mistake, the newest backup is that of the empty new volume.
  const earlier = own.find(({ source }) => source.volume?.id !== newest.source.volume?.id);
  if (earlier !== undefined)
    yield `${name} was created anew or restored earlier. The newest backup of the data from before then is ${earlier.id}`;

  yield* describeEarlierCluster(request, name);
}

/**
 * A cluster that was built anew soon has a backup of its own empty volume. If the backups of
 * another cluster have ended before those of this cluster began, that cluster probably has the
 * wanted data.
 */
function describeEarlierCluster(request: SourceRequest, name: string): string[] {
  const ownIds = listOwnClusterIds(request.replica);
  const firstOwnAt = selectOwnBackups(request, name).at(-1)?.createdAt ?? Number.POSITIVE_INFINITY;

  // In a Map, a later entry replaces an earlier entry, so each cluster's newest backup remains.
  const oldestFirst = request.refs.filter(isOfVolume(name)).reverse();
  const newestByCluster = new Map(oldestFirst.map((ref) => [ref.source.clusterId, ref]));
  const [ref] = [...newestByCluster.values()]
    .filter(
      ({ source, createdAt }) => !ownIds.includes(source.clusterId) && createdAt <= firstOwnAt,
    )
    .sort((a, b) => b.createdAt - a.createdAt);
  if (ref === undefined) return [];

  return [
    `the store has a backup of ${name} that another cluster, ${ref.source.clusterId}, made at ${formatDate(ref)}. To get that data, run ${shell`quorate volumes restore ${name} --node ${request.nodeId} --backup ${ref.id}`}`,
  ];
}

function describeUnusedBackup(request: SourceRequest, name: string): string[] {
  const [older] = selectOwnBackups(request, name);
  if (older === undefined) return [];
  return [
    `the store still has a backup of ${name} from ${formatDate(older)}. To get that data instead of an empty volume, run ${shell`quorate volumes restore ${name} --node ${request.nodeId} --backup ${older.id}`}. If that backup is a dump, first declare the volume's dump and restore commands again`,
  ];
}
