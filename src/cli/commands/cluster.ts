import { Command, Option } from 'commander';
import { shell } from '../../model/text/shell.ts';
import { UsageError } from '../../terminal/exit.ts';
import { type NextKey, nextKeyOption } from '../../terminal/next-key.ts';
import { continueOnOutputError } from '../../terminal/output.ts';
import { readCredentials } from '../../terminal/token-file.ts';
import { recoveryKeyOption } from '../lib/access/recovery-key.ts';
import { collect } from '../lib/command.ts';
import { listSettings } from '../lib/config/configuration.ts';
import { confirm } from '../lib/confirm.ts';
import { parseDurationFlag } from '../lib/flags/parse.ts';

interface Flags {
  readonly create?: boolean;
  readonly timeout: string;
}

interface ApplyFlags extends Flags {
  readonly dryRun?: boolean;
  readonly backupDir?: string;
  readonly replaceDisk?: string[];
  readonly recoveryKeyFile?: string[];
  readonly updateCredentials?: boolean;
  readonly restore?: boolean;
  readonly backup?: string;
  readonly cluster?: string;
  readonly drill?: boolean;
  readonly withSecrets?: boolean;
  readonly lost?: string[];
  readonly skipCheck?: string[];
  readonly nextKey?: NextKey;
  readonly yes?: boolean;
}

interface InstallFlags extends Flags {
  readonly tokenFile?: string;
  readonly out?: string;
  readonly recoveryKeyFile?: string;
  readonly replaceDisk?: boolean;
}

export const command = (): Command =>
  new Command('cluster')
    .description(
      'Install, grow and upgrade a cluster on machines with systemd: docs/operations/install.md.',
    )
    .addCommand(apply())
    .addCommand(install())
    .addCommand(login());

const timeoutOption = (): Option =>
  new Option('--timeout <duration>', 'how long each machine may take to become healthy').default(
    '5m',
  );

