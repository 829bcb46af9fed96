/*
 * `quorate backup FILE`, and the subcommands that inspect a backup file and manage the recovery
 * key.
 */
import { Command } from 'commander';
import { toAgeIdentity, toPublicKey, toRecipient } from '../../../backups/keys.ts';
import { openBackup, saveBackup } from '../../../manager/backups/file.ts';
import type { BackupHeader } from '../../../manager/backups/header.ts';
import { createRecoveryKey } from '../../../manager/keys/recovery-key.ts';
import { pluralize } from '../../../model/text/counts.ts';
import { shell } from '../../../model/text/shell.ts';
import { nearest } from '../../../protocol/did-you-mean.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import { UsageError } from '../../../terminal/exit.ts';
import {
  formatBytes,
  formatTime,
  print,
  printResult,
  printStderr,
} from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';
import { createTokenFile } from '../../../terminal/token-file.ts';
import {
  readRecoveryKeys,
  recoveryKeyOption,
  recoveryKeysOption,
} from '../../lib/access/recovery-key.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  jsonOption,
  withClient,
} from '../../lib/command.ts';
import { rethrowReadError } from '../../lib/file-error.ts';
import { refuseFlags } from '../../lib/flags/unused-flags.ts';
import { downloadBackup, requireNewFile, withProgress } from './files.ts';
import { storeCommand } from './store.ts';
import {
  deleteCommand,
  downloadCommand,
  listCommand,
  nowCommand,
  verifyCommand,
} from './stored-backups.ts';

interface Flags extends ClusterFlags {
  readonly force?: boolean;
  readonly dataDir?: string;
}

export const command = (): Command =>
  createClusterCommand(
    'backup',
    'The cluster keeps working while the backup is written. For automatic backups that leave the machines, see quorate backup store.',
  )
    .argument(
      '<file>',
      'the file to write. The backup appears under this name only when it is complete',
    )
    .option('--force', 'overwrite an existing file')
    .option(
      '--data-dir <directory>',
      'make the backup from the data directory of a stopped manager, instead of from the running cluster',
    )
    .action(async (file: string, flags: Flags, self: Command) => {
      rejectMistypedCommand(file, flags, self);
      if (flags.dataDir !== undefined)
        refuseFlags(self, ['--managers'], 'and --data-dir name two sources: leave out one of them');
      requireNewFile(file, flags);

      const bytes = await withProgress('backup', async (onBytes) =>
        flags.dataDir === undefined
          ? saveBackup(file, await downloadBackup(flags), onBytes)
          : backUpDirectory(flags.dataDir, file, onBytes),
      );

      const { header } = await openBackup(file);
      const summary = `${formatBytes(bytes)}, ${formatTaskCounts(header)}, revision ${header.meta.index}`;
      printResult(flags, toJson(file, bytes, header), `${file}: ${summary}`);
      // The CAs and secrets are null if there was no recovery key for which to encrypt them.
      // `secrets` is absent if the cluster has no secrets.
      if (header.tls && header.cas === null) printStderr(NO_CA_WARNING);
      if (header.secrets === null) printStderr(NO_SECRETS_WARNING);
    })
    .addCommand(inspectCommand())
    .addCommand(storeCommand())
    .addCommand(nowCommand())
    .addCommand(listCommand())
    .addCommand(verifyCommand())
    .addCommand(downloadCommand())
    .addCommand(deleteCommand())
    .addCommand(keyCommand())
    .addCommand(ageIdentityCommand());

/** Words that people expect to be commands. */
const EXPECTED_COMMANDS =
  /^(help|create|make|add|run|start|upload|status|set|config|show|info|check|get|del|remove|prune|restore)$/;

/**
 * These words are one letter away from a command, but they are more likely to be names of files.
 */
const LIKELY_FILES = ['last', 'new'];

/**
 * Any word that is not a subcommand is the name of a file, so `quorate backup lsit` would write a
 * backup. Scripts may use bare names such as `nightly`, so only a word that looks like a command is
 * rejected, and only if no flag shows that a file is meant.
 */
function rejectMistypedCommand(word: string, { force, dataDir }: Flags, self: Command): void {
  if (force === true || dataDir !== undefined) return;
  if (!/^[a-z-]+$/i.test(word) || LIKELY_FILES.includes(word)) return;

  const names = self.commands.flatMap((subcommand) => [subcommand.name(), ...subcommand.aliases()]);
  if (EXPECTED_COMMANDS.test(word) || nearest(word, names) !== null)
    throw new UsageError(
      `unknown command '${word}'. Use one of: ${names.join(', ')}, or the separate command quorate restore. To write a backup to a file with that name, write ${shell`./${word}`}`,
    );
}

