/**
 * Reads `.env` and `envFile` with the syntax of Compose. The parser of Node.js would cut a password
 * at a `#`, and skip a line that it does not understand.
 */
import { fillVariables, findVariable, type Scope } from './variables.ts';

type Values = Record<string, string>;

/** White space and comments. */
const BLANK = /(?:\s|#.*)*/y;
/**
 * `NAME=`, `NAME:` or a name alone, each after an optional `export`. In `NAME= # comment`, the
 * comment is a part of the match, which leaves an empty value.
 */
const NAME = /(?:export[ \t]+)?([\w.-]+)[ \t]*(?:([=:])(?:[ \t]+(?:#.*)?)?|$)/my;
/** A value in single or double quotes, which may span lines. Only a comment may follow it. */
const QUOTED = /(['"])((?:\\[\s\S]|(?!\1)[^\\])*)\1(?=[ \t]*(?:#|$))/my;
const UNQUOTED = /(?!['"]).*/y;
/** Matches a `$` that will be replaced, as in `$NAME`, `${NAME}` or `$$`. */
const EXPANDED = /\$[${A-Za-z_]/;
/**
 * What follows a backslash in double quotes. `fillVariables` later turns `$$` into a literal `$`.
 */
const ESCAPES: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', $: '$$' };

/**
 * Parses the `.env` beside a manifest. That file only has defaults for the shell's variables, so a
 * variable in a value is looked up in `shell` first. Throws an Error that names the line.
 */
export function parseDotEnv(content: string, shell: NodeJS.ProcessEnv): Values {
  const values: Values = {};
  for (const line of parseLines(content)) {
    const value = evaluate(line, (name) => findVariable(name, shell, values));
    if (value !== undefined) values[line.name] = value;
  }
  return values;
}

interface EnvFileOptions {
  /** The values of the service's earlier env files. */
  readonly earlierFiles?: Values;
  /** Gets the name of each value in which a `$` was replaced. */
  readonly onExpanded?: (name: string) => void;
}

/**
 * Parses the env file of a service or of secrets. In `DB_URL=pg://${DB_HOST}/shop`, the file's own
 * `DB_HOST` wins over that of the laptop (`outside`), even if its line comes later. But a later line
 * cannot win if it needs the earlier line, as in `OLD=${PATH}` followed by `PATH=/app:${OLD}`. Throws
 * an Error that names the line.
 */
export function parseEnvFile(
  content: string,
  outside: NodeJS.ProcessEnv,
  { earlierFiles = {}, onExpanded }: EnvFileOptions = {},
): Values {
  const lines = parseLines(content);
  const linesByName = new Map<string, Line[]>();
  for (const line of lines) {
    const namesakes = linesByName.get(line.name) ?? [];
    namesakes.push(line);
    linesByName.set(line.name, namesakes);
  }

  const begun = new Set<Line>();
  const results = new Map<Line, string | undefined>();
  const getValue = (line: Line): string | undefined => {
    if (results.has(line)) return results.get(line);
    if (begun.has(line)) throw new CircleError();

    begun.add(line);
    try {
      results.set(
        line,
        evaluate(line, (name) => lookUp(name, line)),
      );
    } finally {
      begun.delete(line);
    }
    return results.get(line);
  };

  const lookUp = (name: string, user: Line): string | undefined => {
    const namesakes = linesByName.get(name) ?? [];
    const above = namesakes.findLast(({ number }) => number < user.number);
    if (above !== undefined) return getValue(above);
    // `PORT=${PORT:-80}` asks for the value from outside.
    if (name === user.name) return findVariable(name, outside, earlierFiles);

    const below = namesakes.at(-1);
    try {
      if (below !== undefined) return getValue(below);
    } catch (error) {
      if (!(error instanceof CircleError)) throw error;
    }
    return findVariable(name, earlierFiles, outside);
  };

  const values: Values = {};
  for (const line of lines) {
    const value = getValue(line);
    if (value !== undefined) values[line.name] = value;
    if (line.isExpanded) onExpanded?.(line.name);
  }
  return values;
}

/** Every circle has a reference to a later line, whose lookup catches this error. */
class CircleError extends Error {}

interface Line {
  readonly number: number;
  readonly name: string;
  /** The value as `fillVariables` takes it, or null if the line has only a name. */
  readonly template: string | null;
  readonly isExpanded: boolean;
}

function fail({ number }: Pick<Line, 'number'>, reason: string): never {
  throw new Error(`line ${number}: ${reason}`);
}

function evaluate(line: Line, lookUp: Scope['lookUp']): string | undefined {
  // A name alone passes on the value that the variable already has.
  if (line.template === null) return lookUp(line.name);

  return fillVariables(line.template, {
    lookUp,
    isDeferred: () => false,
    fillBare: (name) =>
      lookUp(name) ??
      fail(line, 'a $ names a variable that is not set: put the value in single quotes'),
    fail: (reason) => fail(line, reason),
  });
}

function parseLines(content: string): Line[] {
  const text = content.replace(/\r\n?/g, '\n');
  let at = 0;
  let number = 1;
  /** Matches the pattern at the current position, and moves past the match. */
  const take = (pattern: RegExp): RegExpExecArray | null => {
    pattern.lastIndex = at;
    const match = pattern.exec(text);
    if (match === null) return null;
    at += match[0].length;
    number += match[0].split('\n').length - 1;
    return match;
  };

  const takeValue = (): Pick<Line, 'template' | 'isExpanded'> => {
    const [, quote, inner = ''] = take(QUOTED) ?? [];
    if (quote === "'")
      return { template: inner.replaceAll("\\'", "'").split('$').join('$$'), isExpanded: false };

    if (quote === '"') {
      const template = inner.replace(
        /\\([nrt$"\\])/g,
        (_, letter: string) => ESCAPES[letter] ?? letter,
      );
      // An escaped `\$` stays a dollar sign, so it does not count as expanded.
      return { template, isExpanded: EXPANDED.test(inner.replace(/\\./gs, ' ')) };
    }

    const [restOfLine] =
      take(UNQUOTED) ?? fail({ number }, 'a value that begins with a quote must end with it');
    const template = restOfLine.replace(/[ \t]#.*/, '').trimEnd();
    return { template, isExpanded: EXPANDED.test(template) };
  };

  const lines: Line[] = [];
  for (take(BLANK); at < text.length; take(BLANK)) {
    const start = { number };
    const [, name = '', separator] = take(NAME) ?? fail(start, 'expected NAME=VALUE');
    const value = separator ? takeValue() : { template: null, isExpanded: false };
    lines.push({ ...start, name, ...value });
  }
  return lines;
}
