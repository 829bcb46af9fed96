/** Parses the command line with commander, runs the command, and turns errors into exit codes. */
import { Command, CommanderError } from 'commander';
import { shell } from '../model/text/shell.ts';
import { packageVersion } from '../shared/package.ts';
import { EXIT, ExitError, formatError, toExitCode } from '../terminal/exit.ts';
import { guardOutput } from '../terminal/output.ts';
import {
  COMMANDS,
  DESCRIPTION,
  formatSummary,
  GROUPS,
  HELP_GROUP,
  loadCommand,
  overview,
  VERSION_HELP,
} from './commands.ts';
import { removeEmptyVariables } from './lib/flags/empty-variables.ts';
import {
  passFlagsDown,
  refuseFlagsAsValues,
  refuseSwitchValues,
} from './lib/flags/unused-flags.ts';
import { markPreview } from './preview.ts';
import { shortenHelp } from './short-help.ts';

/** Creates the commander program. Only the command that `argv` names is loaded. */
export async function program(argv: readonly string[]): Promise<Command> {
  const top = new Command('quorate')
    .description(DESCRIPTION)
    .option('-V, --version', VERSION_HELP)
    // Commander ends a successful --version by throwing an error with exit code 0, so this does
    // too.
    .on('option:version', () => {
      process.stdout.write(`${packageVersion()}\n`);
      throw new CommanderError(0, 'commander.version', '');
    })
    .enablePositionalOptions()
    .showSuggestionAfterError();

  const requested = argv[0] === 'help' ? argv[1] : argv[0];
  // PERF: the other commands are needed only for the help, and to suggest a name after a typo.
  const beginsWithCommand = isCommandName(argv[0] ?? '');
  for (const [title, entries] of Object.entries(GROUPS)) {
    for (const entry of entries) {
      const { name, aliases = [] } = entry;
      const isRequested = [name, ...aliases].some((word) => word === requested);
      if (beginsWithCommand && !isRequested) continue;

      const command = isRequested
        ? markPreview(await loadCommand(entry), entry.preview)
        : new Command(name).description(formatSummary(entry));
      top.addCommand(command.aliases(aliases).helpGroup(title));
    }
  }

  top.commandsGroup(HELP_GROUP).helpCommand(true);
  top.hook('preAction', (_, acting) => refuseSwitchValues(acting, argv));
  configure(top, argv);
  return top;
}

/**
 * Configures a command and its subcommands: commander throws instead of ending the process, errors
 * have our format, a long help is shortened, `delete` gets the alias `rm`, no parent keeps a
 * flag from its subcommand, and no flag becomes the value of another flag.
 */
function configure(command: Command, argv: readonly string[]): void {
  const deletes = ['delete', 'remove'].includes(command.name());
  if (deletes && !command.aliases().includes('rm')) command.alias('rm');
  shortenHelp(command);
  command.exitOverride();
  command.configureOutput({
    outputError: (text, write) =>
      write(text.replace(/^error: /, 'error [usage]: ').replace(/\n+(?=\(Did you mean)/, ' ')),
  });
  command.hook('preSubcommand', passFlagsDown);
  refuseFlagsAsValues(command, argv);
  if (command.commands.length > 0) suggestSubcommand(command);
  for (const child of command.commands) configure(child, argv);
}

/** Words that other tools use for the same thing. */
const SYNONYMS: readonly (readonly string[])[] = [
  ['remove', 'revoke', 'rm', 'delete'],
  ['add', 'make', 'create', 'new'],
  ['channels', 'notify'],
];

const isCommandName = (word: string): boolean => COMMANDS.some(({ name }) => name === word);

/**
 * Names the subcommands after a misspelt one. For a command that can also be used alone
 * (`quorate managers remov m1`), commander would only complain about one argument too many.
 */
function suggestSubcommand(command: Command): void {
  const fail = command.error.bind(command);
  command.error = (message, options) =>
    fail(addSuggestion(command, message, options?.code), options);
}

function addSuggestion(command: Command, message: string, errorCode: string | undefined): string {
  const isUnknown = errorCode === 'commander.unknownCommand';
  if (!isUnknown && errorCode !== 'commander.excessArguments') return message;

  const [arg = ''] = command.args;
  const meant = findSynonym(command, arg) ?? findMisplacedCommand(command);
  if (meant !== undefined) return `error: unknown command '${arg}'\n(Did you mean ${meant}?)`;

  // For an unknown command, commander has already looked for a similar name.
  if (isUnknown) return message;

  // The word may have been meant as an argument, so commander's complaint stays.
  const names = command.commands.map((child) => child.name());
  return `${message} ${command.name()} has no command '${arg}', but ${names.join(', ')}.`;
}

/** Finds the subcommand that means the same as `word`, such as `revoke` for `delete`. */
function findSynonym(command: Command, word: string): string | undefined {
  const synonyms = SYNONYMS.find((names) => names.includes(word));
  return synonyms?.find((name) => command.commands.some((child) => child.name() === name));
}

/** Finds a command in the wrong place: `quorate get nodes`, or `quorate workflows logs ID`. */
function findMisplacedCommand(command: Command): string | undefined {
  const isTop = command.parent === null;
  const name = command.args.slice(0, isTop ? 2 : 1).find(isCommandName);
  return name === undefined ? undefined : shell`quorate ${name}`;
}

async function main(argv: readonly string[]): Promise<number> {
  try {
    const top = await program(argv);
    top.helpInformation = overview;
    await top.parseAsync([...argv], { from: 'user' });
    return Number(process.exitCode ?? EXIT.ok);
  } catch (error) {
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.ok : EXIT.usage;
    if (!(error instanceof ExitError)) process.stderr.write(`${formatError(error)}\n`);
    return toExitCode(error);
  }
}

/** Runs a command line, and sets the exit code of the process. */
export async function run(argv: readonly string[]): Promise<void> {
  removeEmptyVariables();
  guardOutput();
  process.exitCode = await main(argv);
}
