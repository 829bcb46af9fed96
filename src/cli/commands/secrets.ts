import type { Command } from 'commander';
import { APPLICATION_PATTERN } from '../../model/application.ts';
import { APPLICATION_SECRET_PATTERN } from '../../model/secret.ts';
import { shell } from '../../model/text/shell.ts';
import type { SecretView } from '../../protocol/schemas/secrets.ts';
import { readTextFile, STDIN } from '../../shared/text-file.ts';
import { UsageError } from '../../terminal/exit.ts';
import { formatTime, printList, printResult, printStderr } from '../../terminal/output.ts';
import { readSecret } from '../lib/access/read-secret.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  withClient,
} from '../lib/command.ts';
import { parseEnvFile } from '../lib/config/env-file.ts';
import { parseInteger, parseOptional } from '../lib/flags/parse.ts';
import { column, formatItems, numberColumn } from '../lib/text/table.ts';

/** Enough for many secrets of the largest size. */
const MAX_ENV_FILE_BYTES = 8 << 20;

export const command = (): Command =>
  createListCommand('secrets', 'No command shows the value of a secret.')
    .argument('[name]', 'list only the secrets of this application')
    .action((application: string | undefined, flags: ClusterFlags) =>
      withClient(flags, async ({ secrets }) =>
        printList(flags, await secrets.list({ application }), formatSecrets, 'no secrets'),
      ),
    )
    .addCommand(
      createChange(
        'set',
        'Set a secret, reading its value from stdin or from a hidden prompt. Nothing is restarted.',
      )
        .argument('[name]', 'the secret')
        // Node.js would take --env-file for a flag of its own.
        .option(
          '--from <file>',
          'instead, set a secret for each NAME=VALUE in this env file; use - to read stdin',
        )
        // `set` rejects extra arguments itself, with advice on how to pass the value safely.
        .allowExcessArguments()
        .action(set),
    )
    .addCommand(
      createChange(
        'revert',
        'Make an earlier value of a secret the current value. Nothing is restarted.',
      )
        .argument('<name>', 'the secret')
        .option('--to <version>', 'the version to go back to (default: the previous version)')
        .action((application: string, name: string, flags: ClusterFlags & { to?: string }) => {
          const version = parseOptional(parseInteger, flags.to, '--to', 1, 2 ** 31);
          return withClient(flags, async ({ secrets }) => {
            const secret = await secrets.revert(application, name, { to: version });
            printResult(flags, secret, formatChange(secret, 'is back'));
          });
        }),
    )
    .addCommand(
      createChange('delete', 'Delete secrets with all their values, unless they are in use.')
        .argument('<name...>', 'the secrets')
        .action((application: string, names: string[], flags: ClusterFlags) =>
          withClient(flags, ({ secrets }) =>
            forEachId(names, async (name) => {
              await secrets.delete(application, name);
              printResult(flags, { application, name }, `${name} is deleted`);
            }),
          ),
        ),
    );

const createChange = (name: string, description: string): Command =>
  createClusterCommand(name, description).argument('<application>', 'the name in its file');

/**
 * The error messages never quote an argument, because a misplaced argument may be the secret's
 * value.
 */
function checkArguments(
  application: string,
  name: string | undefined,
  envFile: string | undefined,
  args: readonly string[],
): void {
  if (args.length > 2 || args.some((arg) => arg.includes('=')))
    throw new UsageError(
      'other users can see the arguments of a command: give the value on stdin or at the prompt',
    );
  if (!new RegExp(APPLICATION_PATTERN).test(application))
    throw new UsageError('name the application first: quorate secrets set APPLICATION NAME');
  const hasBothOrNeither = (name === undefined) === (envFile === undefined);
  if (hasBothOrNeither) throw new UsageError('give either the name of a secret, or --from FILE');
  if (name !== undefined && !new RegExp(APPLICATION_SECRET_PATTERN).test(name))
    throw new UsageError(
      'a name has up to 90 letters, digits, _ . and -, and does not end in .url',
    );
}

async function set(
  application: string,
  name: string | undefined,
  flags: ClusterFlags & { readonly from?: string },
  { args }: Command,
): Promise<void> {
  checkArguments(application, name, flags.from, args);

  const expanded = new Set<string>();
  const values = name
    ? { [name]: await readSecret(name) }
    : readEnvFile(flags.from as string, expanded);

  await withClient(flags, async (client) => {
    const { secrets, changed, warnings } = await client.secrets.set(application, values);
    for (const secret of secrets) {
      const isChanged = changed.includes(secret.name);
      const text = formatChange(secret, isChanged ? 'is set' : 'is unchanged');
      printResult(flags, { ...secret, changed: isChanged }, text);

      // The name of the variable is left out, because it may be a part of the password.
      if (expanded.has(secret.name))
        printStderr(
          `warning [secretExpanded]: a $ in the value of ${secret.name} was expanded, so the stored value differs from the text in the file. If the $ is part of the value, put the value in single quotes, and set it again`,
        );
      if (isChanged && secret.previousVersion !== null && values[secret.name] === '')
        printStderr(
          `warning [secretEmptied]: the value of ${secret.name} was replaced with an empty one. If that was a mistake, run: ${shell`quorate secrets revert ${application} ${secret.name} --to ${secret.previousVersion}`}`,
        );
    }
    for (const { code, text } of warnings) printStderr(`warning [${code}]: ${text}`);
  });
}

/** Adds to `expanded` the names of the secrets in whose values a `$` was expanded. */
function readEnvFile(path: string, expanded: Set<string>): Record<string, string> {
  try {
    const text = readTextFile(path === '-' ? STDIN : path, MAX_ENV_FILE_BYTES);
    const values = parseEnvFile(text, process.env, { onExpanded: (name) => expanded.add(name) });
    if (Object.keys(values).length === 0) throw new Error('it has no line with NAME=VALUE');
    return values;
  } catch (error) {
    throw new UsageError(`--from ${path}: ${(error as Error).message}`);
  }
}

const formatChange = ({ name, version, outdatedServices }: SecretView, change: string): string =>
  [
    `${name} ${change}, at version ${version}`,
    ...outdatedServices.map(
      (id) =>
        `  service ${id} is behind: apply its file, or run ${shell`quorate services restart ${id}`}`,
    ),
  ].join('\n');

const formatSecrets = (secrets: readonly SecretView[]): string =>
  formatItems(secrets, [
    column('APPLICATION', ({ application }) => application),
    column('NAME', ({ name }) => name),
    numberColumn('VERSION', ({ version }) => String(version)),
    column('STORED', ({ storedVersions }) => storedVersions.join(',') || 'missing'),
    column('CHANGED', ({ updatedAt }) => formatTime(updatedAt)),
    column('BEHIND', ({ outdatedServices }) => outdatedServices.join(', ') || '-'),
    column('USED BY', ({ usedBy }) => usedBy.join(', ') || '-', { shrinks: true }),
  ]);
