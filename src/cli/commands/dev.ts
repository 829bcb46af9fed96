/** `quorate dev` runs a whole cluster on this machine, for trying things out. */

import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { Command, Option } from 'commander';
import { createDirectory, openFailed } from '../../../storage/directory.ts';
import { replaceFileSync } from '../../../storage/files.ts';
import { lockAgainstCleaner } from '../../../system/cleaner-lock.ts';
import { isWindows } from '../../../system/platform.ts';
import { isServing } from '../../agent/files.ts';
import type { QuorateClient } from '../../client/index.ts';
import { type Alert, isSameAlert } from '../../model/alert.ts';
import { pluralize } from '../../model/text/counts.ts';
import { shell } from '../../model/text/shell.ts';
import type { ClusterView } from '../../protocol/schemas/cluster.ts';
import { sleep, systemClock } from '../../shared/clock.ts';
import { usesLocalTokens } from '../../shared/local-tokens.ts';
import { locateModule } from '../../shared/package.ts';
import { tryParseObject } from '../../shared/try-read.ts';
import { currentContext } from '../../terminal/contexts.ts';
import {
  EXIT,
  ExitError,
  formatErrorMessage,
  invalidConfig,
  UsageError,
} from '../../terminal/exit.ts';
import {
  colorize,
  continueOnOutputError,
  formatCount,
  formatDuration,
  print,
  printJson,
  printStderr,
} from '../../terminal/output.ts';
import { DEFAULT_MANAGERS } from '../lib/command.ts';
import { findLocalAgents, findRunningAgents } from '../lib/config/agents.ts';
import { DEMO_MANAGER_ARGS, DEMO_WORKERS } from '../lib/demo/machines.ts';
import { parseInteger } from '../lib/flags/parse.ts';
import {
  allocateManagers,
  asChild,
  Child,
  formatExit,
  type LocalManager,
  managerArgs,
} from '../lib/processes/children.ts';
import { formatOwnCommand, untilStopped } from '../lib/processes/lifetime.ts';
import { formatAlert } from '../lib/text/describe.ts';
import { formatDashboardHint, listTaskExamples } from '../lib/text/dev-hints.ts';

interface Flags {
  managers: string;
  workers: string;
  dataDir?: string;
  port: string;
  handlers: string;
  secrets?: string;
  demo?: boolean;
  insecure?: boolean;
  json?: boolean;
  logs?: boolean;
}

const MANAGER_COUNTS: readonly string[] = ['1', '3', '5'];
const POLL_MS = 500;
const TASK_COUNTS_INTERVAL_MS = 3000;
const LEADER_TIMEOUT_MS = 30_000;
const PROGRAM = formatOwnCommand();

const SAMPLE_HANDLERS = locateModule('src/cli/lib/sample-handlers.ts');

/** The hints are for PowerShell on Windows. */
const SHELL = isWindows
  ? {
      setManagers: (addresses: string) => `$env:QUORATE_MANAGERS = '${addresses}'`,
      kill: 'Stop-Process',
    }
  : {
      setManagers: (addresses: string) => shell`export QUORATE_MANAGERS=${addresses}`,
      kill: 'kill -9',
    };

export const command = (): Command =>
  new Command('dev')
    .description('Each manager and each worker gets a process of its own.')
    .addOption(
      new Option('--managers <n>', 'how many managers').choices(MANAGER_COUNTS).default('3'),
    )
    .option('--workers <n>', 'how many workers', '2')
    .option(
      '--data-dir <directory>',
      'keep the data in this directory, so that the next start continues with the same cluster (default: a temporary directory, removed at the end)',
    )
    .option(
      '--port <n>',
      'the API port of the first manager. The other managers get the following ports, and ports that are in use are skipped',
      '7101',
    )
    .addOption(
      new Option(
        '--handlers <file>',
        'the module or Python file with the handlers that the workers will run',
      ).default(SAMPLE_HANDLERS, 'a few sample handlers'),
    )
    .option('--secrets <directory>', 'a directory with a file for each secret that tasks may use')
    .addOption(
      new Option(
        '--demo',
        'fill the cluster with live tasks, workflows, schedules and services, some of them failing',
      ).conflicts(['workers', 'handlers']),
    )
    .option('--insecure', 'let every user of this machine use the cluster, and run programs as you')
    .option('--logs', 'print the logs of the processes')
    .addOption(new Option('--json', 'events as JSON lines'))
    .action(runUntilStopped);

