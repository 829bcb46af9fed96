/*
 * `quorate restore` fills a manager's data directory from a backup of a cluster. It has two modes:
 *
 * - By default, the result is an independent copy with a new id, a new CA and new tokens. That is
 *   safe while the original cluster is running, for example in a drill.
 * - With --take-over, the result replaces a lost cluster, and keeps its id, tokens and workers.
 *
 * The backup's CAs and secrets are encrypted for the recovery key. The files are written by
 * manager/bootstrap/restore.ts.
 */
import { hostname } from 'node:os';
import { Command, Option } from 'commander';
import { getStartCommand } from '../../../agent/files.ts';
import { findLeftVolumes, findVolumesDir } from '../../../agent/volumes-dir.ts';
import { type Backup, openBackup } from '../../../manager/backups/file.ts';
import type { BackupHeader } from '../../../manager/backups/header.ts';
import { findFileWithOtherKey } from '../../../manager/backups/newer-files.ts';
import type { SecretValues } from '../../../manager/backups/secrets.ts';
import {
  decryptCas,
  decryptSecrets,
  type RestoreFindings,
  type RestoreOptions,
  readStoredCas,
  restore,
} from '../../../manager/bootstrap/restore.ts';
import { createRecoveryKey, decrypt } from '../../../manager/keys/recovery-key.ts';
import { parseAddressBook } from '../../../manager/membership/address-book.ts';
import type { CertificateAuthority } from '../../../model/access/credentials.ts';
import { describeUnset } from '../../../model/secret.ts';
import { shell } from '../../../model/text/shell.ts';
import { systemClock } from '../../../shared/clock.ts';
import { systemRandom } from '../../../shared/random.ts';
import { EXIT, ExitError, UsageError } from '../../../terminal/exit.ts';
import { chooseNextKey, type NextKey, nextKeyOption } from '../../../terminal/next-key.ts';
import { print, printResult, printStderr } from '../../../terminal/output.ts';
import { LOST_CHANGES_CHECK, listTaskChecks } from '../../../terminal/restore-checks.ts';
import { withFirstCredentials } from '../../lib/access/first-credentials.ts';
import { readRecoveryKeys, recoveryKeysOption } from '../../lib/access/recovery-key.ts';
import { jsonOption } from '../../lib/command.ts';
import { confirm } from '../../lib/confirm.ts';
import { rethrowReadError } from '../../lib/file-error.ts';
import { parseId } from '../../lib/flags/parse.ts';
import { refuseFlags } from '../../lib/flags/unused-flags.ts';
import { formatBackup } from './backup.ts';
import { countBytes, withProgress } from './files.ts';
import {
  addChoiceOptions,
  addStoreOptions,
  type ChoiceFlags,
  type StoreFlags,
  withDownloadedBackup,
} from './source.ts';

interface Flags extends StoreFlags, ChoiceFlags {
  readonly dataDir: string;
  readonly name?: string;
  readonly recoveryKeyFile?: readonly string[];
  readonly takeOver?: boolean;
  readonly withSecrets?: boolean;
  readonly nextKey?: NextKey;
  readonly nextPublicKey?: string;
  readonly replace?: boolean;
  readonly out?: string;
  readonly yes?: boolean;
  readonly json?: boolean;
}

/** A backup that has passed its checks, with what the user's recovery key has opened. */
interface PreparedRestore {
  readonly backup: Backup;
  readonly managerName: string;
  /** The key that opens the backup. If the backup has nothing encrypted, it is any given key. */
  readonly key: string | null;
  /** Each of these is null if the backup lacks it, or if the user gave no key. */
  readonly cas: readonly CertificateAuthority[] | null;
  readonly secrets: SecretValues | null;
}

export const command = (): Command =>
  addChoiceOptions(addStoreOptions(new Command('restore')))
    .description(
      'The backup is restored into an empty data directory, as an independent cluster with a new id, a new CA and new tokens. That cluster starts no tasks until you run quorate resume.',
    )
    .argument(
      '<source>',
      'a backup file, or a store as s3://BUCKET/PREFIX, whose credentials come from the AWS_* variables',
    )
    .requiredOption('--data-dir <directory>', 'the empty data directory of the manager')
    .option(
      '--replace',
      'restore into the directory of a stopped manager or agent. The existing data is first moved into a subdirectory, and an agent keeps its volumes',
    )
    .option(
      '--name <name>',
      'the name of the manager (default: the name of this machine, or its previous name with --take-over --replace)',
    )
    .option(
      '--out <file>',
      'write the new admin token into this file, which only you can read, instead of printing it',
    )
    .option(
      '--take-over',
      'replace the lost cluster, and keep its id, tokens and workers. This is rejected if the old cluster still has a quorum',
    )
    .addOption(
      recoveryKeysOption(
        'the file with the recovery key that quorate init printed. With --take-over, the key restores the secrets, and lets the workers reconnect by themselves',
      ),
    )
    .option(
      '--with-secrets',
      'also restore the secrets when you restore an independent copy. This needs the recovery key',
    )
    .addOption(nextKeyOption('with --take-over'))
    // `quorate cluster apply` creates the key itself, so that no machine sees the private half.
    .addOption(new Option('--next-public-key <key>').hideHelp().conflicts('nextKey'))
    .option('--yes', 'do not ask for confirmation')
    .addOption(jsonOption())
    .action(run);

