/**
 * Helpers for end-to-end tests: start, kill, restart, wait, check. Processes, disks and sockets are
 * all real.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, existsSync, mkdirSync, mkdtempSync, openSync, rmSync } from 'node:fs';
import { devNull, tmpdir } from 'node:os';
import { join } from 'node:path';
import { formatExit } from '../../../src/cli/lib/processes/children.ts';
import { QuorateClient } from '../../../src/client/index.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { CLI } from '../command.ts';
import { everyView, readJournals, sameRevision } from '../demo/evidence.ts';
import { type Evidence, judge, type Verdict } from '../demo/verdict.ts';
import type { Test } from '../exact-tap.ts';
import { LocalCluster, type LocalClusterOptions } from '../local-cluster.ts';
import { WAIT_MS, waitFor } from '../wait.ts';
import { type FetchOptions, fetchWith } from './http.ts';

const HANDLERS = join(import.meta.dirname, 'handlers.ts');

/** The violated guarantees, each with the affected ids. A test expects {}. */
export function faults(verdict: Verdict): Record<string, readonly string[]> {
  const { lost, completedTwice, wrongDigests, brokenEpochs, disagreements, unaccounted } = verdict;
  return Object.fromEntries(
    Object.entries({
      lost,
      completedTwice,
      wrongDigests,
      brokenEpochs,
      disagreements,
      unaccounted,
    }).filter(([, names]) => names.length > 0),
  );
}

/** A worker that stops after the removal of its directory can create that directory again. */
const removalsAtExit: (() => void)[] = [];
process.once('exit', () => {
  for (const remove of removalsAtExit) remove();
});

/** A directory that is gone after the test. */
export function temporary(t: Test): string {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-e2e-'));
  const remove = (): void => {
    // An agent keeps its volumes beside its data directory.
    for (const path of [directory, `${directory}-volumes`])
      rmSync(path, { recursive: true, force: true, maxRetries: 3 });
  };
  removalsAtExit.push(remove);
  t.teardown(() => {
    try {
      remove();
    } catch {
      // A task still writes here. An error would skip the teardown that stops its cluster.
    }
  });
  return directory;
}

export interface CliResult {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  readonly stdout: string;
  readonly stderr: string;
}

export interface CliCall {
  readonly process: ChildProcess;
  readonly done: Promise<CliResult>;
  stdout(): string;
  stderr(): string;
}

export interface CliOptions {
  /** The CLI script of another build. */
  readonly main?: string;
  readonly managers?: readonly string[];
  readonly input?: string;
  readonly env?: Record<string, string>;
  /** Files to write to instead of a pipe that the test reads. */
  readonly stdout?: string;
  readonly stderr?: string;
}

/** The running test clusters, by the addresses of their managers. */
const clusters = new Map<string, LocalCluster>();

/**
 * The environment of a process that calls these managers. If they belong to a TestCluster, it
 * includes the admin token.
 */
export function environmentFor(managers: readonly string[]): Record<string, string> {
  const token = clusters.get(managers[0] ?? '')?.credentials.token;
  return {
    QUORATE_MANAGERS: managers.join(','),
    ...(token === undefined ? {} : { QUORATE_TOKEN: token }),
  };
}

/** Starts `quorate ...`. It is killed with the test. */
export function startCli(t: Test, args: readonly string[], options: CliOptions = {}): CliCall {
  const files = [options.stdout, options.stderr].map((path) =>
    path === undefined ? null : openSync(path, 'w'),
  );
  const child = spawn(process.execPath, [options.main ?? CLI, ...args], {
    // With a pipe as its stdin, `quorate run` would add a hint to each failure.
    stdio: [
      options.input === undefined ? 'ignore' : 'pipe',
      files[0] ?? 'pipe',
      files[1] ?? 'pipe',
    ],
    env: {
      ...process.env,
      NO_COLOR: '1',
      // Ignore any configuration file on this machine.
      QUORATE_CONFIG: devNull,
      ...(options.managers === undefined ? {} : environmentFor(options.managers)),
      // Otherwise the worker would store its identity in the user's home directory.
      ...(args[0] === 'worker' ? { QUORATE_DATA_DIR: temporary(t) } : {}),
      // Programs write to the test's private directories.
      QUORATE_EXEC_USER: String(process.getuid?.()),
      ...options.env,
    },
  });

  let stdout = '';
  let stderr = '';
  child.stdout?.setEncoding('utf8').on('data', (text: string) => {
    stdout += text;
  });
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    stderr += text;
  });
  child.stdin?.on('error', () => {});
  child.stdin?.end(options.input ?? '');
  for (const file of files) if (file !== null) closeSync(file);

  t.teardown(() => {
    child.kill('SIGKILL');
  });
  const done = new Promise<CliResult>((resolve) => {
    child.once('close', (code, signal) => resolve({ code, signal, stdout, stderr }));
  });
  return { process: child, done, stdout: () => stdout, stderr: () => stderr };
}

export const cli = (
  t: Test,
  args: readonly string[],
  options: CliOptions = {},
): Promise<CliResult> => startCli(t, args, options).done;

/** Waits for the command's result, with a timeout. */
export async function waitForExit(what: string, call: CliCall): Promise<CliResult> {
  let ended: CliResult | null = null;
  void call.done.then((result) => {
    ended = result;
  });
  return waitFor(
    what,
    () => ended,
    () => call.stdout() + call.stderr(),
  );
}

/**
 * Waits until a further signal no longer counts as a repeat. The process must already have handled
 * its first signal.
 */
export const outwaitRepeats = (): Promise<void> => sleep(systemClock, 1100);

export function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return true;
  } catch {
    return false;
  }
}

/**
 * A cluster that always shuts down with its test. It has TLS and tokens, unless `plainText` says
 * why not. Tracks the tasks acknowledged to its clients.
 */
