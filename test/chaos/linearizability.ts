/*
 * Checks that a cluster of real managers is linearizable under faults. For a longer run:
 *
 *   make check ONLY=linearizability MEMBER=faults ARGS='--seconds 600 --seed 7'
 *
 * `--history FILE` saves the history, and support/linearizability/main.ts checks a saved one with
 * the Wing and Gong search and Lowe's memoisation. Each id is checked separately, because
 * linearizability is local.
 *
 * Progress, not time, drives the run. A fault lasts until another manager leads and enough
 * operations were acknowledged. The next one begins after the manager has recovered and more
 * operations were acknowledged. The run fails if a phase takes more than 90 s. `--seconds` sets how
 * long new faults are injected.
 *
 * A process that exits by itself is restarted whatever its exit code, as Docker and Kubernetes
 * would, so that the checks see what it does next. The exit still fails the run.
 *
 * `strandedLeader` reliably exposes stale reads. The leader is paused, and a new leader
 * acknowledges a task. The old leader resumes in a partition, with reads of that task waiting in
 * its socket. Only a quorum check can keep it from serving them.
 */

import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { createHttpTransport } from '../../src/client/transport/http-call.ts';
import type { Transport } from '../../src/protocol/transport.ts';
import { sleep, systemClock } from '../../src/shared/clock.ts';
import { fraction, type Random } from '../../src/shared/random.ts';
import { type Operation, toLine } from '../support/linearizability/history.ts';
import { type Judgement, judge } from '../support/linearizability/judge.ts';
import { LocalCluster, type LocalClusterOptions } from '../support/local-cluster.ts';
import { seededRandom } from '../support/seeded-random.ts';
import { FAULTS, type Fault, type Stage, strike } from './faults.ts';
import { Links } from './links.ts';
import type { Pipeline } from './pipeline.ts';
import { ask, getView, type Name, type Observed, read } from './request.ts';

/** An action on the cluster under load. */
export type Phase = (stage: Stage) => Promise<void>;

/**
 * Kills, partitions and freezes real managers while clients submit, read and cancel the same few
 * tasks at every manager. The responses form a history, which is then checked for linearizability.
 * support/linearizability/history.ts describes the format.
 */
export interface HistoryRunOptions extends Pick<LocalClusterOptions, 'mainOf'> {
  /** A sequence of faults or phases, or random faults for a number of seconds. */
  readonly plan:
    | { readonly faults: readonly Fault[] }
    | { readonly phases: readonly Phase[] }
    | { readonly seconds: number };
  readonly seed: number;
  readonly managers?: number;
  readonly clients?: number;
  readonly tell: (line: string) => void;
}

export interface HistoryRun extends Judgement {
  readonly history: readonly Operation[];
  readonly faultsDone: Readonly<Record<Fault, number>>;
  /** Reads of a task that was written while the manager was frozen. */
  readonly readsOfSleepers: number;
  /** Processes that did not end cleanly. */
  readonly unclean: readonly string[];
}

const WEIGHTS: Record<Fault, number> = {
  strandedLeader: 3,
  cutLeader: 2,
  sleepingLeader: 2,
  killLeader: 3,
  killFollower: 1,
  sleepingFollower: 1,
  cutFollower: 1,
};
/** Longer than most faults, so that a frozen manager can answer its requests when it wakes. */
const ATTEMPT_MS = 6000;
const MAX_WAITING = 3;
/** Only catches hangs. It is long enough that a slow machine does not reach it. */
const WAIT_MS = 90_000;
const POLL_MS = 10;
/** Operations per task id. Many short histories are quick to check and still cover every fault. */
const OPERATIONS_PER_ID = 60;
const IDS_AT_ONCE = 3;
const PAYLOADS = 3;
/**
 * The minimum number of operations acknowledged between two faults, and the maximum random
 * addition.
 */
const BETWEEN = 20;
const BETWEEN_MORE = 80;

