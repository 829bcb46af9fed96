/** The entry point of the thread in which an agent's manager runs, beyond the reach of handlers. */
import { once } from 'node:events';
import { join } from 'node:path';
import { type MessagePort, parentPort, workerData } from 'node:worker_threads';
import type { Logger } from '../shared/logger.js';
import { readJoinToken } from '../manager/bootstrap/enter.js';
import { openManager } from '../manager/open.js';
import { parseManagerOptions } from '../manager/options.js';
import { ConfigError } from '../manager/shared/config.js';
import { getAgentFolder, isServing, markServing, unmarkServing, writeAccess } from './files.js';
import type { ManagerMessage, ManagerSetup } from './messages.js';
import { lockDirectory, prepareEmptyDirectory } from './prepare.js';
import { toAgentFlags } from './settings.js';
import { watchOwnToken } from './token.js';

const setup = workerData as ManagerSetup;
const port = parentPort as MessagePort;
const post = (message: ManagerMessage): void => port.postMessage(message);
const fail = (error: Error): void =>
  post({ type: 'failed', error, code: (error as NodeJS.ErrnoException).code });

const createLogger = (fields: Record<string, unknown>): Logger => ({
  log(level, message, more) {
    if (level !== 'debug' || setup.logsDebug)
      post({ type: 'log', record: [level, message, { ...fields, ...more }] });
  },
  child: (more) => createLogger({ ...fields, ...more }),
});

const stop = once(port, 'message').then(() => null);

async function serve(): Promise<void> {
  const flags = toAgentFlags(setup.flags);
  const { settings, expected } = parseManagerOptions(flags);
  const { directory } = settings;
  if (settings.listen.api.port === 0)
    throw new ConfigError('--listen: an agent needs a fixed port, not 0');
  // The lock ends with this thread, which outlives the agent's worker.
  await lockDirectory(directory);
  const joinToken = setup.token ?? readJoinToken(directory);
  await prepareEmptyDirectory(directory, expected.length > 1, joinToken);
  const manager = await openManager(
    setup.usesSocket ? { ...flags, socket: join(getAgentFolder(directory), 'api.sock') } : flags,
    { logger: (name) => createLogger({ manager: name }), stop, token: () => joinToken },
  );
  if (manager === null) return;
  void manager.failed.then(fail);
  const { name, at, tokens } = manager.config;
  const logger = createLogger({ manager: name });
  const publish = async (): Promise<void> => {
    for await (const token of tokens === true
      ? watchOwnToken(manager, joinToken, logger)
      : [undefined]) {
      const access = { address: at.api, token };
      try {
        writeAccess(directory, access);
        if (!isServing(directory)) markServing(directory);
      } catch (error) {
        logger.log(
          'error',
          `commands cannot find this agent until it is restarted: ${(error as Error).message}`,
        );
      }
      const hasPeers = manager.replica.members.managers.length > 1;
      post({ type: 'ready', info: { ...access, name, directory, hasPeers } });
    }
  };
  publish().catch(fail);
  await stop;
  try {
    unmarkServing(directory);
  } finally {
    await manager.stop();
  }
}

// In a thread, `exit` ends only the thread.
void serve()
  .catch(fail)
  .finally(() => process.exit());
