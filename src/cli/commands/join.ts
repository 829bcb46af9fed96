import { Command } from 'commander';
import { createHttpCall } from '../../client/http-call.js';
import { writeJoinToken } from '../../manager/bootstrap/enter.js';
import { prepareDirectory, retireDirectory } from '../../manager/bootstrap/prepare.js';
import { createJoinIntent } from '../../manager/bootstrap/join-intent.js';
import { systemRandom } from '../../random.js';
import { jsonOption } from '../lib/command.js';
import { announce } from '../lib/lifetime.js';
import { managerAddresses } from '../lib/parse.js';
import { baseUrlFor, tokenFileOption, tokenFrom } from '../lib/token-file.js';

interface Flags {
  readonly data: string;
  readonly again?: boolean;
  readonly witness?: boolean;
  readonly tokenFile?: string;
  readonly json?: boolean;
}

export const command = (): Command =>
  new Command('join')
    .description('Prepare an empty data directory. Its manager will join the cluster of ADDRESS.')
    .argument('<address>', 'the API of any of its managers, such as 10.0.0.1:7101')
    .requiredOption('--data <directory>', 'the data directory of the new manager')
    .option(
      '--again',
      'for the directory of a manager that was removed from its cluster: move its data aside, and join as a new server',
    )
    .option(
      '--witness',
      'it votes and acknowledges writes, but stores no tasks: for a small third machine',
    )
    .addOption(tokenFileOption())
    .addOption(jsonOption())
    .addHelpText('after', '\nThen: quorate manager --data DIRECTORY --name NAME --listen HOST:PORT')
    .action(async (address: string, { data, again, witness, tokenFile, json }: Flags) => {
      const pass = tokenFrom(tokenFile);
      const call = createHttpCall(pass);
      try {
        const [first = ''] = managerAddresses(address, 'ADDRESS', baseUrlFor(pass));
        const intent = await createJoinIntent(call, first, witness === true, systemRandom);
        const aside = again === true ? await retireDirectory(data) : null;
        const directory = await prepareDirectory(data, intent);
        if (pass.token !== undefined) writeJoinToken(directory, pass.token);
        const cluster = intent.joinTarget?.clusterId;
        announce(
          json === true,
          { event: 'prepared', cluster, data: directory, aside },
          `${directory} is ready. Its manager joins cluster ${cluster} when you start it: quorate manager --data ${directory} --name NAME --listen HOST:PORT${aside === null ? '' : ` (its old data is in ${aside})`}`,
        );
      } finally {
        await call.close();
      }
    });
