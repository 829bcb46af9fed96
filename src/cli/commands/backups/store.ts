/* `quorate backup store`, which shows, sets and removes the cluster's store for backups. */
import { existsSync } from 'node:fs';
import type { Command } from 'commander';
import { readStoreCredentials } from '../../../backups/credentials.ts';
import { toPublicKey, toRecipient } from '../../../backups/keys.ts';
import { createRecoveryKey } from '../../../manager/keys/recovery-key.ts';
import { MAX_KEPT } from '../../../model/backups/store.ts';
import { pluralize } from '../../../model/text/counts.ts';
import { formatExactDuration } from '../../../model/text/durations.ts';
import type {
  BackupStoreResponse,
  BackupStoreView,
} from '../../../protocol/backups/store-schemas.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { printResult, printStderr } from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';
import { createTokenFile } from '../../../terminal/token-file.ts';
import { readRecoveryKeys, recoveryKeyOption } from '../../lib/access/recovery-key.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../../lib/command.ts';
import {
  omitUndefined,
  parseDurationFlag,
  parseInteger,
  parseOptional,
} from '../../lib/flags/parse.ts';
import { formatFields } from '../../lib/text/table.ts';
import { addStoreOptions, resolveAddress, type StoreFlags } from './source.ts';
import { formatLastBackup } from './text.ts';

interface SetFlags extends ClusterFlags, StoreFlags {
  readonly every?: string;
  readonly keepLast?: string;
  readonly keepHourly?: string;
  readonly keepDaily?: string;
  readonly updateCredentials?: boolean;
  readonly recoveryKeyFile?: string;
}

export const storeCommand = (): Command =>
  createClusterCommand(
    'store',
    'Show the S3-compatible store to which the cluster uploads its backups.',
  )
    .action((flags: ClusterFlags) =>
      withClient(flags, async ({ backups }) =>
        printResult(flags, await backups.getStore(), formatResponse),
      ),
    )
    .addCommand(setCommand())
    .addCommand(
      createClusterCommand(
        'delete',
        'Stop the backups to the store, and forget its credentials. No backup is deleted.',
      ).action((flags: ClusterFlags) =>
        withClient(flags, async ({ backups }) => {
          await backups.deleteStore();
          printResult(
            flags,
            { store: null },
            'the cluster has no store any more; the backups are still in the bucket',
          );
        }),
      ),
    );

const setCommand = (): Command =>
  addStoreOptions(
    createClusterCommand(
      'set',
      'Set the store for backups, or change its settings. The first time, the credentials come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. A setting that you omit keeps its value.',
    ),
  )
    .argument('[store]', 's3://BUCKET/PREFIX')
    .option('--every <duration>', 'how often a backup is made (default: 15m)')
    .option('--keep-last <n>', 'how many of the newest backups to keep (default: 12)')
    .option('--keep-hourly <n>', 'for how many hours to keep one backup each (default: 48)')
    .option('--keep-daily <n>', 'for how many days to keep one backup each (default: 30)')
    .option(
      '--update-credentials',
      'replace the stored credentials with those in the AWS_* variables',
    )
    .addOption(
      recoveryKeyOption(
        'the file with the recovery key, which you must show for a new store. If the cluster has no key and the file does not exist, a key is created there',
      ),
    )
    .action(set);

async function set(to: string | undefined, flags: SetFlags): Promise<void> {
  const every = parseOptional(parseDurationFlag, flags.every, '--every');
  const keep = omitUndefined({
    last: parseOptional(parseInteger, flags.keepLast, '--keep-last', 1, MAX_KEPT),
    hourly: parseOptional(parseInteger, flags.keepHourly, '--keep-hourly', 0, MAX_KEPT),
    daily: parseOptional(parseInteger, flags.keepDaily, '--keep-daily', 0, MAX_KEPT),
  });

  await withClient(flags, async ({ backups }) => {
    const { store, recipient } = await backups.getStore();
    const url = to ?? store?.to;
    if (url === undefined)
      throw new UsageError('the cluster has no store yet: name the store as s3://BUCKET/PREFIX');

    const needsCredentials = flags.updateCredentials === true || store?.hasCredentials !== true;
    const result = await backups.setStore({
      ...chooseAddress(url, store, flags),
      keep: { ...store?.keep, ...keep },
      ...omitUndefined({
        every: every ?? store?.everyMs,
        credentials: needsCredentials ? readStoreCredentials() : undefined,
        recoveryKey: findOrCreateKey(flags.recoveryKeyFile, recipient),
      }),
    });

    printResult(flags, result, formatResponse);
    for (const warning of result.warnings) printStderr(`warning: ${sanitize(warning)}`);
  });
}

/**
 * A flag that is omitted keeps its stored value. The AWS_* variables of this shell count only for a
 * first store, because they may belong to another account.
 */
function chooseAddress(url: string, stored: BackupStoreView | null, flags: StoreFlags) {
  if (stored === null) return resolveAddress(url, flags);

  const endpointOfAws = '';
  return resolveAddress(url, {
    endpoint: flags.endpoint ?? stored.endpoint ?? endpointOfAws,
    region: flags.region ?? stored.region,
  });
}

/**
 * `recipient` is the public half of the cluster's recovery key, or null if the cluster has no key.
 */
function findOrCreateKey(file: string | undefined, recipient: string | null): string | undefined {
  if (file === undefined) return undefined;
  if (recipient === null && !existsSync(file)) {
    // The key must be stored before the cluster uses it, or backups could not be opened.
    createTokenFile(file).write(createRecoveryKey().text);
    printStderr(
      `a new recovery key is in ${file}. No backup can be restored without this key, so keep a copy away from these machines`,
    );
  }

  const keys = readRecoveryKeys([file]);
  // If no key matches, any key is sent. A cluster without a key adopts it, and others reject it.
  return keys.find((key) => toRecipient(toPublicKey(key)) === recipient) ?? keys[0];
}

function formatResponse({ store, recipient }: BackupStoreResponse): string {
  if (store === null)
    return 'no store for backups is set: quorate backup store set s3://BUCKET/PREFIX';
  const fields: [string, string][] = [
    ['last backup', formatLastBackup(store)],
    ['region', store.region],
    ['every', formatExactDuration(store.everyMs)],
    ['keep', formatRetention(store)],
    ['recovery key', recipient ?? ''],
    ['error', sanitize(store.error ?? '')],
    ['warning', sanitize(store.warning ?? '')],
  ];
  return formatFields(fields.filter(([, value]) => value !== ''));
}

const formatRetention = ({ keep: { last, hourly, daily } }: BackupStoreView): string =>
  `the newest ${last}, and one for each of ${pluralize(hourly, 'hour')} and ${pluralize(daily, 'day')}`;