async function runUntilStopped(flags: Flags): Promise<void> {
  const stopped = untilStopped();
  // With `own`, a failure to write to stdout does not change the exit code.
  continueOnOutputError('the cluster keeps running', 'own');
  const workers = parseInteger(flags.workers, '--workers', 0, 100);
  const port = parseInteger(flags.port, '--port', 1024, 64_000);

  const directory = await openDataDirectory(flags, Number(flags.managers));
  lockAgainstCleaner(directory);
  // The directory is removed in an exit handler, because a second signal ends the process at
  // once, without running the code below.
  if (flags.dataDir === undefined)
    process.once('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }));

  const dev = new DevCluster(flags, directory);
  let code: number = EXIT.ok;
  try {
    // Waits for a signal, which may arrive during the start. Rejects if the start fails.
    const started = dev.start(Number(flags.managers), workers, port);
    const reason = await Promise.race([started.then(() => stopped), stopped]);
    dev.report('stopping', `stopping (${reason})`, { reason });
  } catch (error) {
    code = EXIT.failed;
    const { message } = error as Error;
    printStderr(formatErrorMessage('devFailed', message));
    if (flags.json === true) dev.report('failed', '', { error: message });
  }

  const hasEndedCleanly = await dev.end();
  if (!hasEndedCleanly) code = EXIT.failed;
  throw new ExitError(code);
}

/**
 * Creates or opens the data directory. Throws StorageError storageOpenFailed if that fails, or a
 * UsageError if the directory belongs to a cluster with another number of managers.
 */
async function openDataDirectory(flags: Flags, managers: number): Promise<string> {
  const path = flags.dataDir === undefined ? tmpdir() : resolve(flags.dataDir);
  try {
    if (flags.dataDir === undefined) return mkdtempSync(join(path, 'quorate-dev-'));

    await createDirectory(path);
    const file = join(path, 'dev.json');
    const storedCount = existsSync(file) ? parseManagerCount(readFileSync(file, 'utf8')) : managers;
    if (storedCount === null)
      throw invalidConfig(
        `--data-dir ${path}: ${file} does not have the number of managers; write {"managers":3} into it (the number of directories manager-N), or use another directory`,
      );
    if (storedCount !== managers)
      throw new UsageError(
        `--managers ${managers}: the data in ${path} belongs to ${storedCount} managers; use --managers ${storedCount}, or another directory`,
      );

    if (!existsSync(file)) replaceFileSync(file, `${JSON.stringify({ managers })}\n`);
    return path;
  } catch (error) {
    throw error instanceof UsageError ? error : openFailed(path, error);
  }
}

/** The number of managers that an earlier start has stored, or null if the text is not valid. */
function parseManagerCount(text: string): number | null {
  const managers = tryParseObject(text)?.['managers'];
  return MANAGER_COUNTS.includes(String(managers)) ? Number(managers) : null;
}

/** Starts the managers and workers as child processes, and prints what happens in their cluster. */
class DevCluster {
  readonly #flags: Flags;
  readonly #directory: string;
  readonly #managers: Child[] = [];
  readonly #workers: Child[] = [];
  readonly #startedAt = systemClock.nowMs();
  #client: QuorateClient | null = null;
  readonly #demo = new AbortController();
  /** Set by `end`, which a signal can trigger at any time, so each wait is followed by a check. */
  #ending = false;
  /** The task counts that were printed last, as JSON, and the time at which that happened. */
  #printedTasks = '';
  #printedAt = Number.NEGATIVE_INFINITY;

  constructor(flags: Flags, directory: string) {
    this.#flags = flags;
    this.#directory = directory;
  }

  /** Prints `line` for people, or with --json an object with `event` and the fields of `more`. */
  report(event: string, line: string, more: Record<string, unknown> = {}): void {
    if (this.#flags.json === true) printJson({ event, at: systemClock.wallMs(), ...more });
    else {
      const time = new Date(systemClock.wallMs()).toTimeString().slice(0, 'HH:MM:SS'.length);
      print(`${colorize(process.stdout, 'dim', time)}  ${line}`);
    }
  }

  /** Starts the cluster. Resolves when it works, and prints its changes from then on. */
  async start(managers: number, workers: number, port: number): Promise<void> {
    const members = await allocateManagers(managers, this.#directory, {
      api: port,
      peer: port + 100,
    });
    if (this.#ending) return;

    await this.#startManagers(members);

    const addresses = members.map((member) => member.address);
    const { QuorateClient } = await import('../../client/index.ts');
    this.#client = new QuorateClient({ managers: addresses });
    const view = await this.#waitForLeader(this.#client);
    if (view === null || this.#ending) return;
    this.#reportLeader(view, systemClock.nowMs() - this.#startedAt);

    await this.#startWorkers(workers, addresses);
    const handlers = (await this.#workers[0]?.ready)?.['handlers'] as string[] | undefined;
    if (this.#ending) return;

    this.#printUsage(members, handlers ?? null);
    void this.#watch(this.#client, view);

    if (this.#flags.demo !== true) return;
    const { runDemo } = await import('../lib/demo/demo.ts');
    void runDemo(this.#client, this.#demo.signal, ({ message }) =>
      this.report('notice', `notice  the demo tries again: ${message}`, { notice: message }),
    );
  }

  async #startManagers(members: readonly LocalManager[]): Promise<void> {
    for (const member of members)
      this.#managers.push(
        this.#spawn(`manager ${member.serverId}`, [
          ...managerArgs(members, member.serverId),
          '--development',
          ...(this.#flags.insecure === true ? ['--insecure'] : []),
          ...(this.#flags.demo === true ? DEMO_MANAGER_ARGS : []),
        ]),
      );
    await Promise.all(this.#managers.map((child) => child.ready));

    for (const [index, member] of members.entries()) {
      const { pid } = this.#managers[index] as Child;
      this.report(
        'managerReady',
        `manager ${member.serverId}  serves ${member.address}  pid ${pid}`,
        { manager: member.serverId, address: member.address, pid },
      );
    }
  }

  async #startWorkers(count: number, addresses: readonly string[]): Promise<void> {
    for (const [node, args] of this.#workerFlags(count)) {
      this.#workers.push(
        this.#spawn(`worker ${node}`, [
          'worker',
          '--node',
          node,
          '--managers',
          addresses.join(','),
          '--data-dir',
          this.#directory,
          ...args,
          ...(this.#flags.secrets === undefined ? [] : ['--secrets', this.#flags.secrets]),
          // Short, because a person waits at the terminal.
          '--drain-timeout',
          '2s',
        ]),
      );
    }

    for (const child of this.#workers) {
      await child.ready;
      this.report('workerReady', `${child.name}  registered  pid ${child.pid}`, {
        name: child.name,
        pid: child.pid,
      });
    }
  }

  /** The workers by node id, each with its own flags. */
  #workerFlags(count: number): ReadonlyMap<string, readonly string[]> {
    if (this.#flags.demo === true) return DEMO_WORKERS;
    return new Map(
      Array.from({ length: count }, (_, index) => [
        `node-${index + 1}`,
        ['--handlers', this.#flags.handlers, '--label', `zone=${'ab'[index % 2]}`],
      ]),
    );
  }

  #spawn(name: string, args: readonly string[]): Child {
    const onLog = (line: string): void => {
      if (this.#flags.logs === true) this.report('log', `${name}  ${line}`, { name, line });
    };
    const child = new Child(
      name,
      asChild([...args, '--log-level', this.#flags.logs === true ? 'info' : 'warn']),
      { onLog },
    );

    void child.exited.then((exit) => {
      if (this.#ending) return;
      this.report(
        'processDied',
        `${colorize(process.stdout, 'red', `${name} (pid ${child.pid}) died`)}: ${formatExit(exit)}${child.lastLines()}`,
        { name, pid: child.pid, ...exit },
      );
      if (this.#flags.json !== true)
        print(`          start it again with: ${PROGRAM} ${shell`${args}`}`);
    });

    return child;
  }

  /** Returns null if the cluster is stopped first. */
  async #waitForLeader(client: QuorateClient): Promise<ClusterView | null> {
    const until = systemClock.nowMs() + LEADER_TIMEOUT_MS;
    while (!this.#ending) {
      const view = await client.cluster.get().catch(() => null);
      if (view?.role === 'leader') return view;
      if (systemClock.nowMs() > until)
        throw new Error(
          `no leader after ${LEADER_TIMEOUT_MS / 1000} s${this.#managers.map((child) => child.lastLines(2)).join('')}`,
        );
      await sleep(systemClock, 50);
    }
    return null;
  }

  #reportLeader(view: ClusterView, afterMs: number | null): void {
    const after = afterMs === null ? '' : ` (${formatDuration(afterMs)} after the start)`;
    // A manager that was started again by hand has another process.
    const child = this.#managers[(view.leader ?? 0) - 1];
    const pid = child?.alive === true ? `  pid ${child.pid}` : '';
    this.report(
      'leader',
      `manager ${view.leader ?? '?'}  ${colorize(process.stdout, 'green', 'leads')} in term ${view.term}${after}${pid}`,
      { manager: view.leader, term: view.term },
    );
  }

  /** `handlers` has the names of the workers' handlers, or is null if there are no workers. */
  #printUsage(members: readonly LocalManager[], handlers: readonly string[] | null): void {
    const addresses = members.map((member) => member.address).join(',');
    this.report(
      'ready',
      colorize(
        process.stdout,
        'bold',
        `ready: ${pluralize(this.#managers.length, 'manager')}, ${pluralize(this.#workers.length, 'worker')}; data in ${this.#directory}`,
      ),
      { managers: members.map((member) => member.address), data: this.#directory },
    );
    if (this.#flags.json === true) return;

    // Commands need QUORATE_MANAGERS if they would otherwise use a login, an agent or another port.
    const isFoundByDefault =
      members[0]?.address === DEFAULT_MANAGERS &&
      currentContext() === null &&
      findRunningAgents().length === 0 &&
      !findLocalAgents().some(isServing);
    const exportHint = isFoundByDefault ? '' : `\n  ${SHELL.setManagers(addresses)}`;

    const address = members[0]?.address ?? '';
    const needsToken = usesLocalTokens && this.#flags.insecure !== true;
    const dashboard = formatDashboardHint(address, needsToken);

    if (this.#flags.demo === true) {
      print(`
Open the dashboard: ${dashboard}
The cluster fills within a few seconds. Then try to find out:
  Why is mail late?
  Which node is broken?
  Why did the deploy stop?
Or ask from another terminal:${exportHint}
  ${PROGRAM} status
Kill a manager (${SHELL.kill} PID) and watch; each of them serves the dashboard. Ctrl-C ends everything.
`);
      return;
    }

    const commands = [
      `${PROGRAM} status`,
      ...listTaskExamples(handlers, this.#flags.handlers === SAMPLE_HANDLERS),
    ];
    print(`
Talk to it from another terminal:${exportHint}
  ${commands.join('\n  ')}
Or look at it in a browser: ${dashboard}
Kill a manager (${SHELL.kill} PID) and watch. Ctrl-C ends everything.
`);
  }

  /**
   * Polls the cluster and prints what changes. Errors are ignored, because every failover causes
   * some.
   */
  async #watch(client: QuorateClient, first: ClusterView): Promise<void> {
    let before = first;
    let alerts: readonly Alert[] = [];
    this.#printedTasks = JSON.stringify(first.tasks);

    while (!this.#ending) {
      await sleep(systemClock, POLL_MS);
      if (this.#ending) return;
      const view = await client.cluster.get().catch(() => null);
      if (this.#ending) return;
      if (view === null || view.role !== 'leader') continue;

      if (view.term !== before.term || view.leader !== before.leader)
        this.#reportLeader(view, null);
      this.#reportChanges(before, view);
      before = view;
      // The demo fails on purpose, and its dashboard shows that.
      if (this.#flags.demo !== true) alerts = await this.#reportAlerts(client, alerts);
    }
  }

  #reportChanges(before: ClusterView, view: ClusterView): void {
    if (JSON.stringify(before.nodes) !== JSON.stringify(view.nodes)) {
      this.report(
        'nodes',
        `nodes  ${formatCount(view.nodes.ready)} ready, ${formatCount(view.nodes.draining)} draining, ${formatCount(view.nodes.lost)} lost`,
        { nodes: view.nodes },
      );
    }
    // In the demo the task counts change constantly, and would push the address off the screen.
    if (this.#flags.demo !== true) this.#reportTasks(view.tasks);
  }

  /** Prints the alerts that are not in `before`, and returns all current alerts. */
  async #reportAlerts(client: QuorateClient, before: readonly Alert[]): Promise<readonly Alert[]> {
    const alerts = await client.cluster.getAlerts().catch(() => before);
    for (const alert of alerts) {
      if (!this.#ending && !before.some((known) => isSameAlert(known, alert)))
        this.report('alert', formatAlert(alert), { alert });
    }
    return alerts;
  }

  /** Prints the counts every few seconds while they change, and when all tasks are finished. */
  #reportTasks(tasks: ClusterView['tasks']): void {
    const { pending, assigned, running, succeeded, failed, cancelled } = tasks;
    const text = JSON.stringify(tasks);
    const idle = pending + assigned + running === 0;
    if (text === this.#printedTasks) return;
    if (!idle && systemClock.nowMs() - this.#printedAt < TASK_COUNTS_INTERVAL_MS) return;

    this.#printedTasks = text;
    this.#printedAt = systemClock.nowMs();
    this.report(
      'tasks',
      `tasks  ${formatCount(pending)} pending, ${formatCount(assigned + running)} on nodes, ${formatCount(succeeded)} succeeded, ${formatCount(failed)} failed, ${formatCount(cancelled)} cancelled`,
      { tasks },
    );
  }

  /**
   * Stops the workers first, so that the managers can still accept their last reports, and then the
   * managers. Returns true if all of them exited cleanly.
   */
  async end(): Promise<boolean> {
    this.#ending = true;
    this.#demo.abort();
    await this.#client?.close();

    const areWorkersClean = await this.#stopAll(this.#workers);
    const areManagersClean = await this.#stopAll(this.#managers);
    const clean = areWorkersClean && areManagersClean;

    const count = this.#workers.length + this.#managers.length;
    const note = clean ? '' : ', not all of them cleanly';
    this.report('ended', `all ${pluralize(count, 'process', 'processes')} ended${note}`, { clean });
    return clean;
  }

  /** Stops the children that are still running. Returns true if all of those exited cleanly. */
  async #stopAll(children: readonly Child[]): Promise<boolean> {
    const running = children.filter((child) => child.alive);
    // After SIGTERM, a worker would leave the containers of services running.
    const results = await Promise.all(
      running.map(async (child) => ({ child, ...(await child.stop(undefined, 'SIGINT')) })),
    );

    const unclean = results.filter(({ clean }) => !clean);
    for (const { child, exit } of unclean) {
      const line = `${child.name}: ${formatExit(exit)}${child.lastLines()}`;
      this.report('uncleanEnd', line, { name: child.name, ...exit });
    }
    return unclean.length === 0;
  }
}
