/*
 * The subcommands of `quorate backup` for the backups in a store: now, list, verify, download,
 * delete.
 */
import type { Command } from 'commander';
import { replaceFile } from '../../../../storage/files.ts';
import { chooseBackup } from '../../../backups/catalog.ts';
import { checkDigest, decryptBackup } from '../../../backups/download.ts';
import { backupDamaged } from '../../../backups/errors.ts';
import { ChecksumVerifier } from '../../../manager/backups/checksum.ts';
import { PART_SUFFIX } from '../../../manager/backups/file.ts';
import type { BackupRef, StoredBackup } from '../../../model/backups/store.ts';
import { pluralize } from '../../../model/text/counts.ts';
import { formatAge } from '../../../protocol/text/volumes.ts';
import { EXIT, ExitError } from '../../../terminal/exit.ts';
import {
  failWith,
  formatBytes,
  formatTime,
  printList,
  printResult,
} from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';
import { readRecoveryKeys, recoveryKeysOption } from '../../lib/access/recovery-key.ts';
import { clusterNowMs } from '../../lib/cluster-clock.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  forEachId,
  withClient,
} from '../../lib/command.ts';
import { confirm } from '../../lib/confirm.ts';
import { column, formatItems, numberColumn } from '../../lib/text/table.ts';
import { countBytes, requireNewFile, withProgress } from './files.ts';
import {
  addChoiceOptions,
  type Catalog,
  type ChoiceFlags,
  chooseAndWarn,
  createSourceCommand,
  type SourceFlags,
  withCatalog,
} from './source.ts';

interface ReadFlags extends SourceFlags, ChoiceFlags {
  readonly recoveryKeyFile?: readonly string[];
}

/** Enough of `age1...` to tell the keys of one cluster apart. */
const KEY_CHARS = 12;

export const nowCommand = (): Command =>
  createClusterCommand(
    'now',
    'Upload a backup to the store now, and wait until the store has it.',
  ).action((flags: ClusterFlags) =>
    withClient(flags, async ({ backups }) =>
      printResult(
        flags,
        await backups.create(),
        (backup) => `${formatSummary(backup)} is in the store`,
      ),
    ),
  );

export const listCommand = (): Command =>
  createSourceCommand(
    'list',
    'List the backups in the store, newest first, with the recovery key that opens each backup.',
  )
    .alias('ls')
    .action((flags: SourceFlags) =>
      withCatalog(flags, async (catalog) =>
        printList(
          flags,
          await catalog.describe(catalog.refs),
          formatBackups,
          'the store has no backups',
        ),
      ),
    );

export const verifyCommand = (): Command =>
  addChoiceOptions(
    createSourceCommand(
      'verify',
      'Download the newest backups, and decrypt and check them. The command also fails if a volume that declares backups has none. Nothing is written to the disk.',
    ),
  )
    .addOption(recoveryKeysOption('the file with the recovery key').makeOptionMandatory())
    .action((flags: ReadFlags) => {
      const keys = readRecoveryKeys(flags.recoveryKeyFile);
      return withCatalog(flags, async (catalog) => {
        const verify = (id: string) => verifyBackup(catalog, id, keys, flags);
        if (flags.backup !== undefined) return forEachId([flags.backup], verify);

        await forEachId(listNewest(catalog, flags), verify);
        await requireVolumeBackups(catalog, flags);
      });
    });

async function verifyBackup(
  catalog: Catalog,
  id: string,
  keys: readonly string[],
  flags: ClusterFlags,
): Promise<void> {
  const backup = await choose(catalog, { backup: id });
  await withProgress('checking', async (onBytes) => {
    for await (const _chunk of countBytes(readChecked(catalog, backup, keys), onBytes)) {
      // Reading the backup to its end is the check.
    }
  });
  printResult(flags, backup, `${formatSummary(backup)} is complete, and the key opens it`);
}

export const downloadCommand = (): Command =>
  addChoiceOptions(createSourceCommand('download', 'Save a backup from the store as a file.'))
    .argument(
      '<file>',
      'the file to write. The backup appears under this name only when it is complete',
    )
    .addOption(
      recoveryKeysOption(
        'decrypt the backup with the recovery key in this file. Without a key, the file stays encrypted in the age format',
      ),
    )
    .option('--force', 'overwrite an existing file')
    .action((file: string, flags: ReadFlags & { readonly force?: boolean }) => {
      requireNewFile(file, flags);
      const keys = readRecoveryKeys(flags.recoveryKeyFile);
      return withCatalog(flags, async (catalog) => {
        const backup = await choose(catalog, flags);
        const isEncrypted = keys.length === 0;
        const bytes = isEncrypted
          ? checkDigest(backup, catalog.readEncrypted(backup))
          : readChecked(catalog, backup, keys);

        await withProgress('downloading', (onBytes) =>
          replaceFile(file, countBytes(bytes, onBytes), {
            temporary: `${file}${PART_SUFFIX}`,
            mode: 0o600,
          }),
        );

        const text = `${formatSummary(backup)} is in ${file}${isEncrypted ? ', still encrypted' : ''}`;
        printResult(flags, { ...backup, file, isEncrypted }, text);
      });
    });

