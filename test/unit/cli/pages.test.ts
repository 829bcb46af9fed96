/**
 * Every `quorate` command (in a code block or inline) and every route in the documentation exists.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Command } from 'commander';
import { program } from '../../../src/cli/program.ts';
import { routes } from '../../../src/protocol/routes.ts';
import { DOC_PAGES } from '../../support/doc-pages.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const root = packageRoot();
// cli-reference.md is left out because it is generated from the commands.
const documents = [
  'README.md',
  'CONTRIBUTING.md',
  'CHANGELOG.md',
  'SECURITY.md',
  ...DOC_PAGES,
].filter((path) => path !== 'docs/reference/cli-reference.md');

/** A shell word, parts of which may be quoted. */
const WORD = /(?:'[^']*'|"[^"]*"|[^\s'"|&;>()]+)+/;
const OPERATOR = /&&|\|\||[|&;>()\n]/;
/** A comment, a word or an operator. */
const TOKEN = new RegExp(`(?<=^|\\s)#.*|${WORD.source}|${OPERATOR.source}`, 'gm');

/** The arguments of each `quorate` command in a shell script. */
function commandsIn(shell: string): string[][] {
  const commands: string[][] = [];
  // The arguments so far, or null outside of a `quorate` command.
  let current: string[] | null = null;
  let previousToken = '';
  for (const [token] of shell.replaceAll('\\\n', ' ').matchAll(TOKEN)) {
    if (token.startsWith('#')) continue;
    if (/^[|&;>()\n]/.test(token)) current = null;
    else if (current !== null) current.push(token.replace(/'([^']*)'|"([^"]*)"/g, '$1$2'));
    // In `--tag quorate` the word is a value, not a command.
    else if (/^(?:.*\/)?quorate(?:\.js)?$/.test(token) && !/^--?\w/.test(previousToken)) {
      current = [];
      commands.push(current);
    }
    previousToken = token;
  }
  return commands;
}

const blocksIn = (document: string): string[] =>
  [...document.matchAll(/^```sh\n([\s\S]*?)^```/gm)].map(([, text]) => text as string);

/** Inline code spans, in which `[--flag]` is optional. */
const spansIn = (document: string): string[] =>
  [...document.replace(/^```[\s\S]*?^```/gm, '').matchAll(/`(quorate [^`]+)`/g)].map(([, text]) =>
    (text as string).replace(/\[([^\]]*)\]/g, '$1'),
  );

/** Returns the usage error of a command, or null if it is valid. */
async function findUsageError(args: readonly string[]): Promise<string | null> {
  const top = await program(args);
  disableActions(top);
  try {
    await top.parseAsync(args, { from: 'user' });
    return null;
  } catch (error) {
    const { code = '', message } = error as Error & { code?: string };
    return /^commander\.(?:help|version)/.test(code) ? null : message;
  }
}

/** Makes a command and its subcommands only parse their arguments, and print nothing. */
function disableActions(command: Command): void {
  command.action(() => {});
  command.configureOutput({ writeOut: () => {}, writeErr: () => {}, outputError: () => {} });
  for (const child of command.commands) disableActions(child);
}

t.test('the command line accepts every command in the documentation', async (t) => {
  let count = 0;
  const check = async (
    path: string,
    args: readonly string[],
    { isInBlock }: { isInBlock: boolean },
  ): Promise<void> => {
    // `...` and `COMMAND` mark a template, not a command.
    if (args.some((word) => word.includes('...') || word === 'COMMAND')) return;
    count++;
    const fault = await findUsageError(args);
    // Prose may omit required arguments, and use capitals as placeholders.
    const isIncomplete =
      /missing required argument|required option .* not specified|argument '[A-Z]+' is invalid/.test(
        fault ?? '',
      );
    if (isInBlock || !isIncomplete) t.equal(fault, null, `${path}: quorate ${args.join(' ')}`);
  };

  for (const path of documents) {
    const document = readFileSync(join(root, path), 'utf8');
    for (const args of blocksIn(document).flatMap(commandsIn))
      await check(path, args, { isInBlock: true });
    for (const args of spansIn(document).flatMap(commandsIn))
      await check(path, args, { isInBlock: false });
  }
  t.ok(count > 150, `${count} commands`);
});

t.test('every route in the documentation exists in the API', async (t) => {
  /** Replaces each placeholder (`:id`, `{id}` or `ID`) with a star. */
  const shapeOf = (path: string): string =>
    path.replace(/(?<=\/)(?::\w+|\{\w+\}|[A-Z]+)(?=\/|$)/g, '*');
  const known = new Set(
    Object.values(routes).map(({ method, path }) => `${method} ${shapeOf(path)}`),
  );

  const named = documents.flatMap((path) =>
    [
      ...readFileSync(join(root, path), 'utf8').matchAll(
        /\b(GET|POST|PUT|PATCH|DELETE) (\/v1\/[\w/:{}.-]*[\w}])/g,
      ),
    ].map(([, method, route]) => ({
      path,
      route: `${method} ${shapeOf(route as string)}`,
    })),
  );

  t.ok(named.length > 5, `${named.length} routes`);
  t.same(
    named.filter(({ route }) => !known.has(route) && route !== 'GET /v1/openapi.json'),
    [],
  );
});
