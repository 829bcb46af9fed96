/** The manager of the agent that holds the directory's lock. */
import { readJoinToken } from '../manager/bootstrap/enter-cluster.ts';
import type { RunningManager } from '../manager/manager.ts';
import { openManager } from '../manager/open.ts';
import { sleep, systemClock } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';
import { markServing, writeAccess } from './files.ts';
import { inheritVolumes, type Joiners } from './inherit-volumes.ts';
import type { ManagerInfo, ManagerSetup } from './messages.ts';
import { prepareEmptyDirectory } from './prepare.ts';
import { watchOwnToken } from './token.ts';

const RETRY_MS = 250;

export interface AgentManagerOptions extends Pick<ManagerSetup, 'flags' | 'token'> {
  readonly directory: string;
  /** Whether the flags name other managers. */
  readonly hasPeers: boolean;
  /** This agent's number among the agents that share the directory, from 1. */
  readonly nodeNumber: number;
  /** The other agents that share the directory. */
  readonly joiners: Joiners;
  /** Whether this agent takes the manager over from an agent that it had joined. */
  readonly isTakeover: boolean;
  /** Resolves when the agent is told to stop. */
  readonly stop: Promise<null>;
  readonly logger: Logger;
  /** Called when the manager accepts the agent's token, and with each new one. */
  readonly onReady: (info: ManagerInfo) => void;
  readonly onFailed: (error: Error) => void;
}

/** Resolves with null if `stop` settles first. Rejects like `openManager`. */
export async function startAgentManager(
  options: AgentManagerOptions,
): Promise<RunningManager | null> {
  const { directory, onFailed } = options;
  const joinToken = options.token ?? readJoinToken(directory);
  await prepareEmptyDirectory(directory, options.hasPeers, joinToken);

  const manager = await openWhenFree(options, joinToken);
  if (manager === null) return null;

  void manager.failed.then(onFailed);
  publishAccess(manager, joinToken, options).catch(onFailed);
  inheritVolumes(manager, options.nodeNumber, options.joiners).catch(onFailed);
  return manager;
}

/**
 * During a takeover, retries while the storage is locked. The storage has its own lock, which the
 * ending process may release later than the directory's lock.
 */
async function openWhenFree(
  { flags, logger, stop, isTakeover }: AgentManagerOptions,
  joinToken: string | undefined,
): Promise<RunningManager | null> {
  for (let isFirst = true; ; isFirst = false) {
    try {
      return await openManager(flags, {
        logger: (name) => logger.child({ manager: name }),
        stop,
        token: () => joinToken,
      });
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      if (!isTakeover || code !== 'storageLocked') throw error;
      if (isFirst) logger.log('warn', `this agent waits to take the manager over: ${message}`);
    }

    const isStopped = (await Promise.race([stop, sleep(systemClock, RETRY_MS)])) === null;
    if (isStopped) return null;
  }
}

/**
 * Writes the manager's address and the agent's token into the data directory, where commands find
 * them. Does so again for each new token, or just once if the manager requires no tokens.
 */
async function publishAccess(
  manager: RunningManager,
  joinToken: string | undefined,
  options: AgentManagerOptions,
): Promise<void> {
  const { name, at, tokens, directory, isAlone = false } = manager.config;
  const logger = options.logger.child({ manager: name });
  const latestTokens = tokens === true ? watchOwnToken(manager, joinToken, logger) : [undefined];
  for await (const token of latestTokens) {
    const access = { address: at.api, token };
    try {
      writeAccess(directory, access);
      markServing(directory);
    } catch (error) {
      logger.log(
        'error',
        `commands cannot find this agent until it is restarted: ${(error as Error).message}`,
      );
    }

    const hasPeers = manager.replica.members.managers.length > 1;
    options.onReady({ ...access, name, directory, hasPeers, isAlone });
  }
}
