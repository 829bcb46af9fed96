/** How commands find an agent on this machine, with its token. */
import { mkdirSync, readdirSync, readlinkSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { type AgentAccess, isServing, readAccess } from '../../../agent/files.js';
import { configDirectory } from '../contexts.js';
import { UsageError } from '../exit.js';

/** For each `quorate agent` of this user, a link from its process id to its data directory. */
const getFolder = (): string => join(configDirectory(), 'agents');

/** Whether the value of --managers is the data directory of an agent, and not addresses. */
export const isDirectory = (managers: string): boolean => /^(\.{0,2}\/|\.$)/.test(managers);

/** Throws a UsageError if the directory has no agent that this user may use. */
export function requireAccess(dataDir: string): AgentAccess {
  const access = readAccess(dataDir);
  if (access === null)
    throw new UsageError(
      `${dataDir}: no agent has run in this directory, or you may not read it: run this as the user of the agent`,
    );
  // Without TLS, the token would go to whoever listens on the port of a stopped agent.
  if (access.address.startsWith('http://') && !isServing(dataDir))
    throw new UsageError(`${dataDir}: its agent is not running: start it, and try again`);
  return access;
}

/** Makes this process known to its user's commands. The returned function undoes that. */
export function registerAgent(dataDir: string): () => void {
  const link = join(getFolder(), String(process.pid));
  mkdirSync(getFolder(), { recursive: true, mode: 0o700 });
  for (const pid of readdirSync(getFolder()))
    if (pid === String(process.pid) || !isRunning(pid))
      rmSync(join(getFolder(), pid), { force: true });
  symlinkSync(dataDir, link);
  return () => rmSync(link, { force: true });
}

/** The data directories of this user's agents. Another user may listen on the port of a dead one. */
export function findRunningAgents(): string[] {
  try {
    return readdirSync(getFolder())
      .map((pid) => readlinkSync(join(getFolder(), pid)))
      .filter((dataDir, index, all) => all.indexOf(dataDir) === index && isServing(dataDir));
  } catch {
    return [];
  }
}

function isRunning(pid: string): boolean {
  try {
    return process.kill(Number(pid), 0);
  } catch {
    return false;
  }
}