export async function runHistory(options: HistoryRunOptions): Promise<HistoryRun> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-history-'));
  const links = new Links();
  const cluster = await LocalCluster.start({
    managers: options.managers ?? 3,
    workers: [],
    directory,
    ...(options.mainOf === undefined ? {} : { mainOf: options.mainOf }),
    wire: (places) => links.lay(places),
  });
  cluster.restartOnExit = true;

  const run = new Run(cluster, links, options);
  try {
    await run.run();
    const unclean = (await cluster.stop()).map(({ name }) => name);
    const { history, faultsDone, readsOfSleepers } = run;
    return { ...judge(history), history, faultsDone, readsOfSleepers, unclean };
  } finally {
    await run.close();
    await cluster.close();
    await links.close();
    rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  }
}

class Run implements Stage {
  readonly cluster: LocalCluster;
  readonly links: Links;
  readonly history: Operation[] = [];
  readonly faultsDone = Object.fromEntries(FAULTS.map((fault) => [fault, 0])) as Record<
    Fault,
    number
  >;
  readsOfSleepers = 0;
  readonly #options: HistoryRunOptions;
  readonly #random: Random;
  readonly #call: Transport;
  readonly #startedUs = nowUs();
  /** Operations that each manager has answered. */
  readonly #answered = new Map<number, number>();
  /** The number of pending operations at each manager. */
  readonly #waiting = new Map<number, number>();
  #begun = 0;
  #processes = 0;
  #submits = 0;
  #over = false;

  constructor(cluster: LocalCluster, links: Links, options: HistoryRunOptions) {
    this.cluster = cluster;
    this.#call = createHttpTransport(cluster.credentials);
    this.links = links;
    this.#options = options;
    this.#random = seededRandom(options.seed);
  }

  async run(): Promise<void> {
    const clients = Array.from({ length: this.#options.clients ?? 9 }, (_, at) => this.#client(at));
    const all = Promise.all(clients);
    all.catch(() => {});
    try {
      await Promise.race([this.#nemesis(), all]);
    } finally {
      this.#over = true;
    }
    await all;
  }

  close(): Promise<void> {
    this.#over = true;
    return this.#call.close();
  }

  get #serverIds(): number[] {
    return this.cluster.places.map((place) => place.serverId);
  }

  // --- clients ---

  /**
   * Each client mostly uses its own manager, so that some wait at a frozen one while others
   * continue.
   */
  async #client(at: number): Promise<void> {
    const own = this.#serverIds[at % this.#serverIds.length] as number;
    let process = this.#nextProcess();
    while (!this.#over) {
      const other = this.#fraction() < 0.2 ? this.#pick(this.#serverIds) : own;
      // Keep the clients from all waiting at the unavailable manager.
      const serverId = (this.#waiting.get(other) ?? 0) < MAX_WAITING ? other : own;
      const name = this.#pick<Name>([
        'submit',
        'submit',
        'submit',
        'get',
        'get',
        'get',
        'get',
        'cancel',
        'revision',
      ]);
      const { ok } = await this.#operate(process, name, serverId);
      // An operation with an unknown outcome may still take effect, so its process id is retired.
      if (ok === null) process = this.#nextProcess();
      await sleep(
        systemClock,
        ok === true ? 2 + 10 * this.#fraction() : 25 + 50 * this.#fraction(),
      );
    }
  }

  #nextProcess(): number {
    this.#processes += 1;
    return this.#processes;
  }

