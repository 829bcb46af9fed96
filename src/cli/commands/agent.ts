/** `quorate agent` runs a manager and a worker together, and takes the flags of both. */
import { existsSync } from 'node:fs';
import { Command } from 'commander';
import { isWindows } from '../../../system/platform.ts';
import { readAccess } from '../../agent/files.ts';
import { parseEndpoint } from '../../shared/endpoint.ts';
import { EXIT, formatError, invalidConfig, toExitCode } from '../../terminal/exit.ts';
import {
  continueOnOutputError,
  failWith,
  guardOutput,
  printResult,
} from '../../terminal/output.ts';
import { readJoinCredentials } from '../../terminal/token-file.ts';
import { chooseExecUser } from '../../worker/executors/exec/exec-user.ts';
import { isRestartSignal } from '../../worker/signals.ts';
import { registerAgent } from '../lib/config/agents.ts';
import { configurable } from '../lib/config/configuration.ts';
import { type NodeFlags, parseNodeFlags } from '../lib/flags/worker.ts';
import { type ShutdownReason, STOP_EXTRA_MS, stopWithin } from '../lib/processes/lifetime.ts';
import { serviceManager } from '../lib/processes/sd-notify.ts';
import { serveAgent, WorkerProcess } from '../lib/processes/worker-process.ts';
import * as manager from './manager.ts';
import * as worker from './worker.ts';

type Flags = manager.Flags & NodeFlags;

/** The flags that mean something else here than for a manager or worker. */
const DESCRIPTIONS: Readonly<Record<string, string>> = {
  '--data-dir':
    "the directory for all of the agent's data. With an empty directory, the agent creates a new cluster",
  '--initial-cluster':
    'all agents of the cluster, including this agent. The agents use TLS, and an agent with an empty data directory joins the others',
  '--token-file':
    'the file with the admin token that the agent uses to join the cluster if its data directory is empty',
  '--label':
    'a label for both the manager and the node of this agent, such as zone=a; may be repeated. For the manager, labels count only when it joins the cluster, so a later change affects only the node',
  '--tokens': 'callers of the API need a token, even with --insecure',
  '--node': "the id of the agent's node (default: the agent's name)",
  '--allow':
    'what tasks may run in addition to handlers: exec (programs on this machine) or container. Use handlers to allow nothing else. May be repeated (default: everything, or only handlers with --insecure)',
};

export function command(): Command {
  const agent = new Command('agent').description(
    'One agent is a whole installation, and three agents survive the loss of a machine. Callers need a token, which commands find by themselves if the same user runs them.',
  );

  for (const option of [...manager.createCommand().options, ...worker.createCommand().options]) {
    const flag = option.long as string;
    // The worker always uses the agent's own manager. A flag that both commands have is added once.
    if (flag === '--managers' || agent.options.some(({ long }) => long === flag)) continue;
    option.description = DESCRIPTIONS[flag] ?? option.description;
    agent.addOption(option);
  }

  return configurable(agent, serve).addHelpText(
    'after',
    '\nExample:\n  quorate agent --data-dir ./data',
  );
}

/** Checks the flags of the worker. Throws UsageError. */
function parseWorkerFlags({ advertise, dataDir: _dataDir, ...flags }: Flags) {
  const defaultAllow = flags.insecure === true || isWindows ? ['handlers'] : ['exec', 'container'];
  const nodeFlags: NodeFlags = { ...flags, allow: flags.allow ?? defaultAllow };
  // A manager advertises HOST:PORT, but a worker advertises only a host.
  if (advertise !== undefined) nodeFlags.advertise = parseEndpoint(advertise)?.host ?? advertise;
  const parsed = parseNodeFlags(nodeFlags, { isLocal: false });

  const isRoot = process.getuid?.() === 0;
  if (!parsed.options.exec || !isRoot) return parsed;

  const isDevelopment = false;
  const user = chooseExecUser(flags.execUser, isDevelopment);
  if (user === null)
    throw invalidConfig(
      'an agent runs no programs as root, because they could read its keys: give --exec-user with a user that it can switch to, or --allow handlers',
    );
  return { ...parsed, options: { ...parsed.options, execUser: user.name } };
}