const inspectCommand = (): Command =>
  new Command('inspect')
    .description('Check a backup, and show what it contains.')
    .argument('<file>')
    .addOption(recoveryKeysOption('the file with the recovery key, if the backup is encrypted'))
    .addOption(jsonOption())
    .action(async (file: string, flags: { recoveryKeyFile?: string[]; json?: boolean }) => {
      const keys = readRecoveryKeys(flags.recoveryKeyFile);
      const { header, bytes } = await withProgress('checking', (onBytes) =>
        openBackup(file, onBytes, keys),
      ).catch(rethrowReadError(file));
      printResult(flags, toJson(file, bytes, header), formatBackup(header, bytes));
    });

const keyCommand = (): Command =>
  createClusterCommand(
    'key',
    'Create a new recovery key. The new key opens the backups that are made from now on. Earlier backups still need the earlier key.',
  )
    .addOption(
      recoveryKeyOption(
        'write the key into this file, which only you can read, instead of printing it',
      ),
    )
    .action(async (flags: ClusterFlags & { readonly recoveryKeyFile?: string }) => {
      const { recoveryKeyFile } = flags;
      const file = recoveryKeyFile === undefined ? null : createTokenFile(recoveryKeyFile);
      const { text, publicKey } = createRecoveryKey();
      // The key must be stored before the cluster uses it, or backups could not be opened.
      file?.write(text);

      const { revision } = await withClient(flags, (client) =>
        client.ca.setRecoveryKey(publicKey),
      ).catch((error: unknown) => {
        const mayBeInUse = error instanceof QuorateError && error.code === 'outcomeUnknown';
        if (mayBeInUse && file === null) {
          printResult(flags, { revision: null, recoveryKey: text }, text);
          printStderr(
            'the cluster may be using this key already: keep it together with the previous one',
          );
        }
        throw error;
      });

      const stored = `the recovery key is in ${recoveryKeyFile}: keep it apart from the backups`;
      if (file === null) printResult(flags, { revision, recoveryKey: text }, text);
      else printResult(flags, { revision }, stored);
      printStderr(
        'backups that were made before now still need the earlier key, so keep that key too',
      );
    });

const ageIdentityCommand = (): Command =>
  new Command('age-identity')
    .description(
      'Print a recovery key as an identity for the age command, which can then decrypt the backups in a store.',
    )
    .addOption(recoveryKeysOption('the file with the recovery key').makeOptionMandatory())
    .action(({ recoveryKeyFile }: { readonly recoveryKeyFile: readonly string[] }) => {
      for (const key of readRecoveryKeys(recoveryKeyFile))
        print(`# public key: ${toRecipient(toPublicKey(key))}\n${toAgeIdentity(key)}`);
    });

const NO_CA_WARNING =
  'this cluster has no recovery key, so the backup does not contain its CA, and after a restore every worker must join again. Make a key with quorate backup key';

const NO_SECRETS_WARNING =
  'this cluster has no recovery key, so the backup does not contain the values of its secrets. Make a key with quorate backup key';

async function backUpDirectory(
  directory: string,
  file: string,
  onBytes: (bytes: number) => void,
): Promise<number> {
  // This module is slow to load, and only --data-dir needs it.
  const { backUpStopped } = await import('../../../manager/bootstrap/offline-backup.ts');
  const { bytes, warnings } = await backUpStopped(directory, file, onBytes);
  for (const warning of warnings) printStderr(sanitize(warning));
  return bytes;
}

function formatTaskCounts({ tasks }: BackupHeader): string {
  const unfinished = tasks.pending + tasks.assigned + tasks.running;
  const finished = tasks.succeeded + tasks.failed + tasks.cancelled;
  return `${pluralize(unfinished, 'task')} not finished, ${pluralize(finished, 'finished one')}`;
}

export const formatBackup = (header: BackupHeader, bytes: number): string =>
  [
    `Cluster ${header.clusterId}, timeline ${header.timeline}, as of revision ${header.meta.index}.`,
    `Made ${formatTime(header.createdAt)} by manager ${header.createdBy} (Quorate ${header.version}); ${formatBytes(bytes)}, complete.`,
    `It holds ${formatTaskCounts(header)}.`,
    ...(header.secrets === null
      ? ['It lacks the values of secrets: the cluster had no recovery key.']
      : []),
  ].join('\n');

const toJson = (file: string, bytes: number, header: BackupHeader): object => ({
  file,
  bytes,
  clusterId: header.clusterId,
  timeline: header.timeline,
  revision: header.meta.index,
  createdAt: header.createdAt,
  createdBy: header.createdBy,
  version: header.version,
  tasks: header.tasks,
  /** Whether workers can continue after a restore. Otherwise each must join again. */
  keepsWorkers: !header.tls || header.cas !== null,
  ...(header.secrets !== undefined && { keepsSecrets: header.secrets !== null }),
});