  async #operate(
    process: number,
    name: Name,
    serverId: number,
    id = this.#nextId(),
    pipeline: Pipeline | null = null,
  ): Promise<Observed> {
    const payload = `p${this.random(PAYLOADS)}`;
    const taskInput = name === 'submit' ? { id, payload } : { id };
    const input = name === 'revision' ? null : taskInput;
    const address = this.cluster.addressOf(serverId);

    this.#count(this.#waiting, serverId, 1);
    const start = nowUs() - this.#startedUs;
    const reported = await (pipeline === null
      ? ask(this.#call, address, name, id, payload, ATTEMPT_MS)
      : read(pipeline, id, WAIT_MS));
    const end = nowUs() - this.#startedUs;

    this.history.push({
      process,
      op: name,
      input,
      output: reported.ok === true ? reported.output : null,
      start,
      end,
      ok: reported.ok,
    });
    this.#count(this.#waiting, serverId, -1);
    if (reported.ok === true) this.#count(this.#answered, serverId, 1);
    return reported;
  }

  #count(counts: Map<number, number>, serverId: number, by: number): void {
    counts.set(serverId, (counts.get(serverId) ?? 0) + by);
  }

  #nextId(): string {
    const oldest = Math.floor(this.#begun / OPERATIONS_PER_ID);
    this.#begun += 1;
    return `task-${oldest + this.random(IDS_AT_ONCE)}`;
  }

  // --- faults ---

  /** Carries out the plan. "Nemesis" is Jepsen's name for the process that injects the faults. */
  async #nemesis(): Promise<void> {
    const { plan, tell } = this.#options;
    if ('phases' in plan) {
      for (const phase of plan.phases) {
        await this.acknowledged(BETWEEN, this.#serverIds);
        await phase(this);
      }
      await this.acknowledged(BETWEEN, this.#serverIds);
      return;
    }

    const untilMs = 'seconds' in plan ? systemClock.nowMs() + plan.seconds * 1000 : null;
    const chooseFault = (count: number): Fault | undefined => {
      if ('faults' in plan) return plan.faults[count];
      return systemClock.nowMs() < (untilMs as number) ? this.#weighted(count) : undefined;
    };

    for (let count = 0; ; count += 1) {
      const planned = chooseFault(count);
      // Also wait after the last fault, so that the final operations run on a healthy cluster.
      await this.acknowledged(BETWEEN + this.random(BETWEEN_MORE), this.#serverIds);
      if (planned === undefined) return;

      const startedMs = systemClock.nowMs();
      this.readsOfSleepers += await strike(this, planned);
      this.faultsDone[planned] += 1;
      tell(
        `${planned}: ${((systemClock.nowMs() - startedMs) / 1000).toFixed(1)} s; ${this.history.length} operations, ${JSON.stringify(this.faultsDone)}`,
      );
    }
  }

  async leaderAmong(serverIds: readonly number[]): Promise<number> {
    let seen = '';
    return this.#until(
      `one of the managers ${serverIds.join(', ')} to lead`,
      async () => {
        const views = await Promise.all(
          serverIds.map((id) => getView(this.#call, this.cluster.addressOf(id), 1000)),
        );
        seen = views
          .map(
            (view, at) =>
              `${serverIds[at]}: ${view === null ? 'silent' : `${view.role} in term ${view.term}`}`,
          )
          .join(', ');
        const leaders = views
          .filter((view) => view?.role === 'leader')
          .sort((a, b) => (b?.term ?? 0) - (a?.term ?? 0));
        return leaders[0]?.serverId ?? null;
      },
      () => seen,
    );
  }

  async acknowledged(count: number, serverIds: readonly number[]): Promise<void> {
    const total = (): number =>
      serverIds.reduce((sum, id) => sum + (this.#answered.get(id) ?? 0), 0);
    const before = total();
    await this.#until(
      `${count} more operations to be acknowledged by the managers ${serverIds.join(', ')}`,
      () => total() - before >= count,
      () => `there were ${total() - before}`,
    );
  }

  async submitted(serverIds: readonly number[]): Promise<string> {
    this.#submits += 1;
    const id = `surely-${this.#submits}`;
    await this.#until(
      `a submit of ${id} to be acknowledged`,
      async () =>
        (await this.#operate(this.#nextProcess(), 'submit', this.#pick(serverIds), id)).ok === true,
    );
    return id;
  }

  read(serverId: number, pipeline: Pipeline | null, id: string | null): Promise<Observed> {
    return this.#operate(this.#nextProcess(), 'get', serverId, id ?? undefined, pipeline);
  }

  async #until<T>(
    what: string,
    look: () => Promise<T | null | false> | T | null | false,
    seen: () => string = () => '',
  ): Promise<T> {
    const untilMs = systemClock.nowMs() + WAIT_MS;
    for (;;) {
      const found = await look();
      if (found !== null && found !== false) return found;
      if (systemClock.nowMs() > untilMs)
        throw new Error(
          `waited ${WAIT_MS / 1000} s for ${what}; ${seen() || 'timed out'}${this.cluster.lastLines()}`,
        );
      await sleep(systemClock, POLL_MS);
    }
  }

  random(below: number): number {
    return this.#random.uint32() % below;
  }

  #fraction(): number {
    return fraction(this.#random);
  }

  #pick<Item>(from: readonly Item[]): Item {
    return from[this.random(from.length)] as Item;
  }

  /** The two most revealing faults come first, because a short run has time for only a few. */
  #weighted(count: number): Fault {
    if (count < 2) return FAULTS[count] as Fault;
    let left = this.#fraction() * FAULTS.reduce((sum, fault) => sum + WEIGHTS[fault], 0);
    for (const fault of FAULTS) {
      left -= WEIGHTS[fault];
      if (left < 0) return fault;
    }
    return 'strandedLeader';
  }
}

