/**
 * What all commands that talk to a cluster share. `createClusterCommand` adds the common flags, and
 * `withClient` turns those flags into a client.
 *
 * A command finds its managers in the first of these places:
 *
 * 1. --managers or QUORATE_MANAGERS, with addresses or with the data directory of an agent.
 * 2. The current login (terminal/contexts.ts), which may include an SSH tunnel.
 * 3. An agent that runs in the current folder, and then any agent of this user (config/agents.ts).
 * 4. `DEFAULT_MANAGERS`.
 *
 * That order results from several steps, which each may set `flags.managers`:
 *
 * - When the command is defined, `clusterOption` makes the flag's default the login, else any agent
 *   of this user, else `DEFAULT_MANAGERS`.
 * - After parsing, `preferLocalAgent` puts the current folder's agent first, unless 1 or 2 applies.
 * - In case 4, `replaceStoppedDefault` adds other local managers if the default manager is down.
 *
 * Finally, `resolveTarget` turns the flag into addresses, a token and perhaps a tunnel.
 */
import { Command, Option } from 'commander';
import { readAccess } from '../../agent/files.ts';
import { Client } from '../../client/client.ts';
import { createHttpTransport } from '../../client/transport/http-call.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { parseToken } from '../../protocol/token.ts';
import { systemClock } from '../../shared/clock.ts';
import { decodeToJson } from '../../shared/payload-holders.ts';
import {
  type Context,
  currentContext,
  readContexts,
  type Tunnel,
} from '../../terminal/contexts.ts';
import { EXIT, ExitError, formatError, toExitCode } from '../../terminal/exit.ts';
import { continueOnOutputError, printResult, printStderr } from '../../terminal/output.ts';
import type { SshTunnel } from '../../terminal/ssh-tunnel.ts';
import {
  baseUrlFor,
  type Credentials,
  readCredentials,
  tokenFileOption,
} from '../../terminal/token-file.ts';
import { resolveId } from './application-names.ts';
import { updateClusterClock } from './cluster-clock.ts';
import {
  chooseLocalAgent,
  findAgents,
  findRunningAgents,
  guardAgentPort,
  isDataDirectory,
  isListening,
  requireAccess,
  throwIfAgentStopped,
  waitForAgent,
} from './config/agents.ts';
import { findPeers } from './config/local-peers.ts';
import { refuseLoginIfEmpty } from './flags/empty-variables.ts';
import { parseDurationFlag, parseId, parseManagerAddresses } from './flags/parse.ts';
import { ListCommand } from './list-command.ts';

export const DEFAULT_MANAGERS = 'http://127.0.0.1:7101';
/** Where `quorate dev` and the README put the next managers of that cluster. */
const DEFAULT_PEERS = ['http://127.0.0.1:7102', 'http://127.0.0.1:7103'];
const TOKEN_VARIABLES = ['QUORATE_TOKEN', 'QUORATE_TOKEN_FILE'];

/** The flags of every command that talks to a cluster. */
export interface ClusterFlags {
  managers: string;
  /** True if neither a flag, a variable nor a login has named the managers. */
  isDefaultCluster?: boolean;
  /** True if the managers come from the current login, and not from a flag or a variable. */
  isLoginCluster?: boolean;
  json?: boolean;
  tokenFile?: string;
  requestTimeout: string;
}

export const managersOption = (defaultValue = DEFAULT_MANAGERS): Option =>
  new Option('--managers <urls>', 'addresses of one or more managers, separated by commas')
    .env('QUORATE_MANAGERS')
    .default(defaultValue);

export const jsonOption = (): Option => new Option('--json', 'print one JSON value per line');

export const requestTimeoutOption = (): Option =>
  new Option(
    '--request-timeout <duration>',
    'give up when the cluster has not responded for this long',
  ).default('30s');

/** Creates a command that talks to a cluster, with the common flags. */
export const createClusterCommand = (name: string, description: string): Command =>
  addClusterOptions(new Command(name).description(description));

