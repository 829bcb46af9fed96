/** `quorate manager` runs a manager until it is stopped. manager/options.ts checks its flags. */
import { Command, Option } from 'commander';
import type { ManagerOptions } from '../../manager/options.ts';
import {
  DEFAULT_LIMITS,
  DEFAULT_TASK_RETENTION_MS,
  DEFAULT_TIMING,
  formatDurationFlag,
  toFlag,
} from '../../manager/shared/config.ts';
import { ExitError, formatError, toExitCode } from '../../terminal/exit.ts';
import { continueOnOutputError, printResult, printStderr } from '../../terminal/output.ts';
import { readCredentials, tokenFileOption } from '../../terminal/token-file.ts';
import { collect } from '../lib/command.ts';
import {
  addServiceOptions,
  configurable,
  type ServiceFlags,
  TUNING_GROUP,
} from '../lib/config/configuration.ts';
import { type ShutdownReason, stopWithin } from '../lib/processes/lifetime.ts';
import { serviceManager } from '../lib/processes/sd-notify.ts';

export type Flags = ManagerOptions & ServiceFlags & { readonly tokenFile?: string };

const STOP_MS = 15_000;

/** Flags for limits and times that rarely need to change. */
const TUNING: Record<keyof typeof DEFAULT_TIMING | keyof typeof DEFAULT_LIMITS, string> = {
  tickMs: 'the length of a Raft tick',
  electionTicks:
    'how many ticks of 50ms a manager waits without a leader before it starts an election',
  heartbeatTicks: "how many ticks pass between the leader's heartbeats",
  workerHeartbeatMs: 'the longest time between two reports of a worker',
  leaseMs: 'how long a node may be silent before it counts as lost',
  writeTimeoutMs: 'how long a write waits to be committed',
  flushIntervalMs: 'the longest delay before changes of the state are written to disk',
  upgradeAfterMs:
    'how long you can still go back to the previous release after the last manager was upgraded',
  verifyIntervalMs:
    'how often the managers compare their state; with 0, they only do so when you run quorate verify',
  maxTaskBytes: 'the maximum size of one task as JSON',
  maxBodyBytes: 'the maximum size of one request',
  maxPendingCommands:
    'how many writes may wait to be committed before further writes get HTTP status 429',
  maxPendingBytes:
    'how many bytes may wait to be committed before further writes get HTTP status 429',
  maxConnections:
    'the maximum number of connections to the API. It is lowered to about half of the limit of open files',
  maxWorkers: 'the maximum number of connected workers',
  maxFinishedTasks: 'the maximum number of finished tasks to keep',
  maxReserveBytes:
    'the maximum size of the reserve file, whose space is freed when the disk is full. The file grows with the data, from 32 MiB to 1 % of the disk; 0 for no reserve file',
  taskRetentionMs:
    'how long finished tasks are kept, unless their queue has a retention. Without this flag, failed jobs and workflows are kept until you retry or delete them',
  retryWindowMs:
    'how long clients may repeat a submit. Finished tasks are kept for at least this long',
  lostNodeRetentionMs: 'how long lost nodes are listed',
  logRetentionBytes:
    'how much of the Raft log is kept so that slow followers can catch up, at most 2 % of the disk',
};

/** Only tests change these times, so the help, the completion and the reference leave them out. */
const TEST_TUNING = ['tickMs', 'heartbeatTicks', 'workerHeartbeatMs', 'flushIntervalMs'];

export function command(): Command {
  return configurable(createCommand(), serve).addHelpText(
    'after',
    '\nExample, a cluster of one:\n  quorate init --data-dir ./data && quorate manager --data-dir ./data',
  );
}

/** The command without its action, so that `quorate agent` can take its options. */
export function createCommand(): Command {
  const manager = new Command('manager')
    .description(
      'A manager stores a copy of the cluster state, serves the API, and can become the leader. On SIGTERM it hands over the leadership and stops.',
    )
    .option(
      '--name <name>',
      'the name of this manager in the cluster (default: the name of this machine)',
    )
    .option('--data-dir <directory>', "the directory for the manager's Raft log and state")
    .option(
      '--initial-cluster <name=host:port>',
      'the names and API addresses of the managers that create a cluster together, including this manager. Use the same list on all of them. With TLS and --advertise, a manager that is not in the list joins through the listed managers',
      collect,
    )
    .option(
      '--listen <host:port>',
      "the address on which to serve the API (default: this manager's address in --initial-cluster, or else 127.0.0.1:7101)",
    )
    .option(
      '--listen-peer <host:port>',
      "the address on which to listen for the other managers (default: the API's host, with the API's port + 100)",
    )
    .option(
      '--listen-proxy <host:port>',
      'also serve the API at this address in plain HTTP, for a proxy that terminates TLS. Every call needs a token',
    )
    .option(
      '--advertise <host:port>',
      'the address at which others reach the API, if it differs from --listen',
    )
    .option(
      '--advertise-peer <host:port>',
      'the address at which the other managers reach this one, if it differs from --listen-peer',
    )
    .option(
      '--label <name=value>',
      'a label of this manager, such as zone=a. Labels count only when the manager joins the cluster, and later changes are ignored',
      collect,
    )
    .option(
      '--replace-after <duration>',
      'how long a manager must have been silent before a new manager with the same name and an empty disk replaces it (default: 1m)',
    )
    .option(
      '--event-retention <age,size>',
      'how much of the event log to keep for quorate audit and quorate events (default: 7d,1GiB)',
    )
    .option(
      '--insecure',
      'serve everybody without TLS and tokens: other users of this machine, and other machines if --listen is not on loopback',
    )
    .addOption(tokenFileOption())
    .option(
      '--tls',
      'use mutual TLS between managers and https for the API, even on loopback. On other addresses this is the default',
    )
    .option('--tls-cert <file>', 'your own certificate for the API, as PEM with its chain')
    .option('--tls-key <file>', 'the private key for --tls-cert')
    .option(
      '--allow-host <name>',
      'a further host name for the certificate or, without TLS, a further name that the API accepts; may be repeated',
      collect,
    )
    .option(
      '--backup-every <duration>',
      'how often an automatic backup is written to --backup-to. Set this on all managers',
    )
    .option(
      '--backup-to <directory>',
      'the directory for automatic backups. The managers may share one directory',
    )
    .option('--backup-keep <n>', 'how many automatic backups to keep (default: 24)')
    .option(
      '--disable-controller <name>',
      'do not run this controller while this manager is the leader. Use this while you remove whatever makes the controller fail; may be repeated',
      collect,
    )
    .option('--tokens', 'callers of the API need a token: see quorate tokens');

  addServiceOptions(manager).addOption(
    new Option('--reach <name=host:port>', 'reach the peer port of this manager here')
      .argParser(collect)
      .hideHelp(),
  );
  manager.addOption(new Option('--development', 'it belongs to quorate dev').hideHelp());

  addTuningOptions(manager);
  return manager;
}

