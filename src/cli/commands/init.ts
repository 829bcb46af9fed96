import { Command } from 'commander';
import { createInitialCa } from '../../manager/bootstrap/keyring.ts';
import { createInitIntent, prepareDirectory } from '../../manager/bootstrap/prepare.ts';
import { shell } from '../../model/text/shell.ts';
import { systemClock } from '../../shared/clock.ts';
import { systemRandom } from '../../shared/random.ts';
import { printResult } from '../../terminal/output.ts';
import { outOption } from '../../terminal/token-file.ts';
import { withFirstCredentials } from '../lib/access/first-credentials.ts';
import { recoveryKeyOption } from '../lib/access/recovery-key.ts';
import { jsonOption } from '../lib/command.ts';

interface Flags {
  readonly dataDir: string;
  readonly out?: string;
  readonly recoveryKeyFile?: string;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('init')
    .description(
      'The data directory must be empty. Other managers can join the cluster afterwards.',
    )
    .requiredOption('--data-dir <directory>', 'the empty data directory of the manager')
    .addOption(outOption())
    .addOption(
      recoveryKeyOption(
        'write the recovery key into this file, which only you can read, instead of printing it',
      ),
    )
    .addOption(jsonOption())
    .addHelpText(
      'after',
      '\nThen: quorate manager --data-dir DIRECTORY. docs/operations/setup.md shows three machines, step by step.',
    )
    .action(init);

async function init({ dataDir, out, recoveryKeyFile, json }: Flags): Promise<void> {
  const { directory, clusterId, secrets, lines } = await withFirstCredentials(
    out,
    recoveryKeyFile,
    async () => {
      // The intent is a file that tells the manager to create this cluster at its first start.
      const intent = createInitIntent(systemRandom);
      const created = {
        directory: await prepareDirectory(dataDir, intent),
        clusterId: intent.newClusterId as string,
      };
      createInitialCa(systemRandom, created.directory, created.clusterId, systemClock.wallMs());
      return created;
    },
  );

  printResult(
    { json },
    { event: 'prepared', cluster: clusterId, data: directory, ...secrets },
    [
      `${directory} is ready. Its manager bootstraps cluster ${clusterId} when you start it: ${shell`quorate manager --data-dir ${directory}`}`,
      ...lines,
    ].join('\n'),
  );
}