const STORE_FLAGS = ['--endpoint', '--region', '--backup', '--cluster'];

async function run(source: string, flags: Flags, self: Command): Promise<void> {
  const { takeOver, withSecrets, out, recoveryKeyFile } = flags;
  if (takeOver === true && out !== undefined)
    throw new UsageError('--out: a take-over keeps the tokens of the backup, and creates none');
  if (takeOver !== true && flags.nextKey !== undefined)
    throw new UsageError('--next-key needs --take-over. An independent copy always gets a new key');
  if (withSecrets === true && recoveryKeyFile === undefined)
    throw new UsageError(
      '--with-secrets: only the recovery key opens them: add --recovery-key-file',
    );

  const isFile = !source.startsWith('s3://');
  if (isFile) refuseFlags(self, STORE_FLAGS, 'is for a store (s3://BUCKET/PREFIX), not for a file');

  const keys = readRecoveryKeys(recoveryKeyFile);
  if (isFile)
    return restoreFile(source, keys, flags, async ({ backup, key }) =>
      key === null ? null : findFileWithOtherKey(source, backup.header, key),
    );
  return withDownloadedBackup(source, keys, flags, (file, findNewerKey) =>
    restoreFile(file, keys, flags, findNewerKey),
  );
}

/** Resolves with the name of a newer backup that has another recovery key, or with null. */
type NewerKeyFinder = (prepared: PreparedRestore) => Promise<string | null>;

async function restoreFile(
  file: string,
  keys: readonly string[],
  flags: Flags,
  findNewerKey: NewerKeyFinder,
): Promise<void> {
  const backup = await withProgress('checking', (onBytes) => openBackup(file, onBytes, keys)).catch(
    rethrowReadError(file),
  );
  const { header, bytes } = backup;

  const isInPlace = flags.takeOver === true && flags.replace === true;
  const managerName = parseId(flags.name ?? getDefaultName(header, isInPlace), '--name');
  const prepared = { backup, managerName, ...decryptHeader(header, keys) };
  if (flags.json !== true) print(formatBackup(header, bytes));

  if (flags.takeOver !== true) return restoreCopy(prepared, flags);
  const nextKey = flags.nextKey ?? (await chooseNextKey(await findNewerKey(prepared)));
  await takeOverCluster(prepared, flags, nextKey);
}

function decryptHeader(header: BackupHeader, keys: readonly string[]) {
  const encrypted = header.cas ?? header.secrets;
  const matchingKey = keys.find((key) => encrypted && decrypt(key, encrypted) !== null);
  // If no key matches, decrypting with the first key throws the error that the user should see.
  const key = matchingKey ?? keys[0];
  if (key === undefined) return { key: null, cas: null, secrets: null };
  return { key, cas: decryptCas(header, key), secrets: decryptSecrets(header, key) };
}

async function restoreCopy(prepared: PreparedRestore, flags: Flags): Promise<void> {
  const { backup, managerName } = prepared;

  // A user may give the key to a drill only to check it. The copy gets the secrets only on
  // request, because it could use them to reach the databases of production.
  const secretValues = flags.withSecrets ? prepared.secrets : null;
  const keyOpensBackup = prepared.cas !== null || prepared.secrets !== null;
  if (keyOpensBackup && !flags.withSecrets)
    printStderr(
      'The recovery key opens this backup. It is used only with --take-over or --with-secrets.',
    );

  // The copy's new recovery key is printed, because --recovery-key-file names the old key.
  const newKeyFile = undefined;
  const restored = await withFirstCredentials(flags.out, newKeyFile, () =>
    fillDataDir(prepared, flags, { secrets: secretValues }),
  );
  // The `secrets` of the result are the copy's new admin token and recovery key.
  const { clusterId, directory, secrets: credentials, lines: credentialLines } = restored;

  const lines = [
    `Cluster ${clusterId} is an independent copy, without the tokens and workers of ${backup.header.clusterId}. To replace that cluster, restore with --take-over instead.`,
    shell`Start the copy: quorate manager --data-dir ${directory} --name ${managerName} --listen HOST:PORT`,
    ...formatChecklist(backup.header, restored),
    ...credentialLines,
  ];
  const event = { ...toJson(prepared, flags, restored), ...credentials };
  printResult(flags, event, lines.join('\n'));
}

