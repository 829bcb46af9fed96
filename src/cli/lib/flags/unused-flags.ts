/**
 * Every flag on a command line is obeyed or refused. A flag that is accepted and then ignored is
 * dangerous, because many flags narrow a change: `--group acme` means "and nobody else".
 *
 * A flag can get lost in two ways. A parent command can take it from its subcommand, which
 * `passFlagsDown` prevents for all commands. And a command with several forms, such as
 * `quorate tasks` and `quorate tasks ID`, can have flags that only one form reads. The other forms
 * must call `refuseFlags`. A flag can also lose its first value if it is typed twice, which
 * `refuseRepeats` prevents for the flags that select what a command acts on.
 */
import { type Command, InvalidArgumentError, type Option } from 'commander';
import { UsageError } from '../../../terminal/exit.ts';

/**
 * The flags that say how to reach a cluster. Scripts often pass them to every command, so a command
 * that needs no cluster, such as `quorate backup inspect`, has no reason to refuse them.
 */
export const CONNECTION_FLAGS = ['--managers', '--token-file', '--request-timeout'];

/** Such as `quorate queues pause`. */
export const getFullName = (command: Command): string =>
  command.parent === null ? command.name() : `${getFullName(command.parent)} ${command.name()}`;

/** A value from a default or from a variable, such as QUORATE_MANAGERS, does not count as typed. */
const listTypedOptions = (command: Command): Option[] =>
  command.options.filter(
    (option) => command.getOptionValueSource(option.attributeName()) === 'cli',
  );

/**
 * If a parent command knows a flag, commander gives that flag to the parent, even if it comes after
 * the name of the subcommand. This function hands such flags on, and throws UsageError for a flag
 * that the subcommand does not have. It must run before the subcommand parses its own words, so that
 * commander also notices a conflict between a flag from the parent and a flag of the subcommand.
 */
export function passFlagsDown(parent: Command, subcommand: Command): void {
  for (const option of listTypedOptions(parent)) {
    const isKnown = subcommand.options.some(({ long }) => long === option.long);
    if (!isKnown && !CONNECTION_FLAGS.includes(option.long ?? ''))
      throw new UsageError(
        `${option.long} is a flag of ${getFullName(parent)}, and does not apply to ${getFullName(subcommand)}. Nothing was done`,
      );

    const name = option.attributeName();
    subcommand.setOptionValueWithSource(name, parent.getOptionValue(name), 'cli');
  }
}

/** Throws UsageError if the user has typed one of these flags. `reason` follows the flag's name. */
export function refuseFlags(command: Command, flags: readonly string[], reason: string): void {
  const typed = listTypedOptions(command).find(({ long = '' }) => flags.includes(long));
  if (typed !== undefined) throw new UsageError(`${typed.long} ${reason}`);
}

/**
 * Makes each flag that the command has so far refuse a second value. Commander would keep only the
 * last value, so `cancel --label a=1 --label b=2` would also cancel tasks that lack the first label.
 * Flags with a default are left alone, because their first value would look like a second one.
 */
export function refuseRepeats(command: Command): Command {
  const ownFlags = listOwnFlags(command);
  for (const option of command.options) {
    const { long = '', required: takesValue, defaultValue, parseArg } = option;
    if (!ownFlags.includes(long) || !takesValue || defaultValue !== undefined) continue;

    option.argParser<string | undefined>((value, previous) => {
      if (previous !== undefined && previous !== value)
        throw new InvalidArgumentError(
          `${long} takes only one value, and you have already given '${previous}'. Nothing was done`,
        );
      return parseArg?.(value, previous) ?? value;
    });
  }
  return command;
}

const isFlag = (word: string): boolean => word.startsWith('--') || word === '-h';

/**
 * In `cancel --reason $UNSET --dry-run`, commander would take `--dry-run` for the reason. So a value
 * that looks like a flag is accepted only in the form `--reason=--text`.
 *
 * Looking at the value is not enough. In `secrets set shop --from --json KEY`, the parent command
 * takes `--json` away, and the value becomes `KEY`. Looking at `argv` is not enough either, because
 * `argv` may end with the flags of a task's program.
 */
export function refuseFlagsAsValues(command: Command, argv: readonly string[]): void {
  for (const option of command.options.filter(({ required: takesValue }) => takesValue)) {
    const { long } = option;
    command.on(`option:${option.name()}`, (value: string) => {
      const nextWords = argv.filter((_, index) => argv[index - 1] === long);
      const isMeantAsValue =
        argv.includes(`${long}=${value}`) || (nextWords.includes(value) && !isFlag(value));
      const nextFlag = nextWords.find(isFlag);
      if (nextFlag !== undefined && !isMeantAsValue)
        throw new UsageError(
          `${long} needs a value, but is followed by ${nextFlag}. If that is the value, write ${long}=${nextFlag}. Nothing was done`,
        );
    });
  }
}

/**
 * A switch is a flag without a value. In `retry ID --fresh false`, the switch would be on, and
 * `false` would be a second id. Only a command that takes a list of ids or names has this problem.
 */
export function refuseSwitchValues(command: Command, argv: readonly string[]): void {
  // In `quorate run --quiet false`, the list is a program with its arguments.
  const last = command.registeredArguments.at(-1);
  const hasList = last?.variadic === true && last.name() !== 'command' && command.args.length > 1;
  if (!hasList) return;

  for (const [index, word] of argv.entries()) {
    const option = command.options.find(({ long, short }) => word === long || word === short);
    const next = argv[index + 1] ?? '';
    if (option?.required === false && /^(true|false|yes|no|on|off|0)$/i.test(next))
      throw new UsageError(
        `${word} takes no value: write the flag alone to turn it on, or leave it out. If ${next} is an id, put it before the flag. Nothing was done`,
      );
  }
}

/** The flags of a command, without those that all commands for a cluster have. */
export const listOwnFlags = ({ options }: Command): string[] =>
  options
    .flatMap(({ long }) => long ?? [])
    .filter((flag) => flag !== '--json' && !CONNECTION_FLAGS.includes(flag));