/** For `quorate config check`. */
export async function check(flags: Flags): Promise<string> {
  const { toAgentFlags } = await import('../../agent/settings.ts');
  const { parseManagerOptions } = await import('../../manager/options.ts');
  const { name, at, directory } = parseManagerOptions(await toAgentFlags(flags)).settings;
  const work = worker.describeWork(parseWorkerFlags(flags).options, flags);
  return `Agent ${name} serves ${at.api}, ${work}. Its data is in ${directory}.`;
}

/** The entry point of the process that a `WorkerProcess` starts. */
export function serveWorker(): void {
  guardOutput();
  // With `own`, a failure to write to stdout does not change the exit code.
  continueOnOutputError('the worker keeps running', 'own');
  serveAgent(async (setup, flags: Flags) => {
    const { options, files } = parseWorkerFlags(flags);
    const { InProcessWorker } = await import('../../agent/worker.ts');
    const { stderrLogger } = await import('../../shared/logger.ts');
    const handlers = await worker.loadHandlerFiles(files, flags);
    return new InProcessWorker(
      setup,
      { ...options, ...handlers, nodeId: flags.node },
      stderrLogger(flags.logLevel),
    );
  });
}

/** The token is needed only to join, so its file may be gone by the next start. */
function readJoinToken(flags: Flags): string | undefined {
  const isFileGone = flags.tokenFile !== undefined && !existsSync(flags.tokenFile);
  const hasJoined = readAccess(flags.dataDir ?? '') !== null;
  if (isFileGone && hasJoined) return undefined;
  return readJoinCredentials(flags.tokenFile, flags).token;
}

async function serve(
  flags: Flags,
  stopped: Promise<ShutdownReason>,
  onStarted: () => void,
): Promise<void> {
  continueOnOutputError('the agent keeps running', 'own');
  const { options, files, drainTimeoutMs } = parseWorkerFlags(flags);

  // The agent is registered early, so that commands will wait for it while it is still starting.
  if (flags.dataDir !== undefined) registerAgent(flags.dataDir);

  const token = readJoinToken(flags);

  // These modules are slow to load, so they are loaded only after the flags have been checked.
  const { MANAGER_STOP_MS, RunningAgent } = await import('../../agent/agent.ts');
  const { stderrLogger } = await import('../../shared/logger.ts');
  const { InProcessWorker } = await import('../../agent/worker.ts');
  const { enterWorkerGroup } = await import('../../worker/executors/exec/limits.ts');

  // Limits for programs work only if this process enters its control group before it has children.
  if (options.exec) enterWorkerGroup();
  const logger = stderrLogger(flags.logLevel);
  const agent = new RunningAgent({
    manager: { flags, token, usesSocket: false, logsDebug: flags.logLevel === 'debug' },
    volumes: options.volumes,
    // A worker that loads files with handlers gets a process of its own.
    createWorker: (setup) =>
      files.length === 0
        ? new InProcessWorker(setup, { ...options, nodeId: flags.node }, logger)
        : new WorkerProcess(setup, flags),
    logger,
  });

  const service = serviceManager();
  service.status('is looking for its cluster');
  // From now on the worker may adopt containers, so a signal must stop it in an orderly way.
  agent.serving.then(onStarted, () => {});
  const hasStarted = await Promise.race([
    agent.superviseWorker().then(() => true),
    stopped.then(() => false),
  ]).catch(async (error) => {
    await agent.close();
    throw error;
  });

  if (hasStarted) {
    const { name, address, directory } = await agent.serving;
    service.status(`serves ${address}`);
    printResult(
      flags,
      { event: 'ready', agent: name, address, data: directory, pid: process.pid },
      `agent ${name} serves ${address} (data in ${directory})`,
    );
  }

  const reason = await Promise.race([stopped, agent.failed]);
  service.stopping();
  // Only a worker in this process needs a deadline here. A worker in a process of its own is killed
  // if it takes too long.
  if (agent.worker instanceof InProcessWorker) {
    const { worker } = agent.worker;
    stopWithin(
      () => drainTimeoutMs + worker.stopTimeoutMs + STOP_EXTRA_MS + MANAGER_STOP_MS,
      'the agent',
    );
  }

  await agent.close({
    timeout: drainTimeoutMs,
    keepContainers: isRestartSignal(String(reason)),
    isLastNode: await agent.isLastNode(),
  });

  if (reason instanceof Error) failWith(formatError(reason), toExitCode(reason));
  // A worker that failed earlier, and has been replaced since, may have set another exit code.
  process.exitCode = EXIT.ok;
  printResult(flags, { event: 'stopped', reason }, `the agent stopped (${reason})`);
}
