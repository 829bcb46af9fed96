/**
 * Reads `.env` and `envFile` with the syntax of Compose. The parser of Node.js would cut a password
 * at a `#`, and skip a line that it does not understand.
 */
import { fillVariables, findVariable, type Scope } from './variables.js';

/** White space and comments. */
const BLANK = /(?:\s|#.*)*/y;
/** `NAME=`, `NAME:` or a name alone, each after an optional `export`. */
const NAME = /(?:export[ \t]+)?([\w.-]+)[ \t]*(?:([=:])[ \t]*|$)/my;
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
 * Parses an env file. A variable in a value is looked up in `variables` first, and then in the
 * earlier lines. `onExpanded` gets the name of each value in which a `$` was replaced. Throws an
 * Error that names the line.
 */
export function parseEnvFile(
  content: string,
  variables: NodeJS.ProcessEnv,
  onExpanded: (name: string) => void = () => {},
): Record<string, string> {
  const text = content.replaceAll('\r\n', '\n');
  const values: Record<string, string> = {};
  let at = 0;
  /** Matches the pattern at the current position, and moves past the match. */
  const take = (pattern: RegExp): RegExpExecArray | null => {
    pattern.lastIndex = at;
    const match = pattern.exec(text);
    at += match?.[0].length ?? 0;
    return match;
  };
  const fail = (reason: string): never => {
    throw new Error(`line ${text.slice(0, at).split('\n').length}: ${reason}`);
  };

  const lookUp = (name: string) => findVariable(name, variables, values);
  const scope: Scope = {
    lookUp,
    isDeferred: () => false,
    fillBare: (name) =>
      lookUp(name) ?? fail('a $ names a variable that is not set: put the value in single quotes'),
    fail,
  };

  const readValue = (name: string): string => {
    const [, quote, inner = ''] = take(QUOTED) ?? [];
    if (quote === "'") return inner.replaceAll("\\'", "'");

    if (quote === '"') {
      const unescaped = inner.replace(
        /\\([nrt$"\\])/g,
        (_, letter: string) => ESCAPES[letter] ?? letter,
      );
      const filled = fillVariables(unescaped, scope);
      // An escaped `\$` stays a dollar sign, so it does not count as expanded.
      const withoutEscapes = inner.replace(/\\./gs, ' ');
      if (EXPANDED.test(withoutEscapes)) onExpanded(name);
      return filled;
    }

    const [restOfLine] =
      take(UNQUOTED) ?? fail('a value that begins with a quote must end with it');
    const withoutComment = restOfLine.replace(/ #.*/, '').trimEnd();
    const filled = fillVariables(withoutComment, scope);
    if (EXPANDED.test(withoutComment)) onExpanded(name);
    return filled;
  };

  take(BLANK);
  while (at < text.length) {
    const [, name = '', separator] = take(NAME) ?? fail('expected NAME=VALUE');
    // A name alone passes on the value that the variable already has.
    const value = separator ? readValue(name) : lookUp(name);
    if (value !== undefined) values[name] = value;
    take(BLANK);
  }
  return values;
}