const apply = (): Command =>
  new Command('apply')
    .description(
      'Make the machines match a file, over SSH: create a cluster, add or replace machines, change settings, upgrade, or restore a backup. If it is interrupted, run it again.',
    )
    .argument(
      '<file>',
      'the file with the package, the settings and the machines, such as cluster.yaml',
    )
    .option('--create', 'create a new cluster. Every machine must answer, and have no data')
    .option('--dry-run', 'print the plan, and change nothing')
    .option(
      '--replace-disk <name>',
      'the data disk of this machine has died, so give up its data and volumes, and let it join again (repeatable)',
      collect,
    )
    .addOption(timeoutOption())
    .addOption(
      new Option(
        '--restore',
        "restore a lost cluster on empty machines, from the newest backup in the file's store",
      ).conflicts('create'),
    )
    .option(
      '--backup <id>',
      'with --restore: restore this backup of the store, or this backup file',
    )
    .option(
      '--cluster <id>',
      'with --restore: the cluster to restore, if the store has backups of several clusters',
    )
    .option(
      '--drill',
      'with --restore: make an independent copy, which cannot disturb the original cluster',
    )
    .option('--with-secrets', 'with --drill: also give the copy the values of the secrets')
    .option(
      '--lost <name>',
      'with --restore: this worker is gone for good, so restore its volumes on the machines of the file (repeatable)',
      collect,
    )
    .option(
      '--skip-check <volume>',
      "with --restore: do not check that the service finds this volume's restored dump (repeatable)",
      collect,
    )
    .addOption(nextKeyOption('with --restore').conflicts('drill'))
    .option('--yes', 'with --restore: confirm that the old cluster is off for good')
    .option(
      '--update-credentials',
      "replace the store's credentials in the cluster by AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    )
    .addOption(
      recoveryKeyOption(
        'the file with the recovery key, which a restore and a new store need (repeatable). With --create, the key is written into this file (default: the files in ~/.config/quorate/recovery-keys)',
      ).argParser<string[]>(collect),
    )
    .option(
      '--backup-dir <directory>',
      'where to save the backup before an upgrade (default: ~/.local/state/quorate/backups)',
    )
    .addHelpText(
      'after',
      '\nExamples:\n  quorate cluster apply cluster.yaml --create\n  quorate cluster apply cluster.yaml --restore --recovery-key-file key',
    )
    .action(async (path: string, flags: ApplyFlags) => {
      const options = {
        ...prepareRun(flags),
        dryRun: flags.dryRun === true,
        backupDir: flags.backupDir,
        recoveryKeyFiles: flags.recoveryKeyFile ?? [],
        updateCredentials: flags.updateCredentials === true,
        restore: toRestoreOptions(flags),
        replaceDisks: flags.replaceDisk ?? [],
      };
      const file = await loadClusterFile(path);
      const { applyCluster } = await import('../../installer/apply.ts');
      await applyCluster(file, options);
    });

const install = (): Command =>
  new Command('install')
    .description(
      'Make this machine match its entry in a file, without SSH. It is meant for cloud-init and Ansible, and needs root.',
    )
    .argument('<file>', 'the same file as for quorate cluster apply')
    .argument('<name>', 'the name of this machine in the file')
    .addOption(
      new Option('--create', 'create a new cluster on this machine, if it is empty').conflicts(
        'tokenFile',
      ),
    )
    .option(
      '--token-file <file>',
      'the file with the token with which this machine joins, if it is empty',
    )
    .option(
      '--replace-disk',
      'the data disk of this machine has died, so give up its data and volumes, and let it join again',
    )
    .option('--out <file>', 'with --create: write the first admin token into this file')
    .addOption(recoveryKeyOption('with --create: write the recovery key into this file'))
    .addOption(timeoutOption())
    .action(async (path: string, name: string, flags: InstallFlags) => {
      const { token } = flags.create ? { token: undefined } : readCredentials(flags.tokenFile);
      const options = {
        ...prepareRun(flags),
        token,
        out: flags.out,
        recoveryKeyFile: flags.recoveryKeyFile,
        replaceDisk: flags.replaceDisk === true,
      };
      const file = await loadClusterFile(path);
      const { installMachine } = await import('../../installer/install.ts');
      await installMachine(file, name, options);
    });

const login = (): Command =>
  new Command('login')
    .description(
      'Log in to the cluster of a file as an admin, over SSH. It changes no machine, and does not need the package.',
    )
    .argument('<file>', 'the same file as for quorate cluster apply')
    .action(async (path: string) => {
      const file = await loadClusterFile(path);
      const { logInToCluster } = await import('../../installer/apply.ts');
      await logInToCluster(file);
    });

function toRestoreOptions(flags: ApplyFlags) {
  const { restore, backup, cluster, drill, withSecrets, lost, skipCheck, nextKey } = flags;
  const restoreFlags = {
    backup,
    cluster,
    drill,
    lost,
    'skip-check': skipCheck,
    'next-key': nextKey,
  };
  const stray = Object.entries(restoreFlags).find(([, value]) => value !== undefined);
  if (restore !== true && stray !== undefined)
    throw new UsageError(`--${stray[0]} needs --restore`);
  if (withSecrets === true && drill !== true)
    throw new UsageError('--with-secrets needs --drill. Any other restore brings the secrets back');

  if (restore !== true) return null;
  return {
    backup,
    clusterId: cluster,
    isDrill: drill === true,
    withSecrets: withSecrets === true,
    nextKey,
    lostNodes: lost ?? [],
    uncheckedVolumes: skipCheck ?? [],
    confirm: (question: string) => confirm(question, flags),
  };
}

function prepareRun({ create, timeout }: Flags) {
  // A closed terminal must not stop a run between a restart and its check.
  continueOnOutputError('the changes continue');
  return {
    create: create === true,
    timeoutMs: parseDurationFlag(timeout, '--timeout'),
    commandLine: shell`quorate ${process.argv.slice(2)}`,
  };
}

/** The names of the settings that each role knows. */
export async function listKnownSettings() {
  const keysOf = (module: { command(): Command }) =>
    listSettings(module.command()).map(({ key }) => key);
  const manager = keysOf(await import('./manager.ts'));
  const worker = keysOf(await import('./worker.ts'));
  return { manager, worker, agent: [...new Set([...manager, ...worker])] };
}

async function loadClusterFile(path: string) {
  const { readClusterFile } = await import('../../installer/cluster-file.ts');
  return readClusterFile(path, await listKnownSettings());
}