function addTuningOptions(manager: Command): void {
  const defaults: Record<string, number> = {
    ...DEFAULT_TIMING,
    ...DEFAULT_LIMITS,
    taskRetentionMs: DEFAULT_TASK_RETENTION_MS,
  };
  for (const [name, description] of Object.entries(TUNING)) {
    const isDuration = name.endsWith('Ms');
    const value = defaults[name] as number;
    const placeholder = isDuration ? 'duration' : 'n';
    const defaultText = isDuration ? formatDurationFlag(value) : value;
    const option = new Option(
      `${toFlag(name)} <${placeholder}>`,
      `${description} (default: ${defaultText})`,
    );
    manager.addOption(option.helpGroup(TUNING_GROUP).hideHelp(TEST_TUNING.includes(name)));
  }
}

/** For `quorate config check`: makes all checks of the manager that need no network. */
export async function check(flags: Flags): Promise<string> {
  const { parseManagerOptions } = await import('../../manager/options.ts');
  const { withMemberName } = await import('../../manager/stored-name.ts');
  const { inspectDirectory } = await import('../../manager/bootstrap/enter-cluster.ts');
  const { settings, expected } = parseManagerOptions(await withMemberName(flags));
  await inspectDirectory(settings, {
    expected,
    token: () => readCredentials(flags.tokenFile, flags).token,
  });
  const { name, directory, at, tls, tokens } = settings;
  const encryption = tls === true ? 'TLS' : 'no TLS';
  const access = tokens === true ? 'callers need a token' : 'every caller is allowed';
  return `Manager ${name} serves ${at.api} (${encryption}, ${access}), other managers reach it at ${at.peer}, and its data is in ${directory}.`;
}

async function serve(
  flags: Flags,
  stopped: Promise<ShutdownReason>,
  onStarted: () => void,
): Promise<void> {
  // With `own`, a failure to write to stdout does not change the exit code.
  continueOnOutputError('the manager keeps running', 'own');
  // The manager is slow to load, so it is loaded only after the flags have been checked.
  const { openManager } = await import('../../manager/open.ts');
  (await import('../../manager/heap-growth.ts')).limitHeapGrowth();

  const service = serviceManager();
  const { stderrLogger } = await import('../../shared/logger.ts');
  const manager = await openManager(flags, {
    logger: (name) => stderrLogger(flags.logLevel, { manager: name }),
    stop: stopped,
    token: () => readCredentials(flags.tokenFile, flags).token,
    onWait: ({ name, at, directory }) => {
      service.status('does not belong to a cluster yet, and is looking for one');
      printResult(
        flags,
        { event: 'waiting', manager: name, address: at.api, data: directory, pid: process.pid },
        `manager ${name} does not belong to a cluster yet, and is looking for one (data in ${directory})`,
      );
    },
  });
  // The process was told to stop while the manager was still looking for its cluster.
  if (manager === null) return;

  onStarted();
  const { config } = manager;
  service.status(`serves ${manager.apiAddress}`);
  printResult(
    flags,
    {
      event: 'ready',
      manager: config.name,
      server: config.serverId,
      cluster: config.clusterId,
      address: manager.apiAddress,
      data: config.directory,
      pid: process.pid,
    },
    `manager ${config.name} of cluster ${config.clusterId} serves ${manager.apiAddress} (data in ${config.directory})`,
  );

  const reason = await Promise.race([stopped, manager.failed]);
  service.stopping();
  stopWithin(() => STOP_MS, `manager ${config.name}`);
  if (reason instanceof Error) {
    // The manager has halted, and acknowledges nothing more. Everything that it acknowledged is on
    // a majority of the disks.
    printStderr(formatError(reason));
    await manager.stop().catch(() => {});
    throw new ExitError(toExitCode(reason));
  }

  await manager.stop();
  printResult(
    flags,
    { event: 'stopped', manager: config.name, reason },
    `manager ${config.name} stopped (${reason})`,
  );
}
