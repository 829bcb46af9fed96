import { Command, Option } from 'commander';
import {
  DEFAULT_LIMITS,
  DEFAULT_TIMING,
  formatDurationFlag,
  toFlag,
} from '../../manager/shared/config.js';
import type { ManagerOptions } from '../../manager/options.js';
import { collect } from '../lib/command.js';
import { configurable, addServiceOptions, type ServiceFlags } from '../lib/config/configuration.js';
import { ExitError, formatError, toExitCode } from '../lib/exit.js';
import { announce, type ShutdownReason, stopWithin } from '../lib/lifetime.js';
import { tokenFileOption, readCredentials } from '../lib/token-file.js';
import { printStderr, continueOnOutputError } from '../lib/output.js';
import { serviceManager } from '../lib/sd-notify.js';

export type Flags = ManagerOptions & ServiceFlags & { readonly tokenFile?: string };

const STOP_MS = 15_000;

/** Flags for limits and times that rarely need to change. */
const TUNING: Record<keyof typeof DEFAULT_TIMING | keyof typeof DEFAULT_LIMITS, string> = {
  tickMs: 'the length of a Raft tick',
  electionTicks: 'ticks without a leader before an election',
  heartbeatTicks: "ticks between a leader's heartbeats",
  workerHeartbeatMs: 'workers report at least this often',
  leaseMs: 'a node is lost after being silent for this long',
  writeTimeoutMs: 'a write waits this long for its commit',
  flushIntervalMs: 'the longest delay before the state is written',
  upgradeAfterMs: 'how long the previous release can come back after the last manager was upgraded',
  verifyIntervalMs: 'how often the managers compare their state; 0 for only on quorate verify',
  maxTaskBytes: 'the maximum size of one task as JSON',
  maxBodyBytes: 'the maximum size of one request',
  maxPendingCommands: 'writes waiting for their commit, before 429',
  maxPendingBytes: 'bytes waiting for their commit, before 429',
  maxConnections: 'connections to the API',
  maxWorkers: 'workers connected',
  maxFinishedTasks: 'finished tasks that are kept',
  maxReserveBytes:
    'the largest reserve file (it grows with the data, from 32 MiB to 1 % of the disk), which is freed when the disk is full; 0 for none',
  taskRetentionMs: 'how long finished tasks are kept, unless their queue has a retention',
  retryWindowMs: 'the minimum retention, and for how long clients may repeat a submit',
  lostNodeRetentionMs: 'how long lost nodes are listed',
  logRetentionBytes: 'the part of the log that is kept for slow followers, at most 2 % of the disk',
};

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
    .option('--name <name>', 'its name in the cluster (default: the name of this machine)')
    .option('--data-dir <directory>', 'the directory for its log and state')
    .option(
      '--initial-cluster <name=host:port>',
      'the managers that bootstrap a cluster together, each with its name and API address, including this one. Use the same list on all of them. With TLS and --advertise, a manager that is not listed joins through them',
      collect,
    )
    .option(
      '--listen <host:port>',
      'the address of the API (default: the one in --initial-cluster for this manager, else 127.0.0.1:7101)',
    )
    .option(
      '--listen-peer <host:port>',
      "the address for the other managers (default: the API's host, its port + 100)",
    )
    .option(
      '--listen-proxy <host:port>',
      'also serve the API here in plain HTTP, for a proxy that ends TLS; every call needs a token',
    )
    .option(
      '--advertise <host:port>',
      'the address at which others reach the API, if it differs from --listen',
    )
    .option(
      '--advertise-peer <host:port>',
      'the address at which the other managers reach this one, if it differs from --listen-peer',
    )
    .option('--label <name=value>', 'a label of this manager, such as zone=a', collect)
    .option(
      '--replace-after <duration>',
      'a manager with an empty disk replaces the one of the same name when that has been silent for this long (default: 1m)',
    )
    .option(
      '--event-retention <age,size>',
      'how much of the event log (quorate audit, quorate events) it keeps (default: 7d,1GiB)',
    )
    .option('--insecure', 'listen beyond loopback without TLS and tokens')
    .addOption(tokenFileOption())
    .option(
      '--tls',
      'mutual TLS between managers and https for the API, also on loopback. On other addresses this is the default',
    )
    .option('--tls-cert <file>', 'your own certificate for the API, as PEM with its chain')
    .option('--tls-key <file>', 'its key')
    .option(
      '--allow-host <name>',
      'another host name of the API, for example of a proxy; may be repeated',
      collect,
    )
    .option(
      '--backup-every <duration>',
      'the leader makes a backup this often; set it on all managers',
    )
    .option(
      '--backup-to <directory>',
      'the directory for these backups, which the managers may share',
    )
    .option('--backup-keep <n>', 'how many of these backups to keep (default: 24)')
    .option(
      '--disable-controller <name>',
      'as the leader, do not run this controller, while you remove what makes it fail; may be repeated',
      collect,
    )
    .option('--tokens', 'callers of the API need a token: see quorate tokens');
  addServiceOptions(manager).addOption(
    new Option('--reach <name=host:port>', 'reach the peer port of this manager here')
      .argParser(collect)
      .hideHelp(),
  );
  manager.addOption(new Option('--development', 'it belongs to quorate dev').hideHelp());
  const defaults: Record<string, number> = { ...DEFAULT_TIMING, ...DEFAULT_LIMITS };
  for (const [name, description] of Object.entries(TUNING)) {
    const isDuration = name.endsWith('Ms');
    const value = defaults[name] as number;
    manager.addOption(
      new Option(
        `${toFlag(name)} <${isDuration ? 'duration' : 'n'}>`,
        `${description} (default: ${isDuration ? formatDurationFlag(value) : value})`,
      ).helpGroup('Tuning:'),
    );
  }
  return manager;
}