/** Like `createClusterCommand`, for a command that lists things: see `ListCommand`. */
export const createListCommand = (name: string, description: string): Command =>
  addClusterOptions(new ListCommand(name).description(description));

function clusterOption(): Option {
  const option = managersOption(currentContext()?.managers.join(',') ?? findAgents()[0]);
  option.description += ", or the path of an agent's data directory, such as ./data";
  return option;
}

function addClusterOptions(command: Command): Command {
  return command
    .addOption(clusterOption())
    .addOption(tokenFileOption())
    .addOption(jsonOption())
    .addOption(requestTimeoutOption())
    .hook('preAction', preferLocalAgent);
}

/**
 * Unless the user has named a cluster, a command uses the running agent whose data directory is in
 * the current folder.
 */
function preferLocalAgent(hooked: Command, acting: Command): void {
  // `acting` is the command that will run, which may be a subcommand of `hooked`.
  const hasNamedManagers = [hooked, acting].some(
    (command) => command.getOptionValueSource('managers') !== 'default',
  );
  if (hasNamedManagers) return;
  if (currentContext() !== null) {
    hooked.setOptionValue('isLoginCluster', true);
    return;
  }

  hooked.setOptionValue('isDefaultCluster', true);
  const dataDir = chooseLocalAgent();
  if (dataDir !== undefined) hooked.setOptionValueWithSource('managers', dataDir, 'default');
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
  let firstExitCode: number | null = null;
  for (const id of ids) {
    try {
      await act(id);
    } catch (error) {
      const isAlreadyExplained = error instanceof ExitError;
      if (!isAlreadyExplained) printStderr(formatError(error));

      const code = toExitCode(error);
      if (code === EXIT.unreachable) throw new ExitError(code);
      firstExitCode ??= code;
    }
  }
  if (firstExitCode !== null) throw new ExitError(firstExitCode);
}

/** Returns null if the request fails. This is for details that a command only adds to its output. */
export const tryRead = <Value>(request: PromiseLike<Value>): Promise<Value | null> =>
  Promise.resolve(request).catch((error: unknown) => {
    if (error instanceof QuorateError) return null;
    throw error;
  });

const MAX_CONCURRENT_REQUESTS = 64;

/** Calls `act` for each item in order, with a limited number of calls in flight. */
export async function forEachConcurrently<Item>(
  items: readonly Item[],
  act: (item: Item) => Promise<void>,
): Promise<void> {
  // All loops share one iterator, so each item is taken only once.
  const queue = items.values();
  const processQueue = async (): Promise<void> => {
    for (const item of queue) await act(item);
  };
  await Promise.all(Array.from({ length: MAX_CONCURRENT_REQUESTS }, processQueue));
}

/** What a command that changes several things tells the user if stdout cannot be written. */
export const CHANGES_STAY = 'changes that were made stay, and the rest continues';

/**
 * Creates a subcommand that changes each given node or schedule. `done` is the text that is printed
 * after each id, such as `is paused`.
 */
export const createChangeCommand = <Response>(
  noun: 'node' | 'schedule',
  name: string,
  description: string,
  act: (client: Client, id: string) => Promise<Response>,
  done: string | ((response: Response) => string),
): Command =>
  createClusterCommand(name, description)
    .argument('<id...>', `the ${noun}s`)
    .action(async (ids: string[], flags: ClusterFlags) => {
      continueOnOutputError(CHANGES_STAY);
      const requested = ids.map((id) => parseId(id, noun));
      // `nightly` can be short for the schedule `shop.nightly`, which is too risky for a removal.
      const requiresFullId = name === 'delete';
      await withClient(flags, (client) =>
        forEachId(requested, async (given) => {
          const id =
            noun === 'node' ? given : await resolveId(client, noun, given, { requiresFullId });
          const response = await act(client, id);
          const text = typeof done === 'string' ? done : done(response);
          printResult(flags, response ?? { id }, `${id} ${text}`);
        }),
      );
    });