async function takeOverCluster(
  prepared: PreparedRestore,
  flags: Flags,
  nextKey: NextKey,
): Promise<void> {
  const { backup, managerName, secrets } = prepared;
  const cas = prepared.cas ?? (await findCasOrConfirmLoss(prepared, flags));
  const newKey = nextKey === 'new' ? createRecoveryKey() : null;
  const takeOver = { cas, nextPublicKey: newKey?.publicKey ?? flags.nextPublicKey };
  const restored = await fillDataDir(prepared, flags, { takeOver, secrets });
  const { directory, timeline } = restored;

  for (const path of findLeftVolumes(directory, managerName))
    printStderr(
      `Agent ${managerName} has volumes in ${path}. To keep using them, run this before you start it: ${shell`mv ${path} ${findVolumesDir(directory)}`}`,
    );

  const lines = [
    shell`Timeline ${timeline} begins when its manager starts: quorate ${getStartCommand(directory)} --data-dir ${directory} --name ${managerName} --listen HOST:PORT`,
    ...formatChecklist(backup.header, restored),
    LOST_CHANGES_CHECK,
    'Let the other managers join again, each with: quorate join HOST:PORT --rejoin --data-dir DIRECTORY (add --token-file FILE if the cluster uses tokens)',
  ];
  if (newKey !== null)
    lines.push(
      `The recovery key of future backups. It is shown only once. Keep it apart from the backups, and keep the earlier keys for the earlier backups:\n${newKey.text}`,
    );
  const event = {
    ...toJson(prepared, flags, restored),
    ...(newKey && { recoveryKey: newKey.text }),
  };
  printResult(flags, event, lines.join('\n'));
}

/**
 * If the CAs cannot be read from the backup, the old data directory may still have them. Otherwise
 * this returns null, and the user of a cluster with TLS must agree that it gets a new CA.
 */
async function findCasOrConfirmLoss(
  { backup: { header }, key }: PreparedRestore,
  flags: Flags,
): Promise<readonly CertificateAuthority[] | null> {
  const storedCas = readStoredCas(header, flags.dataDir);
  if (!header.tls) return storedCas;
  if (storedCas !== null) {
    printStderr(`The cluster keeps the CA that is in ${flags.dataDir}.`);
    return storedCas;
  }

  printStderr(formatMissingCaWarning(header, key !== null));
  if (!(await confirm('Continue without it?', flags))) throw new ExitError(EXIT.failed);
  return null;
}

function fillDataDir(
  { backup, managerName }: PreparedRestore,
  { dataDir, replace }: Flags,
  mode: Pick<RestoreOptions, 'takeOver' | 'secrets'>,
) {
  const onReplaced = (path: string) => printStderr(`The previous data is in ${path}.`);
  return withProgress('restoring', (onBytes) => {
    const counted = { ...backup, chunks: () => countBytes(backup.chunks(), onBytes) };
    return restore(counted, {
      directory: dataDir,
      name: managerName,
      ...mode,
      // Passing this callback is what allows `restore` to move existing data aside.
      ...(replace === true && { onReplaced }),
      random: systemRandom,
      wallMs: systemClock.wallMs(),
    });
  });
}

const toJson = (
  { backup, managerName }: PreparedRestore,
  flags: Flags,
  restored: Awaited<ReturnType<typeof restore>>,
) => ({
  event: 'restored',
  takeOver: flags.takeOver === true,
  manager: managerName,
  revision: backup.header.meta.index,
  cluster: restored.clusterId,
  timeline: restored.timeline,
  data: restored.directory,
  missingSecrets: restored.missingSecrets,
  atMostOnce: restored.atMostOnce,
});

/** A manager that is restored in place keeps its name, because an agent's token is tied to that. */
function getDefaultName({ meta }: BackupHeader, isInPlace: boolean): string {
  const host = hostname().replace(/[^A-Za-z0-9._:-]/g, '-');
  const names = parseAddressBook(meta.configuration).managers.map(({ name }) => name);
  if (!isInPlace || names.includes(host)) return host;
  if (names.length === 1) return names[0] as string;
  throw new UsageError(`give this manager's name with --name. The backup has ${names.join(', ')}`);
}

function formatMissingCaWarning({ cas }: BackupHeader, hasKey: boolean): string {
  const consequence =
    'The cluster gets a new CA: every worker must join again with a new token, and you need a new token, too (quorate tokens reset --data-dir DIRECTORY).';
  if (cas !== null)
    return `Without its recovery key (--recovery-key-file) the CA in this backup cannot be read. ${consequence}`;

  const warning = `This backup was made without a recovery key, so it does not contain the CA of the cluster. ${consequence}`;
  return hasKey ? `${warning} The given recovery key is not used.` : warning;
}

const formatChecklist = (header: BackupHeader, findings: RestoreFindings): string[] => [
  'No task is started before you run: quorate resume',
  ...listTaskChecks(findings.atMostOnce).map((check) => `- ${check}`),
  ...formatMissingSecrets(header, findings.missingSecrets),
  ...formatOffChannels(findings.offChannels),
];

const formatOffChannels = (names: readonly string[]): string[] =>
  names.length === 0
    ? []
    : [
        `These notification channels are switched off until you give their URLs again with quorate channels add: ${names.join(', ')}`,
      ];

function formatMissingSecrets({ secrets }: BackupHeader, ids: readonly string[]): string[] {
  if (ids.length === 0) return [];
  const cause = secrets
    ? 'A restore with --recovery-key-file and --with-secrets gives back the values in this backup'
    : 'This backup has no values of secrets';
  return [
    `${cause}. What needs these waits until they are set:`,
    ...ids.map((id) => `- ${describeUnset(id)}`),
  ];
}
