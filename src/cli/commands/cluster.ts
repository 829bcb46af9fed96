import { Command, Option } from 'commander';
import { formatWords } from '../../protocol/run-text.js';
import { continueOnOutputError } from '../../terminal/output.js';
import { readCredentials } from '../../terminal/token-file.js';
import { listSettings } from '../lib/config/configuration.js';
import { parseDurationFlag } from '../lib/parse.js';
import { recoveryKeyOption } from '../lib/recovery-key.js';

interface Flags {
  readonly create?: boolean;
  readonly timeout: string;
  readonly recoveryKeyFile?: string;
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
      'Make the machines match a file, over SSH: create a cluster, add or replace machines, change settings, or upgrade. If it is interrupted, run it again.',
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
      (name: string, names: string[] = []) => [...names, name],
    )
    .addOption(timeoutOption())
    .addOption(
      recoveryKeyOption(
        'with --create: write the recovery key into this file (default: a file in ~/.config/quorate/recovery-keys)',
      ),
    )
    .option(
      '--backup-dir <directory>',
      'where to save the backup before an upgrade (default: ~/.local/state/quorate/backups)',
    )
    .addHelpText('after', '\nExample:\n  quorate cluster apply cluster.yaml --create')
    .action(
      async (
        path: string,
        flags: Flags & { dryRun?: boolean; backupDir?: string; replaceDisk?: string[] },
      ) => {
        const options = {
          ...toOptions(flags),
          dryRun: flags.dryRun === true,
          backupDir: flags.backupDir,
          replaceDisks: flags.replaceDisk ?? [],
        };
        const file = await readFile(path);
        const { applyCluster } = await import('../../installer/apply.js');
        await applyCluster(file, options);
      },
    );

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
    .action(
      async (
        path: string,
        name: string,
        flags: Flags & { tokenFile?: string; out?: string; replaceDisk?: boolean },
      ) => {
        const { token } = flags.create ? { token: undefined } : readCredentials(flags.tokenFile);
        const options = {
          ...toOptions(flags),
          token,
          out: flags.out,
          replaceDisk: flags.replaceDisk === true,
        };
        const file = await readFile(path);
        const { installMachine } = await import('../../installer/install.js');
        await installMachine(file, name, options);
      },
    );

const login = (): Command =>
  new Command('login')
    .description(
      'Log in to the cluster of a file as an admin, over SSH. It changes no machine, and does not need the package.',
    )
    .argument('<file>', 'the same file as for quorate cluster apply')
    .action(async (path: string) => {
      const file = await readFile(path);
      const { logInToCluster } = await import('../../installer/apply.js');
      await logInToCluster(file);
    });

function toOptions({ create, timeout, recoveryKeyFile }: Flags) {
  // A closed terminal must not stop a run between a restart and its check.
  continueOnOutputError('the changes continue');
  return {
    create: create === true,
    timeoutMs: parseDurationFlag(timeout, '--timeout'),
    recoveryKeyFile,
    commandLine: formatWords(['quorate', ...process.argv.slice(2)]),
  };
}

/** The names of the settings that each role knows. */
export async function listKnownSettings() {
  const keysOf = (module: { command(): Command }) =>
    listSettings(module.command()).map(({ key }) => key);
  const [manager, worker] = [
    keysOf(await import('./manager.js')),
    keysOf(await import('./worker.js')),
  ];
  return { manager, worker, agent: [...new Set([...manager, ...worker])] };
}

async function readFile(path: string) {
  const { readClusterFile } = await import('../../installer/file.js');
  return readClusterFile(path, await listKnownSettings());
}
