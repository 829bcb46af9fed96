import { Command } from 'commander';
import { getStartCommand } from '../../agent/files.ts';
import { createHttpTransport } from '../../client/transport/http-call.ts';
import { writeJoinToken } from '../../manager/bootstrap/enter-cluster.ts';
import { createJoinIntent, requireLeader } from '../../manager/bootstrap/join-intent.ts';
import { prepareDirectory, retireDirectory } from '../../manager/bootstrap/prepare.ts';
import { shell } from '../../model/text/shell.ts';
import { systemClock } from '../../shared/clock.ts';
import { systemRandom } from '../../shared/random.ts';
import { printResult } from '../../terminal/output.ts';
import { baseUrlFor, readCredentials, tokenFileOption } from '../../terminal/token-file.ts';
import { jsonOption } from '../lib/command.ts';
import { parseManagerAddresses } from '../lib/flags/parse.ts';

interface Flags {
  readonly dataDir: string;
  readonly rejoin?: boolean;
  readonly tokenFile?: string;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('join')
    .description(
      'The data directory must be empty. When the manager starts, it will join the cluster at ADDRESS.',
    )
    .argument('<address>', 'the API address of any manager of the cluster, such as 10.0.0.1:7101')
    .requiredOption('--data-dir <directory>', 'the data directory of the new manager')
    .option(
      '--rejoin',
      'use the directory of a manager that was removed, or whose data is damaged. The old data is moved aside, and the manager joins as a new server',
    )
    .addOption(tokenFileOption())
    .addOption(jsonOption())
    .addHelpText(
      'after',
      '\nThen: quorate manager --data-dir DIRECTORY --name NAME --listen HOST:PORT',
    )
    .action(async (address: string, { dataDir, rejoin, tokenFile, json }: Flags) => {
      const credentials = readCredentials(tokenFile);
      const transport = createHttpTransport(credentials);
      try {
        const [first = ''] = parseManagerAddresses(address, 'ADDRESS', baseUrlFor(credentials));
        // The intent is a file that tells the manager which cluster to join at its first start.
        const intent = await createJoinIntent(transport, first, systemRandom);
        // The old data is moved aside only if the cluster works without this manager.
        if (rejoin === true) await requireLeader(transport, first, systemClock);

        const aside = rejoin === true ? await retireDirectory(dataDir) : null;
        const directory = await prepareDirectory(dataDir, intent);
        if (credentials.token !== undefined) writeJoinToken(directory, credentials.token);

        const cluster = intent.joinTarget?.clusterId;
        const note = aside === null ? '' : ` (its old data is in ${aside})`;
        const start = shell`quorate ${getStartCommand(directory)} --data-dir ${directory} --name NAME --listen HOST:PORT`;
        printResult(
          { json },
          { event: 'prepared', cluster, data: directory, aside },
          `${directory} is ready. Its manager joins cluster ${cluster} when you start it: ${start}${note}`,
        );
      } finally {
        await transport.close();
      }
    });
