/** Answers the scripts of `quorate completion`, from the definitions that `--help` uses. */
import type { Argument, Command, Option } from 'commander';
import { program } from './program.ts';

interface Candidate {
  readonly word: string;
  readonly description?: string;
}

/** Asks the script to add file names. */
const FILES: Candidate = { word: ':files' };
/** Matches the placeholder of a value that is a path, or of a task's command and its arguments. */
const PATH = /\b(?:file|directory|path|command)\b/;
/** A word of a shell, whose last quote may still be open. */
const WORD = /(?:'[^']*'?|"(?:\\.|[^"])*"?|\\.|[^\s'"])+/gs;

/**
 * Returns what can replace the last word of `line`, a command line up to the cursor. Each line of
 * the result is a word, a tab and a description, or `:files`. After `--flag=` the words are only
 * the values.
 */
export async function complete(line: string): Promise<string> {
  // The appended `x` ensures that there is a last word even if the line ends with a space, and is
  // removed again from `current`. The first word, `quorate`, is dropped.
  const words = (`${line}x`.match(WORD) ?? []).slice(1);
  const current = words.pop()?.slice(0, -1) ?? '';
  const top = await program(words);
  return findCandidates(top, words[0] === 'help' ? words.slice(1) : words, current)
    .map(({ word, description = '' }) => `${word}\t${firstSentence(description)}`.trim())
    .map((candidate) => `${candidate}\n`)
    .join('');
}

function findCandidates(top: Command, words: readonly string[], current: string): Candidate[] {
  const { command, position, openOption, acceptsOptions } = walk(top, words);
  if (takesValue(openOption, current)) return valuesOf(openOption, current);

  const help = command.createHelp();
  if (acceptsOptions && current.startsWith('-')) {
    const [, flag, value] = /^(--[^=]+)=(.*)$/s.exec(current) ?? [];
    if (flag !== undefined) return valuesOf(findOption(command, flag), value ?? '');
    return help
      .visibleOptions(command)
      .map(({ long = '', description }) => ({ word: long, description }))
      .filter(({ word }) => word.startsWith(current));
  }

  const children = position === 0 ? help.visibleCommands(command) : [];
  const subcommands = children.flatMap((child) => {
    const word = namesOf(child).find((name) => name.startsWith(current));
    return word === undefined ? [] : [{ word, description: child.description() }];
  });
  return [...subcommands, ...valuesOf(argumentAt(command, position), current)];
}

interface Cursor {
  command: Command;
  /** The number of arguments of `command` before the cursor. */
  position: number;
  /** The option whose value comes next. */
  openOption: Option | undefined;
  acceptsOptions: boolean;
}

/** Follows the words before the cursor, to find out what may come next. */
function walk(top: Command, words: readonly string[]): Cursor {
  let cursor: Cursor = { command: top, position: 0, openOption: undefined, acceptsOptions: true };
  for (const word of words) cursor = advance(cursor, word);
  return cursor;
}

function advance(cursor: Cursor, word: string): Cursor {
  const { command, position, openOption, acceptsOptions } = cursor;
  const next: Cursor = { ...cursor, openOption: undefined };
  if (takesValue(openOption, word)) return next;

  if (acceptsOptions && word === '--') return { ...next, acceptsOptions: false };
  if (acceptsOptions && word.startsWith('-')) {
    const option = findOption(command, word);
    // In commander, `required` means that the option needs a value.
    const hasValue = option?.required === true || option?.argChoices !== undefined;
    return hasValue ? { ...next, openOption: option } : next;
  }

  const subcommand = command.commands.find((child) => namesOf(child).includes(word));
  if (position === 0 && subcommand !== undefined) return { ...next, command: subcommand };

  // Flags after the first word of a task's command belong to that command, and not to quorate.
  const isTaskCommand = argumentAt(command, position)?.name() === 'command';
  return { ...next, position: position + 1, acceptsOptions: acceptsOptions && !isTaskCommand };
}

const namesOf = (command: Command): string[] => [command.name(), ...command.aliases()];

/** An option whose value is optional, such as `--groups`, does not take a flag as its value. */
const takesValue = (option: Option | undefined, word: string): boolean =>
  option !== undefined && (option.required || !word.startsWith('-'));

const findOption = (command: Command, flag: string): Option | undefined =>
  command.options.find(({ long, short }) => flag === long || flag === short);

const argumentAt = ({ registeredArguments }: Command, position: number): Argument | undefined =>
  registeredArguments[position] ?? registeredArguments.find(({ variadic }) => variadic);

function valuesOf(target: Argument | Option | undefined, prefix: string): Candidate[] {
  if (target === undefined) return [];
  if (target.argChoices !== undefined)
    return target.argChoices.filter((word) => word.startsWith(prefix)).map((word) => ({ word }));
  // For the option `--out <file>`, the placeholder is `<file>`.
  const placeholder = 'flags' in target ? /[<[].*/.exec(target.flags)?.[0] : target.name();
  return PATH.test(placeholder ?? '') ? [FILES] : [];
}

const firstSentence = (text: string): string => text.replace(/\.(?:\s.*)?$/s, '');
