import { hash } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { cpus, tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { writeBundles } from '../../src/build/bundle.ts';
import { ProgressBar } from '../../src/cli/lib/text/progress-bar.ts';
import { QuorateClient } from '../../src/client/index.ts';
import { sleep, systemClock } from '../../src/shared/clock.ts';
import { packageRoot } from '../../src/shared/package.ts';
import { colorize, formatCount, formatDuration } from '../../src/terminal/output.ts';
import {
  everyView,
  getRecord,
  readJournals,
  sameRevision,
} from '../../test/support/demo/evidence.ts';
import {
  type Acknowledgement,
  judge,
  longestGap,
  type TaskRecord,
} from '../../test/support/demo/verdict.ts';
import {
  filesBelow,
  getTask,
  HASH_COMMAND,
  type Piece,
  planPieces,
  seeded,
} from '../../test/support/demo/work.ts';
import { LocalCluster } from '../../test/support/local-cluster.ts';
import { report } from './report.ts';

/**
 * Three managers and four workers as real processes do real work while the leader and a worker are
 * killed. At the end every promise is checked against what this process counted itself. Exit code
 * 1: one was broken.
 */

const DEFAULT_FILES = 5000;
const DEFAULT_COMMANDS = 100;

const HELP = `make demo, or node bench/demo/demo.ts [flags]
  --files N     hash N of the files under node_modules (default ${DEFAULT_FILES})
  --commands N  also hash N of them with ${HASH_COMMAND[0]} (default ${DEFAULT_COMMANDS})
  --seed N      order of the work (default 1)
  --keep        keep the data directory
Environment variables: QUORATE_DEMO_FILES, _COMMANDS, _SEED, _KEEP=1.`;

const BATCH = 100;
const BATCHES_AT_ONCE = 4;
/**
 * The largest share of all tasks that may be unfinished. It paces the submits, so that tasks are
 * still arriving when the leader is killed.
 */
const MAX_OPEN_SHARE = 0.1;
/** Half of the default, because the demo ends only when the killed worker's lease has run out. */
const LEASE_SECONDS = 3;
const POLL_MS = 50;
const PROBE_PAUSE_MS = 5;
const DEADLINE_MS = 180_000;
const FAILOVER_WINDOW_MS = 10_000;

interface Options {
  readonly files: number;
  readonly commands: number;
  readonly seed: number;
  readonly keep: boolean;
}

function options(): Options {
  const { values } = parseArgs({
    options: {
      files: { type: 'string' },
      commands: { type: 'string' },
      seed: { type: 'string' },
      keep: { type: 'boolean' },
      help: { type: 'boolean', short: 'h' },
    },
  });
  if (values.help === true) {
    process.stdout.write(`${HELP}\n`);
    process.exit(0);
  }

  const number = (text: string | undefined, name: string, otherwise: number): number => {
    if (text === undefined || text === '') return otherwise;
    if (!/^\d+$/.test(text)) throw new Error(`${name} ${text}: not a whole number`);
    return Number(text);
  };
  const { env } = process;
  return {
    files: number(values.files ?? env['QUORATE_DEMO_FILES'], '--files', DEFAULT_FILES),
    commands: number(
      values.commands ?? env['QUORATE_DEMO_COMMANDS'],
      '--commands',
      DEFAULT_COMMANDS,
    ),
    seed: number(values.seed ?? env['QUORATE_DEMO_SEED'], '--seed', 1),
    keep: values.keep === true || env['QUORATE_DEMO_KEEP'] === '1',
  };
}

class Demo {
  readonly #options: Options;
  readonly #directory: string;
  readonly #journal: string;
  readonly #acknowledged = new Set<string>();
  readonly #probes: Acknowledgement[] = [];
  readonly #perSecond: number[] = [];
  #completed = 0;
  /**
   * The share of all tasks that may be submitted so far. Without this limit, the work would run ahead
   * while the demo prepares a fault, and on a busy machine the fault would come at the very end.
   */
  #allowedShare = 1 / 4;
  #probing = true;
  #over = false;
  #cluster: LocalCluster | null = null;
  #bar: ProgressBar | null = null;

  constructor(chosen: Options, directory: string) {
    this.#options = chosen;
    this.#directory = directory;
    this.#journal = join(directory, 'journal');
    mkdirSync(this.#journal);
  }

  #say(line: string): void {
    if (this.#bar === null) process.stderr.write(`${line}\n`);
    else this.#bar.log(line);
  }

  /** True when every promise was kept. */
  async run(): Promise<boolean> {
    const files = (await filesBelow(join(packageRoot(), 'node_modules'))).slice(
      0,
      this.#options.files,
    );
    const pieces = planPieces(files, this.#options.commands, seeded(this.#options.seed));
    this.#say(
      `${formatCount(files.length)} files under node_modules, each through a handler; ${formatCount(pieces.length - files.length)} of them through ${HASH_COMMAND[0]} as well`,
    );

    const command = await this.#bundleCommand();
    const startedMs = systemClock.nowMs();
    const cluster = await LocalCluster.start({
      managers: 3,
      plainText: 'the demo shows the cluster of quorate dev',
      workers: ['node-1', 'node-2', 'node-3', 'node-4'],
      directory: this.#directory,
      mainOf: () => command,
      managerArgs: ['--lease', `${LEASE_SECONDS}s`],
      workerArgs: ['--handlers', join(import.meta.dirname, 'handlers.ts'), '--slots', '32'],
      env: { QUORATE_DEMO_JOURNAL: this.#journal },
    });
    this.#cluster = cluster;
    this.#say(
      `3 managers and 4 workers, each a process of its own, are up after ${formatDuration(systemClock.nowMs() - startedMs)}; manager ${await cluster.leader()} leads`,
    );

    const client = new QuorateClient({ managers: cluster.addresses, requestTimeout: DEADLINE_MS });
    try {
      return await this.#work(cluster, client, files, pieces);
    } finally {
      this.#over = true;
      this.#bar?.stop();
      await client.close();
    }
  }

  /**
   * Returns the path of the command. Bundling it takes less time than seven processes need to strip
   * the types of the sources. Each run has its own bundle, which therefore cannot be stale.
   */
  async #bundleCommand(): Promise<string> {
    // The bundle must find the clone's node_modules.
    const parent = join(packageRoot(), '.out');
    mkdirSync(parent, { recursive: true });
    const root = mkdtempSync(join(parent, 'demo-'));
    process.once('exit', () => rmSync(root, { recursive: true, force: true }));

    await writeBundles(join(root, 'dist'), {});
    return join(root, 'dist/bin/quorate.js');
  }

  async #work(
    cluster: LocalCluster,
    client: QuorateClient,
    files: readonly string[],
    pieces: readonly Piece[],
  ): Promise<boolean> {
    const workMs = systemClock.nowMs();
    this.#bar = new ProgressBar('completed', () => ({
      done: this.#completed,
      total: pieces.length,
      note: `${formatCount(this.#acknowledged.size)} acknowledged`,
    }));

    const probe = this.#probe(cluster);
    const background = Promise.all([probe, this.#count(cluster, workMs)]);
    const trouble = this.#injectFaults(cluster, client, pieces.length);
    const work = async (): Promise<void> => {
      await Promise.all([this.#submit(client, pieces), trouble]);
      this.#probing = false;
      // Otherwise the last probe could arrive after the wait below, and would look lost.
      await probe;
      await this.#untilDone(cluster);
    };
    // The background work ends only when stopped, or with an error that ends the demo.
    await Promise.race([work(), background.then(() => new Promise<never>(() => {}))]);

    const workedMs = systemClock.nowMs() - workMs;
    this.#over = true;
    await background;
    this.#bar.stop();
    this.#bar = null;
    this.#say(
      `all done after ${formatDuration(workedMs)}; counting again, independently of the cluster`,
    );
    const { killedMs, before, leader, worker } = await trouble;

    const digests = new Map(files.map((path) => [path, hash('sha256', readFileSync(path))]));

    await this.#until('all managers are at the same revision', () => sameRevision(cluster));
    const managers = await everyView(cluster);
    const expected = new Map<string, string | null>(
      pieces.map(({ id, path }) => [id, digests.get(path) as string]),
    );
    const journal = readJournals(this.#journal);
    const handlerTasks = new Set(
      pieces.filter(({ kind }) => kind === 'handler').map(({ id }) => id),
    );
    const verdict = judge({
      acknowledged: this.#acknowledged,
      expected,
      handlerTasks,
      before,
      managers,
      journal,
    });

    process.stdout.write(
      `${report({
        verdict,
        files: files.length,
        commands: pieces.length - files.length,
        probes: this.#probes.length,
        leader,
        worker,
        managers: managers.map(({ serverId }) => serverId),
        before: before.length,
        failoverMs: longestGap(this.#probes, killedMs, FAILOVER_WINDOW_MS),
        workedMs,
        perSecond: this.#perSecond,
        cores: cpus().length,
      })}\n`,
    );
    return verdict.kept;
  }

  /** Submits in batches, a few at a time, and keeps pace with the completions. */
  async #submit(client: QuorateClient, pieces: readonly Piece[]): Promise<void> {
    const maxOpen = Math.max(BATCH, pieces.length * MAX_OPEN_SHARE);
    let next = 0;

    const lane = async (): Promise<void> => {
      while (next < pieces.length) {
        const isAhead =
          next - this.#completed >= maxOpen || next > pieces.length * this.#allowedShare;
        if (isAhead) {
          await sleep(systemClock, POLL_MS);
          continue;
        }

        const portion = pieces.slice(next, next + BATCH);
        next += portion.length;
        for (const result of await client.submitMany(portion.map(getTask))) {
          if (result.error !== null)
            throw new Error(
              `${result.id} was rejected: [${result.error.code}] ${result.error.detail}`,
            );
          this.#acknowledged.add(result.id);
        }
      }
    };
    await Promise.all(Array.from({ length: BATCHES_AT_ONCE }, lane));
  }

  /**
   * Submits small tasks one by one, to measure the failover as a client sees it. These tasks also
   * count as acknowledged.
   */
  async #probe(cluster: LocalCluster): Promise<void> {
    const client = new QuorateClient({ managers: cluster.addresses, requestTimeout: DEADLINE_MS });
    try {
      for (let number = 1; this.#probing && !this.#over; number += 1) {
        const sentMs = systemClock.nowMs();
        const result = await client.submit({
          id: `probe-${number}`,
          run: { type: 'handler', name: 'probe' },
          resources: { cpuMillis: 0, memoryMiB: 0, slots: 1 },
          maxAttempts: 20,
          backoff: { delay: 50 },
        });
        this.#probes.push({ sentMs, answeredMs: systemClock.nowMs() });
        this.#acknowledged.add(result.id);
        await sleep(systemClock, PROBE_PAUSE_MS);
      }
    } finally {
      await client.close();
    }
  }

  /** Keeps `#completed` up to date, and records the completions in each second. */
  async #count(cluster: LocalCluster, startedMs: number): Promise<void> {
    while (!this.#over) {
      const view = await cluster.view();
      if (view !== null) {
        const completed = view.tasks.succeeded - this.#probes.length;
        const second = Math.floor((systemClock.nowMs() - startedMs) / 1000);
        this.#perSecond[second] =
          (this.#perSecond[second] ?? 0) + Math.max(0, completed - this.#completed);
        this.#completed = Math.max(this.#completed, completed);
      }
      await sleep(systemClock, POLL_MS);
    }
  }

  async #injectFaults(
    cluster: LocalCluster,
    client: QuorateClient,
    total: number,
  ): Promise<{ killedMs: number; before: TaskRecord[]; leader: number; worker: string }> {
    const untilCompleted = (share: number) =>
      this.#until(
        `${Math.round(share * 100)} % of the tasks are completed`,
        async () => this.#completed >= total * share,
      );

    await untilCompleted(1 / 5);
    const before = (await client.listTasks({ state: 'succeeded' })).map(getRecord);

    this.#allowedShare = 1 / 2;
    await untilCompleted(1 / 3);
    const { leader, killedMs } = await this.#killLeader(cluster, total);

    this.#allowedShare = 1;
    await untilCompleted(2 / 3);
    const worker = await this.#killWorker(cluster);

    await this.#restartManager(cluster, leader);
    return { killedMs, before, leader, worker };
  }

  /** Resolves when the next leader has acknowledged a submit. */
  async #killLeader(cluster: LocalCluster, total: number) {
    const leader = await cluster.leader();
    const victim = cluster.managers.get(leader);
    if (victim === undefined)
      throw new Error(`the cluster says that manager ${leader} leads, which was never started`);

    const killedMs = systemClock.nowMs();
    await cluster.kill(victim);
    this.#say(
      `${colorize(process.stderr, 'red', 'SIGKILL')} to manager ${leader}, the leader, at ${formatCount(this.#completed)} of ${formatCount(total)} completions`,
    );

    await this.#until(
      'a submit is acknowledged after the leader was killed',
      async () => (this.#probes.at(-1)?.sentMs ?? 0) > killedMs,
    );
    const gap = longestGap(this.#probes, killedMs, FAILOVER_WINDOW_MS);
    this.#say(
      `manager ${await cluster.leader()} leads; the longest pause between two acknowledged submits was ${gap === null ? '?' : Math.round(gap)} ms`,
    );
    return { leader, killedMs };
  }

  async #killWorker(cluster: LocalCluster): Promise<string> {
    const worker = 'node-3';
    const busy = cluster.workers.get(worker);
    if (busy === undefined) throw new Error(`${worker} was never started`);

    await cluster.kill(busy);
    this.#say(
      `${colorize(process.stderr, 'red', 'SIGKILL')} to worker ${worker}: its tasks are reassigned when its lease expires, which the demo has shortened to ${LEASE_SECONDS} s`,
    );
    return worker;
  }

  /** Starts the former leader again, and resolves when that manager has caught up. */
  async #restartManager(cluster: LocalCluster, leader: number): Promise<void> {
    await cluster.startManager(leader).ready;
    const revision = (await cluster.view())?.revision ?? 0;
    this.#say(`manager ${leader} is started again on its old data`);

    await this.#until(
      `manager ${leader} catches up`,
      async () =>
        ((await cluster.client.cluster.getAt(cluster.addressOf(leader)).catch(() => null))
          ?.revision ?? -1) >= revision,
    );
    this.#say(`manager ${leader} has caught up with revision ${formatCount(revision)}`);
  }

  async #untilDone(cluster: LocalCluster): Promise<void> {
    await this.#until('every task is completed', async () => {
      const view = await cluster.view();
      if (view === null) return false;
      const { pending, assigned, running, failed, cancelled } = view.tasks;
      if (failed + cancelled > 0)
        throw new Error(`${failed} tasks failed and ${cancelled} were cancelled: none should be`);
      return pending + assigned + running === 0;
    });
  }

  /** Waits for a condition. On timeout, the error reports the progress so far. */
  async #until(what: string, holds: () => Promise<boolean>): Promise<void> {
    const untilMs = systemClock.nowMs() + DEADLINE_MS;
    while (!(await holds())) {
      this.#cluster?.assertNobodyDied();
      if (systemClock.nowMs() > untilMs)
        throw new Error(
          `waited ${DEADLINE_MS / 1000} s until ${what}: ${this.#completed} completed, ${this.#acknowledged.size} acknowledged`,
        );
      await sleep(systemClock, POLL_MS);
    }
  }

  async end(): Promise<boolean> {
    this.#over = true;
    this.#bar?.stop();
    const unclean = (await this.#cluster?.close()) ?? [];
    for (const { name, exit } of unclean)
      process.stderr.write(`${name} did not end cleanly: ${exit.signal ?? exit.code}\n`);
    return unclean.length === 0;
  }
}

async function main(): Promise<number> {
  const chosen = options();
  const directory = mkdtempSync(join(tmpdir(), 'quorate-demo-'));
  const demo = new Demo(chosen, directory);
  const interrupted = new Promise<'interrupted'>((resolve) => {
    for (const signal of ['SIGINT', 'SIGTERM'] as const)
      process.once(signal, () => resolve('interrupted'));
  });

  let code = 1;
  try {
    const outcome = await Promise.race([demo.run(), interrupted]);
    if (outcome === 'interrupted') {
      code = 130;
      process.stderr.write('interrupted: ending every process\n');
    } else if (outcome === true) {
      code = 0;
    }
  } catch (error) {
    process.stderr.write(`error [demoFailed]: ${(error as Error).message}\n`);
  }

  if (!(await demo.end()) && code === 0) code = 1;
  if (chosen.keep) process.stderr.write(`data is left in ${directory}\n`);
  else rmSync(directory, { recursive: true, force: true });
  return code;
}

process.exit(await main());