const nowUs = (): number => Math.round(performance.now() * 1000);

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      seconds: { type: 'string', default: '60' },
      faults: { type: 'string' },
      seed: { type: 'string', default: String(Date.now() % 1_000_000) },
      managers: { type: 'string', default: '3' },
      clients: { type: 'string', default: '9' },
      history: { type: 'string' },
    },
  });
  const seconds = Number(values.seconds);
  if (!(seconds > 0)) throw new Error(`--seconds ${values.seconds} is not a number of seconds`);
  const faults = values.faults?.split(',') as Fault[] | undefined;
  const unknown = faults?.find((fault) => !FAULTS.includes(fault));
  if (unknown !== undefined)
    throw new Error(`--faults ${unknown} is not one of ${FAULTS.join(', ')}`);
  process.stdout.write(
    `chaos: ${faults === undefined ? `${seconds} s` : faults.join(', ')}, --seed ${values.seed}\n`,
  );

  const run = await runHistory({
    plan: faults === undefined ? { seconds } : { faults },
    seed: Number(values.seed),
    managers: Number(values.managers),
    clients: Number(values.clients),
    tell: (line) => process.stderr.write(`${line}\n`),
  });

  if (values.history !== undefined) {
    writeFileSync(values.history, '');
    for (const operation of run.history) appendFileSync(values.history, toLine(operation));
    process.stdout.write(`written: ${values.history}\n`);
  }

  for (const fault of run.faults) process.stdout.write(`${fault}\n`);
  process.stdout.write(
    `${run.faults.length === 0 ? 'linearizable' : 'NOT LINEARIZABLE'}: ${run.operations} operations of ${run.tasks} tasks (${run.known} known, ${run.unknown} unknown, ${run.failed} did not happen), ` +
      `${run.readsOfSleepers} reads at frozen managers, ${JSON.stringify(run.faultsDone)}; ${run.looked} search steps\n`,
  );
  if (run.unclean.length > 0)
    process.stdout.write(`did not end cleanly: ${run.unclean.join(', ')}\n`);
  return run.faults.length === 0 && run.unclean.length === 0 ? 0 : 1;
}

if (process.argv[1] === import.meta.filename) {
  main().then(
    (code) => {
      process.exitCode = code;
    },
    (error: unknown) => {
      process.stderr.write(`error: ${error instanceof Error ? error.message : String(error)}\n`);
      process.exitCode = 2;
    },
  );
}
