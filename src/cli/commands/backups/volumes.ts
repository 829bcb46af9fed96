/* `quorate volumes backup`, `quorate volumes backups` and `quorate volumes restore`. */
import type { Command } from 'commander';
import { findKey } from '../../../backups/keys.ts';
import type { Client } from '../../../client/client.ts';
import { readGivenOrSavedKeys } from '../../../installer/recovery-keys.ts';
import { shell } from '../../../model/text/shell.ts';
import type { RestorePlan } from '../../../protocol/backups/volume-schemas.ts';
import { describeRestorePlan } from '../../../protocol/text/volumes.ts';
import { EXIT, ExitError, UsageError } from '../../../terminal/exit.ts';
import { formatBytes, printList, printResult, printStderr } from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';
import { recoveryKeysOption } from '../../lib/access/recovery-key.ts';
import { resolveId } from '../../lib/application-names.ts';
import { clusterNowMs } from '../../lib/cluster-clock.ts';
import { type ClusterFlags, collect, createClusterCommand, withClient } from '../../lib/command.ts';
import { confirm } from '../../lib/confirm.ts';
import { omitUndefined } from '../../lib/flags/parse.ts';
import { printLog } from '../../lib/tasks/print-log.ts';
import { formatBackups } from './stored-backups.ts';

interface RestoreFlags extends ClusterFlags {
  readonly node?: string;
  readonly backup?: string;
  readonly recoveryKeyFile?: readonly string[];
  readonly test?: boolean;
  readonly skipCheck?: readonly string[];
  readonly allowUnisolated?: boolean;
  readonly yes?: boolean;
}

export const backupCommand = (): Command =>
  createClusterCommand(
    'backup',
    'Back up a volume now, in the way that its file declares. Its services keep running.',
  )
    .argument('<name>', 'the volume')
    .action((name: string, flags: ClusterFlags) =>
      withClient(flags, async (client) => {
        const id = await resolveId(client, 'volume', name);
        const backup = await client.volumes.backup(id, {
          onTask: (taskId) => printStderr(`waiting for task ${taskId}`),
        });
        printResult(
          flags,
          backup,
          `${backup.id} (volume ${id}, ${formatBytes(backup.bytes)}) is in the store`,
        );
      }),
    );

export const backupsCommand = (): Command =>
  createClusterCommand('backups', 'List the backups of a volume, newest first.')
    .argument('<name>', 'the volume, which may have been deleted')
    .action((name: string, flags: ClusterFlags) =>
      withClient(flags, async (client) => {
        const id = await resolveId(client, 'volume', name);
        printList(
          flags,
          await client.volumes.listBackups(id),
          formatBackups,
          `the store has no backups of ${id}`,
        );
      }),
    );

export const restoreCommand = (): Command =>
  createClusterCommand(
    'restore',
    'Restore a volume from a backup. The command says what will happen, and asks before it stops anything. The old data is set aside, not deleted.',
  )
    .argument('<name>', 'the volume')
    .option('--node <node>', "the node that gets the volume (default: the volume's node)")
    .option('--backup <id>', 'the backup to restore (default: the newest)')
    .addOption(
      recoveryKeysOption(
        'the file with the recovery key (default: the keys that quorate cluster apply has saved on this computer)',
      ),
    )
    .option(
      '--test',
      'only rehearse the restore, in isolation, while the services keep running. The exit code is 0 if the data came back',
    )
    .option(
      '--skip-check <volume>',
      "do not check that the service finds this volume's restored dump, as for a cache whose keys have expired (repeatable)",
      collect,
    )
    .option(
      '--allow-unisolated',
      "continue even if the worker cannot hide the volume's old directory from the program that loads the dump, or the network from the program that checks it",
    )
    .option('--yes', 'do not ask for confirmation')
    .action((name: string, flags: RestoreFlags) =>
      withClient(flags, (client) => restore(client, name, flags)),
    );

async function restore(client: Client, name: string, flags: RestoreFlags): Promise<void> {
  const recoveryKeys = readGivenOrSavedKeys(flags.recoveryKeyFile ?? []);
  const id = await resolveId(client, 'volume', name, { requiresFullId: true });
  const plan = await client.volumes.planRestore(
    id,
    omitUndefined({ nodeId: flags.node, backup: flags.backup, test: flags.test }),
  );

  // `findKey` throws if no key fits, which the user should learn before being asked to confirm.
  for (const { backup } of plan.volumes) if (backup !== null) findKey(backup, recoveryKeys);
  const skipCheck = (flags.skipCheck ?? []).map((volume) => findPlanned(plan, volume));

  for (const line of describeRestorePlan(plan, clusterNowMs())) printStderr(sanitize(line));
  const isAgreed = plan.isTest || (await confirm('Restore?', flags));
  if (!isAgreed) throw new ExitError(EXIT.failed);

  const following = new AbortController();
  const onTask = (taskId: string): void => {
    printStderr(
      `The ${plan.isTest ? 'test' : 'restore'} continues even if this command ends. To stop it, run ${shell`quorate cancel ${taskId}`}`,
    );
    // The restore does not depend on its log, which may be lost with a worker.
    printLog(
      taskId,
      client.logs(taskId, { follow: true, signal: following.signal }),
      'stderr',
    ).catch(() => {});
  };
  const { warnings } = await client.volumes
    .restore(plan, {
      recoveryKeys,
      skipCheck,
      allowUnisolated: flags.allowUnisolated === true,
      onTask,
    })
    .finally(() => following.abort());

  for (const warning of warnings) printStderr(`Warning: ${sanitize(warning)}.`);
  printResult(flags, { ...plan, warnings: [...plan.warnings, ...warnings] }, describeSuccess(plan));
}

/** The full name of a volume of the plan, which the user may have named without its application. */
function findPlanned({ volumes }: RestorePlan, given: string): string {
  const names = volumes.map(({ name }) => name);
  const found = names.includes(given) ? given : names.find((name) => name.endsWith(`.${given}`));
  if (found !== undefined) return found;
  throw new UsageError(`--skip-check ${given}: this restore has only ${names.join(' and ')}`);
}

function describeSuccess({ volumes, nodeId, services, isTest }: RestorePlan): string {
  const names = volumes.map(({ name }) => name).join(' and ');
  if (isTest) return `the test of ${names} on node ${nodeId} has passed. Nothing was changed`;
  const next = services.length > 0 ? `. Its services are starting: ${services.join(', ')}` : '';
  return `restored ${names} on node ${nodeId}${next}`;
}