/** For `quorate config check`: makes all checks of the manager that need no network. */
export async function check(flags: Flags): Promise<string> {
  const { parseManagerOptions } = await import('../../manager/options.js');
  const { inspectDirectory } = await import('../../manager/bootstrap/enter.js');
  const { settings, expected } = parseManagerOptions(flags);
  await inspectDirectory(settings, {
    expected,
    token: () => readCredentials(flags.tokenFile, flags).token,
  });
  const { name, directory, at, tls, tokens } = settings;
  return `Manager ${name} serves ${at.api} (${tls === true ? 'TLS' : 'no TLS'}, ${tokens === true ? 'callers need a token' : 'every caller is allowed'}), other managers reach it at ${at.peer}, and its data is in ${directory}.`;
}

async function serve(
  flags: Flags,
  stopped: Promise<ShutdownReason>,
  onStarted: () => void,
): Promise<void> {
  continueOnOutputError('the manager keeps running', 'own');
  // Loaded after the flags were checked, because it takes time.
  const { openManager } = await import('../../manager/open.js');
  (await import('../../manager/heap-growth.js')).limitHeapGrowth();
  const json = flags.json === true;
  const service = serviceManager();
  const { stderrLogger } = await import('../../shared/logger.js');
  const manager = await openManager(flags, {
    logger: (name) => stderrLogger(flags.logLevel, { manager: name }),
    stop: stopped,
    token: () => readCredentials(flags.tokenFile, flags).token,
    onWait: ({ name, at, directory }) => {
      service.status('does not belong to a cluster yet, and is looking for one');
      announce(
        json,
        { event: 'waiting', manager: name, address: at.api, data: directory, pid: process.pid },
        `manager ${name} does not belong to a cluster yet, and is looking for one (data in ${directory})`,
      );
    },
  });
  if (manager === null) return;
  onStarted();
  const { config } = manager;
  service.status(`serves ${manager.apiAddress}`);
  announce(
    json,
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
  stopWithin(STOP_MS, `manager ${config.name}`);
  if (reason instanceof Error) {
    // The manager has halted, and acknowledges nothing more. Everything that it acknowledged is on
    // a majority of the disks.
    printStderr(formatError(reason));
    await manager.stop().catch(() => {});
    throw new ExitError(toExitCode(reason));
  }
  await manager.stop();
  announce(
    json,
    { event: 'stopped', manager: config.name, reason },
    `manager ${config.name} stopped (${reason})`,
  );
}