const START_HINT =
  'Start a cluster with quorate agent --data-dir ./data, or name the managers of yours (or the dataDir of startAgent) with --managers';

/** The user is notified after this many milliseconds without a leader. */
const NO_LEADER_NOTICE_MS = 3000;

interface Target {
  readonly managers: string[];
  readonly credentials: Credentials;
  /** The tunnel of the login, if the command uses it. */
  readonly tunnel?: Tunnel | undefined;
}

let sharedTunnel: Promise<SshTunnel> | undefined;
/** All clients of a command share the same `ssh` processes. */
function loadTunnel(machines: Tunnel): Promise<SshTunnel> {
  sharedTunnel ??= import('../../terminal/ssh-tunnel.ts').then(
    ({ SshTunnel }) => new SshTunnel(machines),
  );
  return sharedTunnel;
}

/** Other clusters may have the same private addresses, so the token must match the login too. */
export function findTunnel(logins: readonly Context[], managers: readonly string[], token = '') {
  const isOfCluster = (login: Context): boolean =>
    parseToken(login.token ?? '')?.cluster === parseToken(token)?.cluster &&
    managers.every((address) => login.managers.includes(address));
  return logins.find((login) => login.tunnel !== undefined && isOfCluster(login))?.tunnel;
}

/**
 * Returns the managers of a command, and how to reach them. If the login has a tunnel, that is used
 * for the login's managers, even if a flag or a variable has named them or has given another token.
 */
export function resolveTarget(flags: ClusterFlags): Target {
  const { managers, credentials } = resolveDirectTarget(flags);
  const login = currentContext();
  const tunnel = findTunnel(login === null ? [] : [login], managers, credentials.token);
  if (tunnel === undefined) return { managers, credentials };

  const redirect = async (address: string) => (await loadTunnel(tunnel)).redirect(address);
  return { managers, credentials: { ...credentials, redirect }, tunnel };
}

/** Connects the tunnel of a target. Resolves with null if the target has no tunnel. */
export async function openTunnel(
  { managers, tunnel }: Target,
  timeoutMs: number,
): Promise<SshTunnel | null> {
  if (tunnel === undefined) return null;
  const loaded = await loadTunnel(tunnel);
  await loaded.open(timeoutMs, managers);
  return loaded;
}

/** What to tell a user whose command has reached no manager. */
export const getUnreachableHint = async ({ tunnel, managers }: Target): Promise<string> =>
  tunnel === undefined ? getDirectHint(managers) : (await loadTunnel(tunnel)).advice;

/**
 * The advice for a user without a tunnel who has reached no manager. It suggests starting a new
 * cluster only if the managers are on this machine and do not belong to a login.
 */
function getDirectHint(managers: readonly string[]): string {
  const { current } = readContexts();
  const login = currentContext();
  const isLogin = login !== null && managers.some((address) => login.managers.includes(address));
  const isLocal = (address: string): boolean =>
    !/^https?:/.test(address) ||
    /^(localhost|127\.[\d.]+|\[::1\])$/.test(new URL(address).hostname);

  const check = 'Check that the managers are running, and that this machine can reach their ports';
  if (isLogin)
    return `You are logged in to the cluster ${current}. ${check}. To use another cluster, run quorate login, or name its managers with --managers`;
  return managers.every(isLocal) ? START_HINT : check;
}

/**
 * Returns the managers and the token of a command. Without a token in its flags or environment it
 * uses the one that `quorate login` has stored, or that of an agent of this user, but only for the
 * managers that this token belongs to.
 */
