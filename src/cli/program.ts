import { Command, CommanderError } from 'commander';
import { packageVersion } from '../shared/package.js';
import { EXIT, ExitError, formatError, toExitCode } from '../terminal/exit.js';
import { guardOutput } from '../terminal/output.js';
import {
  DESCRIPTION,
  GROUPS,
  HELP_GROUP,
  loadCommand,
  overview,
  VERSION_HELP,
} from './commands.js';
import { shortenHelp } from './short-help.js';

/** Creates the commander program. Only the command that `argv` names is loaded. */
export async function program(argv: readonly string[]): Promise<Command> {
  const top = new Command('quorate')
    .description(DESCRIPTION)
    .option('-V, --version', VERSION_HELP)
    .on('option:version', () => {
      process.stdout.write(`${packageVersion()}\n`);
      throw new CommanderError(0, 'commander.version', '');
    })
    .enablePositionalOptions()
    .showSuggestionAfterError();

  const requested = argv[0] === 'help' ? argv[1] : argv[0];
  for (const [title, entries] of Object.entries(GROUPS))
    for (const entry of entries) {
      const { name, aliases = [], summary } = entry;
      const isRequested = [name, ...aliases].some((each) => each === requested);
      const command = isRequested
        ? await loadCommand(entry)
        : new Command(name).description(summary);
      top.addCommand(command.aliases(aliases).helpGroup(title));
    }

  top.commandsGroup(HELP_GROUP).helpCommand(true);
  configure(top);
  return top;
}

/**
 * Configures a command and its subcommands: commander throws instead of ending the process, errors
 * have our format, a long help is shortened, and `remove` gets the alias `rm`.
 */
function configure(command: Command): void {
  if (command.name() === 'remove') command.alias('rm');
  shortenHelp(command);
  command.exitOverride();
  command.configureOutput({
    outputError: (text, write) =>
      write(text.replace(/^error: /, 'error [usage]: ').replace(/\n+(?=\(Did you mean)/, ' ')),
  });
  if (command.commands.length > 0) suggestSubcommand(command);
  for (const child of command.commands) configure(child);
}

/** Words that other tools use for the same thing. */
const SYNONYMS: readonly (readonly string[])[] = [
  ['remove', 'revoke', 'rm', 'delete'],
  ['add', 'make', 'create', 'new'],
];

const isCommandName = (word: string): boolean =>
  Object.values(GROUPS).some((entries) => entries.some(({ name }) => name === word));

/**
 * Suggests the right subcommand for a misspelt one. For a command that can also be used alone
 * (`quorate managers remov m1`), commander would only complain about one argument too many.
 */
function suggestSubcommand(command: Command): void {
  const fail = command.error.bind(command);
  command.error = (message, options) => {
    const [arg] = command.args;
    // A command in the wrong place: `quorate get nodes`, or `quorate workflows logs ID`.
    const misplaced = command.args.slice(0, command.parent === null ? 2 : 1).find(isCommandName);
    const isUnknown = options?.code === 'commander.unknownCommand';
    const isExcess = options?.code === 'commander.excessArguments';
    const same = SYNONYMS.find((names) => names.includes(arg ?? ''))?.find((name) =>
      command.commands.some((child) => child.name() === name),
    );
    const meant = same ?? (misplaced && `quorate ${misplaced}`);
    if ((isUnknown || isExcess) && meant !== undefined)
      return fail(`error: unknown command '${arg}'\n(Did you mean ${meant}?)`, options);
    if (!isExcess || arg === undefined) return fail(message, options);

    let suggestion = '';
    const inner = new Command()
      .exitOverride()
      .showSuggestionAfterError()
      .configureOutput({
        outputError: (text) => {
          suggestion = text.trim();
        },
      });
    for (const child of command.commands) inner.addCommand(new Command(child.name()));
    try {
      inner.parse([arg], { from: 'user' });
    } catch {
      // The parse error is expected. Its message was captured in `suggestion`.
    }

    if (command.registeredArguments.length === 0 || suggestion.includes('Did you mean'))
      return fail(suggestion, options);
    return fail(
      `${message} ${command.name()} has no command '${arg}', but ${command.commands.map((child) => child.name()).join(', ')}.`,
      options,
    );
  };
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
  // An empty variable counts as not set.
  for (const [name, value] of Object.entries(process.env))
    if (name.startsWith('QUORATE_') && value === '') delete process.env[name];
  guardOutput();
  process.exitCode = await main(argv);
}