export const deleteCommand = (): Command =>
  createSourceCommand('delete', 'Delete backups from the store.')
    .argument('<id...>', 'the backups')
    .option('--yes', 'do not ask for confirmation')
    .action((ids: string[], flags: SourceFlags & { readonly yes?: boolean }) =>
      withCatalog(flags, async (catalog) => {
        const refs = [...new Set(ids)].map((id) => chooseBackup(catalog.refs, { id }));
        const question = `${refs.map(formatSummary).join('\n')}\nDelete ${pluralize(refs.length, 'backup')} for good?`;
        if (!(await confirm(question, flags))) throw new ExitError(EXIT.failed);
        for (const ref of refs) {
          await catalog.delete(ref);
          printResult(flags, { id: ref.id }, `${ref.id} is deleted`);
        }
      }),
    );

async function choose(
  catalog: Catalog,
  { backup: id, cluster }: ChoiceFlags,
): Promise<StoredBackup> {
  // A backup that is named by its id may belong to any cluster.
  const defaultClusterId = id === undefined ? catalog.ownClusterId : undefined;
  const clusterId = cluster ?? defaultClusterId;
  const [backup] = await catalog.describe([chooseAndWarn(catalog.refs, { id, clusterId })]);
  return backup as StoredBackup;
}

/** A store can hold several clusters. Returns the backups of the cluster that the user means. */
function selectCluster({ refs, ownClusterId }: Catalog, { cluster }: ChoiceFlags) {
  const newestState = chooseBackup(refs, { clusterId: cluster ?? ownClusterId });
  const backups = refs.filter(({ source }) => source.clusterId === newestState.source.clusterId);
  return { newestState, backups };
}

/** The ids of the newest backup of a cluster's state, and of each of that cluster's volumes. */
function listNewest(catalog: Catalog, flags: ChoiceFlags): string[] {
  const { backups } = selectCluster(catalog, flags);
  // In this set, `undefined` stands for the cluster's state.
  const volumes = new Set(backups.map(({ source }) => source.volume?.name));
  return Array.from(volumes, (volume) => chooseAndWarn(backups, { volume }).id);
}

/**
 * Fails, as a damaged backup does, if the store has no backup of a volume whose file declares
 * backups.
 */
async function requireVolumeBackups(catalog: Catalog, flags: ChoiceFlags): Promise<void> {
  const { newestState, backups } = selectCluster(catalog, flags);
  const saved = new Set(backups.map(({ source }) => source.volume?.name));

  const declared = await catalog.listDeclaredVolumes(newestState);
  const missing = declared.filter((name) => !saved.has(name));
  if (missing.length === 0) return;
  failWith(
    `error: the store has no backup of these volumes, although their files declare backups: ${sanitize(missing.join(', '))}. To make a backup now, or to see why that fails, run quorate volumes backup NAME`,
  );
}

/**
 * Yields the decrypted data. A backup of the state has a checksum of its own, which is checked too.
 */
async function* readChecked(
  catalog: Catalog,
  backup: StoredBackup,
  keys: readonly string[],
): AsyncIterable<Uint8Array> {
  const check = backup.source.volume === null ? new ChecksumVerifier() : null;
  for await (const chunk of decryptBackup(backup, catalog.readEncrypted(backup), keys)) {
    check?.add(chunk);
    yield chunk;
  }
  if (check?.isValid() === false)
    throw backupDamaged(backup, 'its content is not a complete backup');
}

/**
 * Whoever can write to the store chooses the names in it, so they must not reach the terminal raw.
 */
const formatSource = ({ source }: BackupRef): string =>
  source.volume === null ? 'state' : `volume ${sanitize(source.volume.name)}`;

const formatSummary = (backup: BackupRef): string =>
  `${backup.id} (${formatSource(backup)}, ${formatBytes(backup.bytes ?? 0)}, made ${formatTime(backup.createdAt)})`;

export const formatBackups = (backups: readonly StoredBackup[]): string =>
  formatItems(backups, [
    column('ID', ({ id }) => id),
    column('MADE', ({ createdAt }) => formatAge(createdAt, clusterNowMs())),
    column('OF', formatSource),
    numberColumn('SIZE', ({ bytes }) => (bytes === null ? '-' : formatBytes(bytes))),
    column('KEY', ({ recipient }) => recipient?.slice(0, KEY_CHARS) ?? '-'),
    column('CLUSTER', ({ source }) => sanitize(source.clusterId)),
    column('TIMELINE', ({ source }) => source.timeline),
    ...(backups.some(({ damage }) => damage !== null)
      ? [column<StoredBackup>('DAMAGE', ({ damage }) => damage ?? '')]
      : []),
  ]);
