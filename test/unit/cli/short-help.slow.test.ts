/** A command with many flags shows only the common flags at first, but still knows all of them. */
import { devNull } from 'node:os';
import { type Command, CommanderError } from 'commander';
import { COMMANDS } from '../../../src/cli/commands.ts';
import { complete } from '../../../src/cli/complete.ts';
import { listSettings } from '../../../src/cli/lib/config/configuration.ts';
import { program } from '../../../src/cli/program.ts';
import { MAIN_FLAGS } from '../../../src/cli/short-help.ts';
import t from '../../support/exact-tap.ts';

process.env['XDG_CONFIG_HOME'] = devNull;

const MAX_FLAGS_IN_HELP = 25;

const withSubcommands = (command: Command): Command[] => [
  command,
  ...command.commands.flatMap(withSubcommands),
];

const listFlags = (help: string): string[] => help.match(/(?<=^ {2}(?:-\w, )?)--[\w-]+/gm) ?? [];

async function loadCommand(name: string): Promise<Command> {
  const { commands } = await program([name]);
  return commands.find((command) => command.name() === name) as Command;
}

/** Returns the help or the usage error that a command line prints. */
async function getOutput(line: string): Promise<string> {
  const args = line.split(' ').slice(1);
  const top = await program(args);

  let output = '';
  const write = (text: string): void => {
    output += text;
  };
  for (const command of withSubcommands(top))
    command.configureOutput({ writeOut: write, writeErr: write });

  await top.parseAsync(args, { from: 'user' }).catch((error) => {
    if (!(error instanceof CommanderError)) throw error;
  });
  return output;
}

for (const [name, mainFlags] of Object.entries(MAIN_FLAGS)) {
  t.test(`${name} has a short and a long help`, async (t) => {
    const short = listFlags(await getOutput(`${name} --help`));
    t.same(short.sort(), [...mainFlags, '--help', '--help-all'].sort());

    const long = listFlags(await getOutput(`${name} --help-all`));
    t.ok(long.length > MAX_FLAGS_IN_HELP);

    const completed = (await complete(`${name} --`)).match(/^\S+/gm) ?? [];
    t.same(completed.sort(), long.sort(), 'the shell completes every flag');
  });
}

t.test('a flag that only the long help shows is still suggested, and is a setting', async (t) => {
  t.match(await getOutput('quorate agent --election-tiks 5'), /Did you mean --election-ticks/);

  const settings = listSettings(await loadCommand('agent')).map(({ key }) => key);
  t.ok(settings.includes('electionTicks'));
  t.notOk(settings.includes('helpAll'));
});

t.test('no help has too many flags', async (t) => {
  for (const { name } of COMMANDS) {
    for (const command of withSubcommands(await loadCommand(name))) {
      const { length } = listFlags(command.helpInformation());
      t.ok(length <= MAX_FLAGS_IN_HELP, `${name}: ${command.name()} shows ${length} flags`);
    }
  }
});

t.test('no help repeats its summary', async (t) => {
  for (const { name, summary, load } of COMMANDS) {
    const opening = summary.split(' ').slice(0, 3).join(' ').toLowerCase();
    const details = (await load()).command().description().toLowerCase();
    t.notOk(details.startsWith(opening), name);
  }
});
