import { Command, Option } from 'commander';
import { createHttpCall } from '../../client/http-call.js';
import { Client } from '../../client/client.js';
import { systemClock } from '../../clock.js';
import { EXIT, ExitWith, errorLine, exitCodeOf } from './exit.js';
import { note } from './output.js';
import { readDate } from './date.js';
import { durationMs, managerAddresses } from './parse.js';
import { currentContext } from './contexts.js';
import { baseUrlFor, type Pass, tokenFileOption, tokenFrom } from './token-file.js';

export const DEFAULT_MANAGERS = 'http://127.0.0.1:7101';

/** The flags of every verb that talks to a cluster. */
export interface ClusterFlags {
  managers: string;
  json?: boolean;
  tokenFile?: string;
  within: string;
}

export const managersOption = (standard = DEFAULT_MANAGERS): Option =>
  new Option('--managers <urls>', 'addresses of one or more managers, separated by commas')
    .env('QUORATE_MANAGERS')
    .default(standard);

export const jsonOption = (): Option => new Option('--json', 'print one JSON value per line');

/** Creates a verb that talks to a cluster, with the common flags. */
export function clusterVerb(name: string, description: string): Command {
  return new Command(name)
    .description(description)
    .addOption(managersOption(currentContext()?.managers.join(',')))
    .addOption(tokenFileOption())
    .addOption(jsonOption())
    .addOption(
      new Option(
        '--within <duration>',
        'give up when the cluster has not answered for this long',
      ).default('30s'),
    );
}

/** The flags of a nested verb. Common flags can come before or after the inner verb. */
export function merged(self: Command): ClusterFlags {
  const flags = { ...self.opts<ClusterFlags>() };
  const parent = self.parent;
  if (parent === null) return flags;
  for (const name of ['managers', 'tokenFile', 'within', 'json'] as const) {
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
export async function forEach(
  ids: readonly string[],
  act: (id: string) => Promise<void>,
): Promise<void> {
  let first: number | null = null;
  for (const each of ids) {
    try {
      await act(each);
    } catch (error) {
      note(errorLine(error));
      const code = exitCodeOf(error);
      if (code === EXIT.unreachable) throw new ExitWith(code);
      first ??= code;
    }
  }
  if (first !== null) throw new ExitWith(first);
}

/** The user is notified after this many milliseconds without a leader. */
const SILENT_MS = 3000;

/**
 * Returns the managers and the token of a command. Without a token in its flags or environment it
 * uses the one that `quorate login` has stored, but only for the managers that this token belongs
 * to.
 */
export function entryOf({ managers, tokenFile }: ClusterFlags): {
  readonly managers: string[];
  readonly pass: Pass;
} {
  const as = (pass: Pass) => ({
    managers: managerAddresses(managers, '--managers', baseUrlFor(pass)),
    pass,
  });
  const given = tokenFrom(tokenFile);
  const context = currentContext();
  if (given.token !== undefined || context === null || context.token === null) return as(given);
  const kept = as({ token: context.token });
  return kept.managers.every((address) => context.managers.includes(address)) ? kept : as({});
}

/** Runs `work` with a client, and closes the client in any case. */
export async function withClient<T>(
  flags: ClusterFlags,
  work: (client: Client) => Promise<T>,
): Promise<T> {
  const { managers, pass } = entryOf(flags);
  const timeoutMs = durationMs(flags.within, '--within');
  const call = createHttpCall({ ...pass, onDate: readDate });
  const client = new Client({ managers, timeoutMs, call });
  const notice = systemClock.after(SILENT_MS, () => {
    const status = client.withoutLeader;
    if (status !== null)
      note(
        `no manager leads yet (${status}); trying for ${flags.within}. Start the cluster, or name its managers with --managers`,
      );
  });
  try {
    return await work(client);
  } finally {
    notice.cancel();
    await client.close();
    await call.close();
  }
}
