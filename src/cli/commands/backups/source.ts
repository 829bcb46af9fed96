/*
 * The commands for stored backups reach the store through the managers or, if the cluster is gone,
 * directly.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Command } from 'commander';
import {
  type BackupChoice,
  chooseBackup,
  deleteBackup,
  describeBackup,
  describeBackups,
  describeLaterBackup,
  listBackups,
  readManifest,
} from '../../../backups/catalog.ts';
import { readStoreCredentials } from '../../../backups/credentials.ts';
import { readBackup, readEncrypted } from '../../../backups/download.ts';
import { findKey, toPublicKey, toRecipient } from '../../../backups/keys.ts';
import type { ObjectStore } from '../../../backups/object-store.ts';
import { findBackupWithOtherKey } from '../../../backups/replaced-key.ts';
import { openStore } from '../../../backups/store.ts';
import type { Client } from '../../../client/client.ts';
import { saveBackup } from '../../../manager/backups/file.ts';
import {
  type BackupRef,
  DEFAULT_REGION,
  type StoreAddress,
  type StoredBackup,
} from '../../../model/backups/store.ts';
import { raiseAtExit, UsageError } from '../../../terminal/exit.ts';
import { formatTime, printStderr } from '../../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../../lib/command.ts';
import { downloadBackup, withProgress } from './files.ts';

export interface StoreFlags {
  readonly endpoint?: string;
  readonly region?: string;
}

export interface ChoiceFlags {
  readonly backup?: string;
  readonly cluster?: string;
}

export interface SourceFlags extends ClusterFlags, StoreFlags {
  readonly from?: string;
}

export const addStoreOptions = (command: Command): Command =>
  command
    .option(
      '--endpoint <url>',
      'the URL of the S3-compatible store (default: AWS_ENDPOINT_URL, or else AWS)',
    )
    .option(
      '--region <name>',
      `the region of the bucket (default: AWS_REGION, or else ${DEFAULT_REGION})`,
    );

export const addChoiceOptions = (command: Command): Command =>
  command
    .option('--backup <id>', 'the backup in the store (default: the newest)')
    .option('--cluster <id>', 'the cluster, if several clusters share the prefix in the store');

/** Creates a command that reads the store through the cluster, or directly if `--from` is given. */
export const createSourceCommand = (name: string, description: string): Command =>
  addStoreOptions(
    createClusterCommand(name, description).option(
      '--from <store>',
      'use this store (s3://BUCKET/PREFIX) directly, without a cluster. The credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY',
    ),
  );

/** The flags take precedence over the variables. An empty `--endpoint` means AWS. */
export function resolveAddress(storeUrl: string, { endpoint, region }: StoreFlags): StoreAddress {
  const { AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, AWS_REGION, AWS_DEFAULT_REGION } = process.env;
  const endpointUrl = endpoint ?? (AWS_ENDPOINT_URL_S3 || AWS_ENDPOINT_URL);
  return {
    to: storeUrl,
    endpoint: endpointUrl || null,
    region: region ?? (AWS_REGION || AWS_DEFAULT_REGION || DEFAULT_REGION),
  };
}

/** Like `chooseBackup`, but tells the user if it is doubtful which backup is the newest. */
export function chooseAndWarn(refs: readonly BackupRef[], choice: BackupChoice): BackupRef {
  const ref = chooseBackup(refs, choice);
  const warning = choice.id === undefined ? describeLaterBackup(refs, ref) : null;
  if (warning !== null) printStderr(`warning: ${warning}`);
  return ref;
}

/** The backups in a store. */
export interface Catalog {
  /** All backups under the prefix, newest first. */
  readonly refs: readonly BackupRef[];
  /** The cluster that the command talks to, unless it is a copy that only reads this store. */
  readonly ownClusterId: string | undefined;
  describe(refs: readonly BackupRef[]): Promise<StoredBackup[]>;
  /**
   * The volumes that should have backups, in the cluster that has made this backup of its state.
   */
  listDeclaredVolumes(state: BackupRef): Promise<readonly string[]>;
  readEncrypted(backup: StoredBackup): AsyncIterable<Uint8Array>;
  delete(backup: BackupRef): Promise<void>;
}

