/**
 * How commands find an agent (a manager and a worker in one) on this machine, without a login.
 *
 * An agent writes its address and a token into its data directory, so a command only has to find
 * that directory. There are three ways: the user names it with --managers, `quorate agent` has
 * registered it (`findAgents`), or it lies in the current folder (`findLocalAgents`).
 */
import { once } from 'node:events';
import { existsSync, lstatSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { connect } from 'node:net';
import { join, resolve } from 'node:path';
import { readLinkText, writeLinkText } from '../../../../system/entries.ts';
import {
  type AgentAccess,
  getAgentFolder,
  identifyProcess,
  isRunning,
  isServing,
  readAccess,
  toRealPath,
} from '../../../agent/files.ts';
import { shell } from '../../../model/text/shell.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import { parseToken } from '../../../protocol/token.ts';
import { sleep, systemClock } from '../../../shared/clock.ts';
import { requireUserDirectory } from '../../../shared/user-directories.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { printStderr } from '../../../terminal/output.ts';

/** How long a new process of `quorate agent` may take to register itself. */
const REGISTRATION_MS = 1000;
const POLL_MS = 50;
/** PERF: twenty refused connections would make up a fifth of a command's CPU time. */
const PROBE_MS = 250;

/**
 * This folder has a link for each `quorate agent` of this user. The link's name identifies the
 * process, and its target is the agent's data directory.
 */
const getRegistryFolder = (): string => join(requireUserDirectory('config'), 'agents');

/** Whether the value of --managers is the data directory of an agent, and not addresses. */
export function isDataDirectory(managers: string): boolean {
  // For example `.`, `./data`, `../data`, `/data` or `C:\data`.
  const looksLikePath = /^((\.{0,2}|[a-z]:)[\\/]|\.$)/i.test(managers);
  if (looksLikePath) return true;

  const lacksPort = /^[^:]+$/.test(managers);
  return lacksPort && existsSync(getAgentFolder(managers));
}

/** Throws a UsageError if the directory has no agent that this user may use. */
export function requireAccess(dataDir: string): AgentAccess {
  const access = readAccess(dataDir);
  if (access === null)
    throw new UsageError(
      `${resolve(dataDir)}: no agent has run in this directory, or you may not read it: check the path, and run this as the user of the agent`,
    );
  // Without TLS, the token would go to whoever listens on the port of a stopped agent.
  if (access.address.startsWith('http://') && !isServing(dataDir))
    throw new UsageError(`${dataDir}: its agent is not running: start it, and try again`);
  return access;
}

/**
 * Returns a check that a command runs for each new connection to this agent. While the agent
 * restarts, another user can take its port and would receive the token. Without TLS, only the data
 * directory shows whether the agent still owns the port. The check returns why the connection must
 * not be used, or null if it may be.
 */
export const guardAgentPort =
  (dataDir: string, address: string) =>
  (connected: string): string | null => {
    if (!address.startsWith('http://') || connected !== new URL(address).origin) return null;
    return isServing(dataDir) && readAccess(dataDir)?.address === address
      ? null
      : `the agent of ${dataDir} does not serve this address now`;
  };

/** Makes this process known to its user's commands, until it ends. Warns if that is impossible. */
export function registerAgent(dataDir: string): void {
  try {
    const link = join(getRegistryFolder(), identifyProcess(process.pid));
    mkdirSync(getRegistryFolder(), { recursive: true, mode: 0o700 });
    for (const name of readdirSync(getRegistryFolder())) {
      const path = join(getRegistryFolder(), name);
      const isStale = path === link || !isRunning(name);
      if (isStale) rmSync(path, { force: true });
    }
    writeLinkText(link, resolve(dataDir));
    process.once('exit', () => rmSync(link, { force: true }));
  } catch (error) {
    printStderr(
      `commands find this agent only with ${shell`--managers ${resolve(dataDir)}`}: ${(error as Error).message}`,
    );
  }
}

/** The data directories of this user's agents. Those that are still starting come last. */
export function findAgents(): string[] {
  try {
    const registry = getRegistryFolder();
    // PERF: most users have no registry, and an exception costs more than this test.
    if (!existsSync(registry)) return [];

    return readdirSync(registry)
      .filter(isRunning)
      .map((name) => readLinkText(join(registry, name)))
      .sort((a, b) => Number(isServing(b)) - Number(isServing(a)));
  } catch {
    return [];
  }
}

/**
 * The agents that are serving their addresses now. The port of any other agent may have been taken
 * by another user.
 */
export const findRunningAgents = (): string[] => findAgents().filter(isServing);

/** At most this many folders of each level are searched, so that a command starts quickly. */
const MAX_FOLDERS = 500;

function listFolders(parent: string): string[] {
  try {
    return readdirSync(parent, { withFileTypes: true })
      .filter((entry) => !entry.isFile() && !['node_modules', '.git'].includes(entry.name))
      .map(({ name }) => `${parent}/${name}`);
  } catch {
    return [];
  }
}

/**
 * Finds the data directories of agents, running or not, among `folder` and its subfolders. If
 * `folder` has a package.json, the search goes one level deeper. The directories of other users are
 * left out, because anybody with access to a shared folder could otherwise direct commands to an
 * address of their choice.
 */
export function findLocalAgents(folder = '.'): string[] {
  const inside = listFolders(folder).slice(0, MAX_FOLDERS);
  const deeper = existsSync(join(folder, 'package.json')) ? inside.flatMap(listFolders) : [];
  return [folder, ...inside, ...deeper.slice(0, MAX_FOLDERS)].filter(hasOwnAgent);
}

function hasOwnAgent(dataDir: string): boolean {
  const agentFolder = getAgentFolder(dataDir);
  if (!existsSync(`${agentFolder}/address`)) return false;

  // Windows has no user ids, and reports 0 as the owner of every file.
  const uid = process.getuid?.() ?? 0;
  return [dataDir, agentFolder].every(
    (path) => lstatSync(path, { throwIfNoEntry: false })?.uid === uid,
  );
}

/**
 * Returns a value that is equal for all agents of one cluster. An agent without TLS is always alone
 * in its cluster, so its path is enough.
 */
function identifyCluster(dataDir: string): string {
  const token = parseToken(readAccess(dataDir)?.token ?? '');
  return token?.caFingerprint ? token.cluster : toRealPath(dataDir);
}

/**
 * Returns the data directory of a running agent in `folder`, if there is any. Throws a UsageError
 * if agents of several clusters are running there.
 */
export function chooseLocalAgent(folder = '.'): string | undefined {
  const running = findLocalAgents(folder).filter(isServing);
  if (new Set(running.map(identifyCluster)).size > 1)
    throw new UsageError(
      `several agents run in this folder: choose one with ${running.map((dataDir) => shell`--managers ${dataDir}`).join(' or ')}`,
    );
  return running[0];
}

/**
 * Throws QuorateError noLeader if nothing listens at `address`, and an agent of `folder` has
 * stopped.
 */
export async function throwIfAgentStopped(address: string, folder = '.'): Promise<void> {
  const stopped = findLocalAgents(folder).filter((dataDir) => !isServing(dataDir));
  if (stopped.length === 0 || (await isListening(address))) return;
  throw new QuorateError(
    'noLeader',
    `the agent of ${stopped.join(' or ')} is not running, and nothing listens at ${address}. Start the program that contains it, or ${shell`quorate agent --data-dir ${stopped.slice(0, 1)}`}, or name other managers with --managers`,
  );
}

/**
 * Waits up to `timeoutMs` while the agent that `managers` refers to is still starting, as in the
 * script `quorate agent ... & quorate run ...`. If `managers` is `defaultAddress`, it may refer to
 * any agent of this user.
 */
export async function waitForAgent(
  managers: string,
  defaultAddress: string,
  timeoutMs: number,
): Promise<void> {
  // With TLS, a command can reach an agent that waits for a quorum, and report that.
  const isStarting = (dataDir: string): boolean =>
    !isServing(dataDir) && readAccess(dataDir)?.address.startsWith('https:') !== true;

  /** Returns the time until the next check, or null if there is nothing to wait for. */
  const choosePauseMs = async (waitedMs: number): Promise<number | null> => {
    const starting = findAgents().filter(isStarting);
    if (managers !== defaultAddress) return starting.includes(resolve(managers)) ? POLL_MS : null;
    if (starting.length > 0) return POLL_MS;
    // An agent that was started a moment ago may not have registered itself yet.
    return waitedMs < REGISTRATION_MS && !(await isListening(managers)) ? PROBE_MS : null;
  };

  let waitedMs = 0;
  while (waitedMs < timeoutMs) {
    const pauseMs = await choosePauseMs(waitedMs);
    if (pauseMs === null) return;
    await sleep(systemClock, Math.min(pauseMs, timeoutMs - waitedMs));
    waitedMs += pauseMs;
  }
}

export async function isListening(address: string): Promise<boolean> {
  const { hostname, port } = new URL(address);
  const socket = connect(Number(port), hostname);
  return once(socket, 'connect')
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.destroy());
}
