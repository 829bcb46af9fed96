import { Command, Option } from 'commander';
import { createHttpTransport } from '../../client/http-call.js';
import { Client } from '../../client/client.js';
import { systemClock } from '../../clock.js';
import { EXIT, ExitError, formatError, toExitCode } from './exit.js';
import { ListCommand } from './list-command.js';
import { printStderr } from './output.js';
import { readDate } from './date.js';
import { parseDurationFlag, parseManagerAddresses } from './parse.js';
import { currentContext } from './contexts.js';
import { baseUrlFor, type Credentials, tokenFileOption, readCredentials } from './token-file.js';
import { toRawNumber } from '../../model/json-numbers.js';

export const DEFAULT_MANAGERS = 'http://127.0.0.1:7101';

/** The flags of every command that talks to a cluster. */
export interface ClusterFlags {
  managers: string;
  json?: boolean;
  tokenFile?: string;
  requestTimeout: string;
}

export const managersOption = (defaultValue = DEFAULT_MANAGERS): Option =>
  new Option('--managers <urls>', 'addresses of one or more managers, separated by commas')
    .env('QUORATE_MANAGERS')
    .default(defaultValue);

export const jsonOption = (): Option => new Option('--json', 'print one JSON value per line');

/** Creates a command that talks to a cluster, with the common flags. */
export const createClusterCommand = (name: string, description: string): Command =>
  addClusterOptions(new Command(name).description(description));

/** Like `createClusterCommand`, for a command that lists things: see `ListCommand`. */
export const createListCommand = (name: string, description: string): Command =>
  addClusterOptions(new ListCommand(name).description(description));

function addClusterOptions(command: Command): Command {
  return command
    .addOption(managersOption(currentContext()?.managers.join(',')))
    .addOption(tokenFileOption())
    .addOption(jsonOption())
    .addOption(
      new Option(
        '--request-timeout <duration>',
        'give up when the cluster has not responded for this long',
      ).default('30s'),
    );
}

/** The flags of a subcommand. Common flags can come before or after the subcommand. */
export function mergeFlags(self: Command): ClusterFlags {
  const flags = { ...self.opts<ClusterFlags>() };
  const parent = self.parent;
  if (parent === null) return flags;
  for (const name of ['managers', 'tokenFile', 'requestTimeout', 'json'] as const) {
    if (self.getOptionValueSource(name) !== 'cli' && parent.getOptionValueSource(name) === 'cli')
      Object.assign(flags, { [name]: parent.opts()[name] });
  }
  return flags;
}

/** The parser of a flag that can be repeated. */
export const collect = (value: string, before: string[] | undefined): string[] => [
  ...(before ?? []),
  value,
];

/**
 * Calls `act` for each id, also after a failure, and ends with the exit code of the first failure.
 * Stops at once if no manager can be reached.
 */
export async function forEachId(
  ids: readonly string[],
  act: (id: string) => Promise<void>,
): Promise<void> {
  let first: number | null = null;
  for (const each of ids) {
    try {
      await act(each);
    } catch (error) {
      printStderr(formatError(error));
      const code = toExitCode(error);
      if (code === EXIT.unreachable) throw new ExitError(code);
      first ??= code;
    }
  }
  if (first !== null) throw new ExitError(first);
}

/** The user is notified after this many milliseconds without a leader. */
const SILENT_MS = 3000;

/**
 * Returns the managers and the token of a command. Without a token in its flags or environment it
 * uses the one that `quorate login` has stored, but only for the managers that this token belongs
 * to.
 */
export function resolveTarget({ managers, tokenFile }: ClusterFlags): {
  readonly managers: string[];
  readonly credentials: Credentials;
} {
  const toTarget = (credentials: Credentials) => ({
    managers: parseManagerAddresses(managers, '--managers', baseUrlFor(credentials)),
    credentials,
  });
  const provided = readCredentials(tokenFile);
  const context = currentContext();
  if (provided.token !== undefined || context === null || context.token === null)
    return toTarget(provided);
  const stored = toTarget({ token: context.token });
  return stored.managers.every((address) => context.managers.includes(address))
    ? stored
    : toTarget({});
}

/** Runs `work` with a client, and closes the client in any case. */
export async function withClient<T>(
  flags: ClusterFlags,
  work: (client: Client) => Promise<T>,
): Promise<T> {
  const { managers, credentials } = resolveTarget(flags);
  const timeoutMs = parseDurationFlag(flags.requestTimeout, '--request-timeout');
  const transport = createHttpTransport({
    ...credentials,
    onDate: readDate,
    parseNumber: toRawNumber,
  });
  const client = new Client({ managers, requestTimeout: timeoutMs, transport });
  const notice = systemClock.after(SILENT_MS, () => {
    const status = client.withoutLeader;
    if (status !== null)
      printStderr(
        `no manager leads yet (${status}); trying for ${flags.requestTimeout}. Start the cluster, or name its managers with --managers`,
      );
  });
  try {
    return await work(client);
  } finally {
    notice.cancel();
    await client.close();
    await transport.close();
  }
}