/**
 * Runs `work` on the store that --from names, or else on the cluster's store, through the managers.
 */
export function withCatalog(
  flags: SourceFlags,
  work: (catalog: Catalog) => Promise<void>,
): Promise<void> {
  if (flags.from !== undefined)
    return withStore(flags.from, flags, async (store) => work(await readStoreCatalog(store)));

  if (flags.endpoint !== undefined || flags.region !== undefined)
    throw new UsageError(
      '--endpoint and --region belong to --from s3://BUCKET/PREFIX: add that flag',
    );
  return withClient(flags, async (client) => work(await readClusterCatalog(client, flags)));
}

async function readStoreCatalog(store: ObjectStore): Promise<Catalog> {
  return {
    refs: await listBackups(store),
    ownClusterId: undefined,
    describe: (refs) => describeBackups(store, refs),
    listDeclaredVolumes: async (state) => (await readManifest(store, state))?.volumeNames ?? [],
    readEncrypted: (backup) => readEncrypted(store, backup),
    delete: (backup) => deleteBackup(store, backup),
  };
}

async function readClusterCatalog(client: Client, flags: ClusterFlags): Promise<Catalog> {
  const all = await client.backups.list();
  const { clusterId, backupStore } = await client.cluster.get();
  return {
    refs: all,
    ownClusterId: backupStore?.isReadOnly === true ? undefined : clusterId,
    // The cluster's list already includes what the manifests say.
    describe: async (refs) => all.filter((backup) => refs.includes(backup)),
    async listDeclaredVolumes({ source }) {
      if (source.clusterId !== clusterId) return [];
      const volumes = await client.volumes.list();
      return volumes
        .filter(({ backup }) => backup && backup.state !== 'off')
        .map(({ name }) => name);
    },
    async *readEncrypted({ id }) {
      yield* await downloadBackup(flags, { id });
    },
    delete: ({ id }) => client.backups.delete(id),
  };
}

async function withStore(
  storeUrl: string,
  flags: StoreFlags,
  work: (store: ObjectStore) => Promise<void>,
): Promise<void> {
  const store = await openStore(resolveAddress(storeUrl, flags), readStoreCredentials());
  try {
    await work(store);
  } finally {
    store.close();
  }
}

/**
 * Decrypts a backup of the state into a private temporary file, which exists while `work` runs.
 * The second argument of `work` looks for a newer backup that has another recovery key.
 */
export async function withDownloadedBackup(
  storeUrl: string,
  keys: readonly string[],
  flags: StoreFlags & ChoiceFlags,
  work: (file: string, findNewerKey: () => Promise<string | null>) => Promise<void>,
): Promise<void> {
  if (keys.length === 0)
    throw new UsageError('the backups in a store are encrypted: add --recovery-key-file');

  const directory = mkdtempSync(join(tmpdir(), 'quorate-restore-'));
  const remove = (): void => rmSync(directory, { recursive: true, force: true });
  // The decrypted state must not stay behind if the user interrupts the restore.
  process.once('exit', remove);
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.once(signal, () => {
      raiseAtExit(signal);
      process.exit(128 + constants.signals[signal]);
    });

  const file = join(directory, 'backup');
  await withStore(storeUrl, flags, async (store) => {
    const ref = chooseAndWarn(await listBackups(store), {
      id: flags.backup,
      clusterId: flags.cluster,
    });
    if (ref.source.volume !== null)
      throw new UsageError(
        `--backup ${ref.id}: this is a backup of the volume ${ref.source.volume.name}, and not of a cluster`,
      );

    const backup = await describeBackup(store, ref);
    // This throws if no key fits, which the user should learn before the download begins.
    const recipient = toRecipient(toPublicKey(findKey(backup, keys)));
    printStderr(`Using the backup ${backup.id}, which was made ${formatTime(backup.createdAt)}.`);
    await withProgress('downloading', (onBytes) =>
      saveBackup(file, readBackup(store, backup, keys), onBytes),
    );

    const chosen = { clusterId: ref.source.clusterId, createdAt: ref.createdAt };
    await work(file, () => findBackupWithOtherKey(store, chosen, recipient));
  }).finally(remove);
}