export class TestCluster {
  readonly local: LocalCluster;
  readonly client: QuorateClient;
  /** For `verdict`: a test adds the id of each task whose submit has succeeded. */
  readonly acknowledged = new Set<string>();
  /** For `verdict`: the digest that each task must return, by its id. */
  readonly expected = new Map<string, string | null>();
  readonly #journal: string;
  readonly #t: Test;

  private constructor(t: Test, local: LocalCluster, journal: string) {
    this.#t = t;
    this.local = local;
    this.#journal = journal;
    this.client = new QuorateClient({
      managers: local.addresses,
      ...local.credentials,
      requestTimeout: WAIT_MS,
    });
  }

  static async start(
    t: Test,
    options: Partial<
      Pick<
        LocalClusterOptions,
        | 'managers'
        | 'managerArgs'
        | 'workers'
        | 'workerArgs'
        | 'onLog'
        | 'mainOf'
        | 'wire'
        | 'plainText'
        | 'env'
        | 'directory'
      >
    > = {},
  ): Promise<TestCluster> {
    const directory = options.directory ?? temporary(t);
    const journal = join(directory, 'journal');
    mkdirSync(journal);
    const local = await LocalCluster.start({
      managers: options.managers ?? 3,
      ...(options.managerArgs === undefined ? {} : { managerArgs: options.managerArgs }),
      ...(options.onLog === undefined ? {} : { onLog: options.onLog }),
      ...(options.mainOf === undefined ? {} : { mainOf: options.mainOf }),
      ...(options.wire === undefined ? {} : { wire: options.wire }),
      ...(options.plainText === undefined ? {} : { plainText: options.plainText }),
      workers: options.workers ?? ['w1', 'w2'],
      directory,
      workerArgs: ['--handlers', HANDLERS, ...(options.workerArgs ?? [])],
      env: { QUORATE_TEST_JOURNAL: journal, ...options.env },
    });

    const cluster = new TestCluster(t, local, journal);
    for (const address of local.addresses) clusters.set(address, local);
    t.teardown(async () => {
      for (const address of local.addresses) clusters.delete(address);
      await cluster.client.close();
      await local.close();
    });
    return cluster;
  }

  /** Sends an HTTP request to a manager as the admin. */
  fetch(url: string, options?: FetchOptions): Promise<Response> {
    return fetchWith(this.local.credentials, url, options);
  }

  cli(...args: string[]): Promise<CliResult> {
    return cli(this.#t, args, { managers: this.local.addresses });
  }

  startCli(...args: string[]): CliCall {
    return startCli(this.#t, args, { managers: this.local.addresses });
  }

  /** Kills the leader with SIGKILL. Returns its id and the time of the kill. */
  async killLeader(): Promise<{ readonly serverId: number; readonly killedMs: number }> {
    const serverId = await this.local.leader();
    const child = this.local.managers.get(serverId);
    if (child === undefined) throw new Error(`manager ${serverId} leads, but was never started`);
    const killedMs = systemClock.nowMs();
    await this.local.kill(child);
    return { serverId, killedMs };
  }

  /**
   * Starts a killed manager again on its own data and waits until it has applied what was committed
   * by then.
   */
  async restart(serverId: number, withinMs = WAIT_MS): Promise<void> {
    await this.local.startManager(serverId).ready;
    const { revision } = await waitFor('a leader', () => this.local.view());

    let last = 'it never answered';
    await waitFor(
      `manager ${serverId} to catch up with revision ${revision}`,
      async () => {
        const view = await this.local.client.cluster
          .getAt(this.local.addressOf(serverId))
          .catch(() => null);
        if (view !== null) last = `it is at revision ${view.revision} as ${view.role}`;
        return view !== null && view.revision >= revision;
      },
      () => last,
      withinMs,
    );
  }

  async killWorker(node: string): Promise<number> {
    const child = this.local.workers.get(node);
    if (child === undefined) throw new Error(`worker ${node} was never started`);
    const killedMs = systemClock.nowMs();
    await this.local.kill(child);
    return killedMs;
  }

  /** Waits until nothing is pending, assigned or running. */
  async settle(): Promise<void> {
    let last = 'no manager led';
    await waitFor(
      'every task to finish',
      async () => {
        this.local.assertNobodyDied();
        const tasks = (await this.local.view())?.tasks;
        if (tasks === undefined) return false;
        last = JSON.stringify(tasks);
        return tasks.pending + tasks.assigned + tasks.running === 0;
      },
      () => last,
    );
  }

  /** Checks all guarantees against each manager's own state and the workers' journals. */
  async verdict(before: Evidence['before'] = []): Promise<Verdict> {
    await waitFor('all managers to reach the same revision', () => sameRevision(this.local));
    return judge({
      acknowledged: this.acknowledged,
      expected: this.expected,
      handlerTasks: this.acknowledged,
      before,
      managers: await everyView(this.local),
      journal: readJournals(this.#journal),
    });
  }

  /** Sends SIGTERM to all processes. Returns the names of those that did not exit with code 0. */
  async stop(): Promise<string[]> {
    return (await this.local.stop()).map(({ name, exit }) => `${name}: ${formatExit(exit)}`);
  }

  /** The ids of the tasks that workers have started. */
  begun(): string[] {
    return readJournals(this.#journal)
      .filter(({ what }) => what === 'begin')
      .map(({ taskId }) => taskId);
  }

  /** The pids of the cluster's processes that are still alive. */
  leftBehind(): number[] {
    return this.local.pids.filter(isAlive);
  }

  hasData(serverId: number): boolean {
    return existsSync(
      this.local.places.find((place) => place.serverId === serverId)?.directory ?? '',
    );
  }
}