function resolveDirectTarget({ managers, tokenFile, isLoginCluster }: ClusterFlags): Target {
  const toTarget = (credentials: Credentials) => ({
    managers: parseManagerAddresses(managers, '--managers', baseUrlFor(credentials)),
    credentials,
  });

  const provided = readCredentials(tokenFile);
  if (isLoginCluster) refuseLoginIfEmpty('QUORATE_MANAGERS');
  if (isLoginCluster && provided.token === undefined) refuseLoginIfEmpty(...TOKEN_VARIABLES);

  if (isDataDirectory(managers)) return resolveAgentTarget(managers, provided);
  if (provided.token !== undefined) return toTarget(provided);

  for (const directory of findRunningAgents()) {
    const { address = '', token } = readAccess(directory) ?? {};
    if (token === undefined) continue;
    const target = toTarget({ token, checkServer: guardAgentPort(directory, address) });
    if (target.managers.every((manager) => manager === address)) return target;
  }

  const login = currentContext();
  if (login?.token != null) {
    const target = toTarget({ token: login.token });
    if (target.managers.every((address) => login.managers.includes(address))) {
      refuseLoginIfEmpty(...TOKEN_VARIABLES);
      return target;
    }
  }

  return toTarget({});
}

/** A token that the user has provided replaces the token in the agent's data directory. */
function resolveAgentTarget(dataDir: string, provided: Credentials): Target {
  const { address, token } = requireAccess(dataDir);
  const checkServer = guardAgentPort(dataDir, address);
  return {
    managers: [address],
    credentials: { ...(token && { token }), ...provided, checkServer },
  };
}

/**
 * If the default manager is down, adds the other local managers of its cluster to `flags.managers`.
 * Throws QuorateError noLeader if there are none, and the current folder has an agent that has
 * stopped.
 */
export async function replaceStoppedDefault(flags: ClusterFlags): Promise<void> {
  const isDefault = flags.isDefaultCluster === true && flags.managers === DEFAULT_MANAGERS;
  if (!isDefault || (await isListening(DEFAULT_MANAGERS))) return;
  const peers = await findPeers(DEFAULT_MANAGERS, DEFAULT_PEERS);
  if (peers.length === 0) await throwIfAgentStopped(DEFAULT_MANAGERS);
  else flags.managers = [...peers, DEFAULT_MANAGERS].join(',');
}

/** Runs `work` with a client, and closes the client in any case. */
export async function withClient<T>(
  flags: ClusterFlags,
  work: (client: Client) => Promise<T>,
): Promise<T> {
  const timeoutMs = parseDurationFlag(flags.requestTimeout, '--request-timeout');
  await waitForAgent(flags.managers, DEFAULT_MANAGERS, timeoutMs);
  await replaceStoppedDefault(flags);
  const target = resolveTarget(flags);
  const { managers, credentials } = target;
  const tunnel = await openTunnel(target, timeoutMs);

  const getHint = (): string =>
    isDataDirectory(flags.managers)
      ? `Start the agent of ${flags.managers}, or the program that contains it`
      : (tunnel?.advice ?? getDirectHint(managers));

  let hasResponded = false;
  const transport = createHttpTransport({
    ...credentials,
    // Every response of a manager has a `date` header.
    onDate: (date) => {
      hasResponded = true;
      updateClusterClock(date);
    },
    decodePayloads: decodeToJson,
  });
  const client = new Client(
    { managers, requestTimeout: timeoutMs, transport },
    { waitsEndInOutage: true },
  );

  const notice = systemClock.after(NO_LEADER_NOTICE_MS, () => {
    const status = client.withoutLeader;
    if (status === null) return;
    const hint = hasResponded ? '' : `. ${getHint()}`;
    printStderr(`no manager leads yet (${status}); trying for ${flags.requestTimeout}${hint}`);
  });

  try {
    return await work(client);
  } catch (error) {
    // The hint may suggest starting a cluster, which is wrong if a manager has responded and only
    // lacks a leader.
    if (error instanceof QuorateError && error.code === 'noLeader' && !hasResponded)
      error.message += ` ${getHint()}.`;
    throw error;
  } finally {
    notice.cancel();
    await client.close();
    await transport.close();
  }
}
