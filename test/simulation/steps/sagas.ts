/*
 * Plays random trees of sagas on real managers and real workers (support/probation/fleet.ts). A
 * broken release is rolled out, workers crash, leaders fail over, deadlines pass, the shop has
 * outages, and an operator cancels and retries tasks, in bulk and by id. `Ledger` compares the outside
 * world with what each task says about itself, and saga-effects.ts judges the effects alone.
 */

import pLimit from 'p-limit';
import type { TaskId } from '../../../src/model/ids.ts';
import type { HandlerContext, StartedChild } from '../../../src/protocol/handlers.ts';
import type { TaskView } from '../../../src/protocol/schemas/tasks.ts';
import { NonRetryableError } from '../../../src/worker/executors/errors.ts';
import { Fleet } from '../../support/probation/fleet.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { EffectChecker } from './saga-effects.ts';

const ROOTS = 2;
const ACTIONS = 5;
const LATE_RETRIES = 2;
const FIRST_CARD = '.visa';

/** The handler `saga` runs its stages one after another, and the parts of a stage in parallel. */
interface Plan {
  readonly stages: readonly (readonly Part[])[];
  /** The stage before which the broken release has its bug. */
  readonly bugAt: number;
  readonly catchesCancel: boolean;
  /** The task makes one request, without any step. Only its parent can undo that request. */
  readonly hasNoSteps?: boolean;
}

/**
 * - irreversible, ship: The `undo` of the first reverses its effect. That of the second can only
 *   throw if the parcel has left.
 * - cards: An irreversible charge that often fails after its effect, and a second card in a `catch`.
 * - branch: A step without an effect, which leads to a charge.
 * - late: A slow shipment. While it is under way, a sleep leads to an alarm and to a charge.
 */
type StepType =
  | 'step'
  | 'limited'
  | 'caught'
  | 'nonCancellable'
  | 'irreversible'
  | 'ship'
  | 'cards'
  | 'branch'
  | 'late';

type Part =
  | { readonly type: StepType | 'sleep'; readonly ms: number }
  | { readonly type: 'children'; readonly plans: readonly Plan[] };

interface Input {
  readonly plan: Plan;
  readonly ancestors: readonly string[];
  readonly startedBy?: string;
}

function drawPlan(random: SimRandom, depth: number): Plan {
  const drawPart = (): Part => {
    const weights = {
      step: 5,
      limited: 4,
      caught: 1,
      nonCancellable: 1,
      irreversible: 1,
      ship: 2,
      cards: 1,
      branch: 2,
      late: 2,
      sleep: 2,
      children: depth,
    };
    const type = random.weighted(weights);
    if (type !== 'children') return { type, ms: random.pick([1, 50, 400, 1500]) };
    const length = random.between(1, 2);
    const drawChild = () => ({ ...drawPlan(random, depth - 1), hasNoSteps: random.chance(0.4) });
    return { type, plans: Array.from({ length }, drawChild) };
  };

  const stages = Array.from({ length: random.between(2, 3) }, () =>
    Array.from({ length: random.pick([1, 1, 2, 3]) }, drawPart),
  );
  return { stages, bugAt: random.between(0, stages.length), catchesCancel: random.chance(0.2) };
}

interface Request {
  readonly irreversible: boolean;
}

/** What one task has done to the outside world. A step is named `STAGE.PART`. */
class Account {
  readonly effects = new Set<string>();
  readonly undone = new Set<string>();
  /** The steps whose value the handler has received. */
  readonly received = new Set<string>();
  /** The steps and undos that are running, except for alarms. */
  readonly running = new Set<Request>();
  readonly alarms = new Set<Request>();
  /** The steps that have had a try. */
  readonly tried = new Set<string>();
  /** The task's `retriedAt` when an irreversible step last ended after a cancel, or null. */
  cancelledRetry: number | null = null;
  /** The children that an `undo` of `runChildren` has got, and those among them that had a value. */
  readonly reversedChildren = new Set<string>();
  readonly succeededChildren = new Set<string>();
  /** For each irreversible step that has returned: the effects up to that moment. */
  readonly #effectsAtShipping = new Map<string, string[]>();
  /** What had its effect before an irreversible step whose value the handler has received. */
  readonly kept = new Set<string>();
  /** The last stage in which an irreversible step has returned, although its value may be lost. */
  shippedStage = -1;
  /** The call of `runChildren` that has started this task. */
  startedBy = '';
  hasNoSteps = false;
  ancestors: readonly string[] = [];
  isUndoing = false;
  /** The release of the task's latest run. */
  release = '';
  /** Whether that release has a final error, after which it runs the undos that it has reached. */
  maySkipUndos = false;

  get isShipping(): boolean {
    return this.running.values().some(({ irreversible }) => irreversible);
  }

  onShipped(name: string): void {
    this.#effectsAtShipping.set(name, [...this.effects]);
    this.shippedStage = Math.max(this.shippedStage, Number.parseInt(name, 10));
  }

  onReceived(name: string): void {
    this.received.add(name);
    for (const effect of this.#effectsAtShipping.get(name) ?? []) this.kept.add(effect);
  }

  mayBeKept(name: string): boolean {
    return Number.parseInt(name, 10) <= this.shippedStage;
  }
}

class Ledger {
  readonly violations: string[] = [];
  readonly accounts = new Map<string, Account>();
  readonly effects = new EffectChecker();
  /** How many alarms went out while their task was shipping. */
  timelyAlarms = 0;

  of(taskId: string): Account {
    const account = this.accounts.get(taskId) ?? new Account();
    this.accounts.set(taskId, account);
    return account;
  }

  expect(isTrue: boolean, taskId: string, violation: string): void {
    if (!isTrue) this.violations.push(`${taskId}: ${violation}`);
  }

  onEffect(taskId: string, name: string): void {
    const account = this.of(taskId);
    account.effects.add(name);
    for (const id of [taskId, ...(this.isForcedOn(taskId) ? [] : account.ancestors)])
      this.expect(!this.of(id).isUndoing, taskId, `${name} ran after the undoing of ${id} began`);
  }

  isForcedOn(taskId: string): boolean {
    return this.effects.isForcedOn([...this.of(taskId).ancestors, taskId]);
  }

  onUndoBegun(taskId: string, name: string): void {
    const account = this.of(taskId);
    // A first card is also refunded before the second is charged.
    account.isUndoing ||= !name.endsWith(FIRST_CARD);
    const isAlone = account.running.size + account.alarms.size === 0;
    this.expect(isAlone, taskId, `${name} is undone beside other work`);
    this.expect(!account.kept.has(name), taskId, `${name} is undone despite an irreversible step`);

    const isSkipped = (other: string) =>
      Number.parseInt(other, 10) > Number.parseInt(name, 10) && !account.undone.has(other);
    const isInOrder = account.maySkipUndos || ![...account.effects].some(isSkipped);
    this.expect(isInOrder, taskId, `${name} is undone too early`);
  }

  /** Checks a task that has ended against what it says about itself. */
  checkEnd({ id, state, undo, result }: TaskView): void {
    const { effects, undone, kept, hasNoSteps, isUndoing, ancestors, release } = this.of(id);
    const isUnreached = result?.errors[1]?.code === 'stepMismatch';
    this.expect(!isUnreached || release === 'v2', id, 'working code has not reached its undo');

    if (state === 'succeeded') {
      this.expect(!isUndoing && undo === undefined, id, 'it is both completed and undone');
    } else if (undo !== 'outstanding' && !hasNoSteps) {
      this.expect(undo !== 'done' || kept.size === 0, id, 'it has shipped, and counts as undone');
      const mayStay = (name: string) => undo !== 'done' && this.of(id).mayBeKept(name);
      const left = [...effects].filter((name) => !undone.has(name) && !mayStay(name));
      this.expect(left.length === 0, id, `it is ${state}, ${undo}, and ${left} is not undone`);
    }

    const isUnavailable =
      result?.errors[1]?.message.startsWith('the undo of') &&
      result.errors[2]?.message === 'the shop is down';
    this.expect(!isUnavailable, id, 'an outage has ended its undoing');

    const parent = this.accounts.get(ancestors.at(-1) ?? '');
    if (undo === 'done')
      this.expect(!parent?.reversedChildren.has(id), id, 'both it and its parent have undone it');
    if (state !== 'succeeded')
      this.expect(!parent?.succeededChildren.has(id), id, 'its parent took it for a success');
  }
}

/** Where a part of a plan runs. `charges` has the plain charges of its stage. */
interface Place {
  readonly release: string;
  readonly name: string;
  readonly charges: readonly string[];
  readonly context: HandlerContext;
}

/** What a step and its `undo` do to the shop. */
interface Deed {
  readonly irreversible?: boolean;
  make(): void;
  reverse(): void;
}

/** The systems that the sagas call, and the code of the releases. */
class Shop {
  readonly ledger = new Ledger();
  /** Until then, some calls fail for a moment or for good. */
  isRepaired = false;
  /** While this is set, every call fails. */
  isDown = false;
  fleet!: Fleet;
  onAlarm!: (taskId: string) => void;
  readonly #random: SimRandom;
  readonly #bug: 'TypeError' | 'NonRetryableError' | 'duplicateStep';
  /** The processes of each release. A crash replaces the object. */
  readonly #processes = new Map<
    string,
    { limit: ReturnType<typeof pLimit>; stops: (() => void)[] }
  >();

  constructor(random: SimRandom) {
    this.#random = random;
    this.#bug = random.weighted({ TypeError: 4, NonRetryableError: 1, duplicateStep: 1 });
  }

  async crash(release: string): Promise<void> {
    for (const stop of this.#processes.get(release)?.stops ?? []) stop();
    this.#processes.delete(release);
    await this.fleet.crash(release);
  }

  #getProcess(release: string) {
    const process = this.#processes.get(release) ?? { limit: pLimit(2), stops: [] };
    this.#processes.set(release, process);
    return process;
  }

  /** A request that takes `ms`. It can fail before or after its effect, and ends with a crash. */
  async #call(
    release: string,
    running: Set<Request>,
    ms: number,
    effect: () => void,
    irreversible = false,
  ): Promise<void> {
    const request = { irreversible };
    running.add(request);
    this.#getProcess(release).stops.push(() => running.delete(request));

    const takesEffect = async (): Promise<void> => {
      await this.fleet.sleep(Math.ceil(ms / 2));
      if (!running.has(request)) await new Promise(() => {});
      if (this.isDown) throw new Error('the shop is down');
      if (this.isRepaired) return;
      if (this.#random.chance(0.04)) throw new Error('503');
      if (this.#random.chance(0.025)) throw new NonRetryableError('refused');
    };
    try {
      await takesEffect();
      effect();
      await takesEffect();
    } finally {
      running.delete(request);
    }
  }

  createHandlers(release: string) {
    const saga = async ({ plan, ancestors, startedBy }: Input, context: HandlerContext) => {
      const { taskId } = context;
      const { hasNoSteps = false } = plan;
      const account = Object.assign(this.ledger.of(taskId), {
        ancestors,
        release,
        maySkipUndos: release === 'v2' && this.#bug !== 'TypeError',
        startedBy,
        hasNoSteps,
      });
      if (hasNoSteps) {
        await this.#call(release, account.running, 1500, () =>
          this.ledger.onEffect(taskId, 'request'),
        );
        context.signal.throwIfAborted();
        return taskId;
      }

      try {
        for (let stage = 0; stage <= plan.stages.length; stage++) {
          if (release === 'v2' && stage === plan.bugAt) await this.#runBug(context);
          const parts = plan.stages[stage] ?? [];
          const charges = parts.flatMap(({ type }, index) =>
            type === 'step' || type === 'branch' ? `${stage}.${index}` : [],
          );
          await Promise.all(
            parts.map((part, index) =>
              this.#runPart({ release, name: `${stage}.${index}`, charges, context }, part),
            ),
          );
        }
      } catch (error) {
        if (!plan.catchesCancel || (error as Error).name !== 'StoppedError') throw error;
      }
      return context.taskId;
    };
    return { saga };
  }

  async #runBug({ step }: HandlerContext): Promise<void> {
    if (this.#bug === 'TypeError') throw new TypeError('user is undefined');
    if (this.#bug === 'NonRetryableError') throw new NonRetryableError('no such user');
    await Promise.all([step('twice', () => {}), step('twice', () => {})]);
  }

  async #runPart(place: Place, part: Part): Promise<unknown> {
    const { release, name, context } = place;
    if (part.type === 'children') return this.#runChildren(place, part.plans);

    const charge = this.#toCharge(context.taskId, name);
    const run = () => this.#runStep(place, part.ms, charge);

    switch (part.type) {
      case 'sleep':
        return context.sleep(name, 4 * part.ms);
      case 'step':
        return run();
      case 'limited':
        return this.#getProcess(release).limit(run);
      case 'nonCancellable':
        return context.nonCancellable(run);
      case 'caught':
        return run().catch(() => {});
      case 'branch':
        return context.step(`${name}.tax`, () => this.fleet.sleep(part.ms)).then(run);
      case 'irreversible':
        return this.#runStep(place, part.ms, { ...charge, irreversible: true });
      case 'ship':
        return this.#ship(place, part.ms);
      case 'late':
        return Promise.all([
          this.#ship(place, 3000),
          context
            .sleep(`${name}.late`, part.ms)
            .then(() =>
              Promise.all([
                this.#sendAlarm(place),
                this.#runStep(
                  { ...place, name: `${name}.fee` },
                  part.ms,
                  this.#toCharge(context.taskId, `${name}.fee`),
                ),
              ]),
            ),
        ]);
      case 'cards':
        return this.#pay(place, part.ms, FIRST_CARD).catch(() =>
          this.#pay(place, part.ms, '.amex'),
        );
    }
  }

  #toCharge(taskId: string, name: string): Deed {
    const { effects } = this.ledger;
    return {
      make: () => effects.onCharge(taskId, name),
      reverse: () => effects.onRefund(taskId, name),
    };
  }

  #sendAlarm({ release, name, context }: Place): Promise<void> {
    const account = this.ledger.of(context.taskId);
    return context.step(`${name}.alarm`, () =>
      this.#call(release, account.alarms, 50, () => {
        if (!account.isShipping) return;
        this.ledger.timelyAlarms++;
        this.onAlarm(context.taskId);
      }),
    );
  }

  #ship(place: Place, ms: number): Promise<void> {
    const { name, charges, context } = place;
    const { taskId } = context;
    const { effects } = this.ledger;
    const lineage = [...this.ledger.of(taskId).ancestors, taskId];

    return this.#runStep(place, ms, {
      irreversible: true,
      make: () => effects.onShipment(lineage, name, charges),
      reverse: () => {
        if (this.isRepaired) effects.onRecall(taskId, name);
        if (effects.hasLeft(taskId, name)) throw new NonRetryableError('the parcel has left');
      },
    });
  }

  #pay(place: Place, ms: number, card: string): Promise<void> {
    const { name: bill, context } = place;
    const { effects } = this.ledger;

    return this.#runStep({ ...place, name: bill + card }, ms, {
      irreversible: true,
      make: () => {
        effects.onCardCharge(context.taskId, bill, card);
        if (card === FIRST_CARD && this.#random.chance(0.6)) throw new NonRetryableError('timeout');
      },
      reverse: () => effects.onCardRefund(context.taskId, bill, card),
    });
  }

  async #runStep(place: Place, ms: number, deed: Deed): Promise<void> {
    const { release, name, context } = place;
    const { taskId } = context;
    const { ledger } = this;
    const account = ledger.of(taskId);
    const { irreversible = false } = deed;
    const getStatus = () =>
      this.fleet.cluster.sim.leading?.replica.state.tasks.get(taskId as TaskId)?.status;

    const body = async () => {
      const mayBegin = irreversible ? account.running.size === 0 : !account.isShipping;
      ledger.expect(mayBegin, taskId, `${name} begins beside other work`);
      const isCancelled = account.cancelledRetry === getStatus()?.retriedAt;
      const isHeldFee = name.endsWith('.fee') && !account.tried.has(name);
      ledger.expect(!isCancelled || !isHeldFee, taskId, `${name} begins after a cancel`);
      account.tried.add(name);

      const effect = () => {
        ledger.onEffect(taskId, name);
        deed.make();
      };
      await this.#call(release, account.running, ms, effect, irreversible).finally(() => {
        const status = getStatus();
        if (irreversible && status?.cancelRequested) account.cancelledRetry = status.retriedAt;
      });
      if (irreversible) {
        account.onShipped(name);
        ledger.effects.onPointOfNoReturn(taskId);
      }
      return name;
    };
    const undo = (value: string | undefined) => {
      const isRight = value === name || (value === undefined && !account.received.has(name));
      ledger.expect(isRight, taskId, `the undo of ${name} got ${value}`);
      return this.#undo(place, deed.reverse);
    };

    await context.step(name, body, { undo, irreversible });
    account.onReceived(name);
  }

  #runChildren(place: Place, plans: readonly Plan[]): Promise<unknown> {
    const { name, context } = place;
    const { taskId } = context;
    const { ledger } = this;
    const account = ledger.of(taskId);

    const ancestors = [...account.ancestors, taskId];
    const children = plans.map((plan) => ({
      name: 'saga',
      input: { plan, ancestors, startedBy: name },
    }));
    const undo = (started: StartedChild[]) => {
      for (const { id, value } of started) {
        account.reversedChildren.add(id);
        if (value === undefined) continue;
        ledger.expect(value === id, taskId, `its undo got ${value} for ${id}`);
        account.succeededChildren.add(id);
      }
      return this.#undo(place, () => ledger.effects.onRefund(taskId, name));
    };
    return context.runChildren(name, children, { undo });
  }

  async #undo({ release, name, context: { taskId } }: Place, reverse: () => void): Promise<void> {
    const account = this.ledger.of(taskId);
    this.ledger.onUndoBegun(taskId, name);
    await this.#call(release, account.running, 100, () => {
      reverse();
      account.undone.add(name);
    });
  }
}

function ignoreRefusal(error: { readonly code?: string }): void {
  if (!/^(retryRejected|deadlineExceeded|taskFinished|taskNotFinished)$/.test(error.code ?? ''))
    throw error;
}

class Operator {
  readonly #shop: Shop;
  readonly #random: SimRandom;

  constructor(shop: Shop, random: SimRandom) {
    this.#shop = shop;
    this.#random = random;
  }

  async submit(): Promise<void> {
    const { fleet } = this.#shop;
    const random = this.#random;
    const input = { plan: drawPlan(random, 2), ancestors: [] };
    const deadline = fleet.cluster.sim.leader.replica.dateMs() + random.between(1000, 12_000);
    await fleet.submit('saga', {
      run: { type: 'handler', name: 'saga', input },
      maxAttempts: random.pick([1, 2, 3, 3]),
      maxLostAttempts: random.pick([0, 1, 5]),
      ...(random.chance(0.25) && { deadline: Math.round(deadline) }),
    });
  }

  async listTasks(): Promise<TaskView[]> {
    const tasks: TaskView[] = [];
    for (const id of this.#shop.ledger.accounts.keys())
      tasks.push(await this.#shop.fleet.getTask(id));
    return tasks;
  }

  /** Only an operator who has seen the alert asks for an outstanding undoing to begin. */
  async cancel(id: string): Promise<void> {
    const { fleet, ledger } = this.#shop;
    const hasSeenAlert = (await fleet.getTask(id)).undo === 'outstanding';
    ledger.effects.of(id).isRefundWanted ||= hasSeenAlert;

    const request = { params: { id }, body: { unlessJoined: !hasSeenAlert } };
    await fleet.cluster.call('cancelTask', request).catch(ignoreRefusal);
  }

  /** Retries a task that has failed or was cancelled, at any depth. */
  async retryById(afterRollback: boolean): Promise<void> {
    const { fleet, ledger } = this.#shop;
    const tasks = await this.listTasks();
    const ended = tasks.filter(({ state }) => state === 'failed' || state === 'cancelled');
    if (ended.length === 0) return;

    const { id } = this.#random.pick(ended);
    ledger.effects.of(id).isForcedOn ||= afterRollback;
    const request = { params: { id }, query: { afterRollback } };
    await fleet.cluster.call('retryTask', request).catch(ignoreRefusal);
  }

  retryAll(filter: object) {
    return this.#shop.fleet.cluster.call('retryTasks', { body: { filter } });
  }

  async act(): Promise<void> {
    const { fleet, ledger } = this.#shop;
    const random = this.#random;
    const rootId = random.pick(fleet.jobIds);
    const actions = {
      submit: () => this.submit(),
      cancel: () => this.cancel(random.pick([rootId, ...ledger.accounts.keys()])),
      retry: () => fleet.cluster.call('retryTask', { params: { id: rootId } }).catch(ignoreRefusal),
      retryById: () => this.retryById(random.chance(0.15)),
      retryAll: () => this.retryAll({ state: random.pick(['failed', 'cancelled']) }),
      crash: () => this.#shop.crash(random.pick(['v1', 'v2'])),
      failOver: () => fleet.failOver(),
      outage: () => {
        this.#shop.isDown = true;
        void fleet.sleep(10_000).then(() => Object.assign(this.#shop, { isDown: false }));
      },
    };
    const failOver = fleet.cluster.sim.managers.length > 1 ? 5 : 0;
    await actions[
      random.weighted({
        submit: 2,
        cancel: 4,
        retry: 1,
        retryById: 3,
        retryAll: 3,
        crash: 2,
        outage: 2,
        failOver,
      })
    ]();
  }
}

/** Plays one seed. Returns what went wrong, and how the tasks had ended before the final repair. */
export async function playSagas(seed: number) {
  const random = new SimRandom(seed, 'sagas');
  const shop = new Shop(random.fork('shop'));
  const { ledger } = shop;
  const releases = ['v1', 'v2', 'v3'].map((name) => [name, shop.createHandlers(name)]);
  // Three managers cost much more time, so only some seeds can have a failover.
  const managers = seed % 5 === 0 ? 3 : 1;
  const fleet = await Fleet.open(Object.fromEntries(releases), { managers });
  shop.fleet = fleet;
  const operator = new Operator(shop, random.fork('operator'));
  const reactions = random.fork('alarms');
  shop.onAlarm = (id) => {
    // The request may meet a failover.
    if (reactions.chance(0.5)) operator.cancel(id).catch(() => {});
  };

  const deployAt = random.between(0, ACTIONS - 1);
  for (let count = 0; count < ROOTS; count++) await operator.submit();
  for (let count = 0; count < ACTIONS; count++) {
    if (count === deployAt) await fleet.apply('v2');
    await fleet.elapse(random.between(0, 1200));
    await operator.act();
  }

  const settle = async (): Promise<TaskView[]> => {
    const isJob = ({ options }: { options: { kind: string } }) => options.kind === 'job';
    await fleet.until(() => ![...fleet.cluster.state.tasks.values()].some(isJob));
    fleet.cluster.sim.checkAll();
    const tasks = await operator.listTasks();
    for (const task of tasks) ledger.checkEnd(task);
    return tasks;
  };
  // Most tasks end only after the last action, so some retries by id come later.
  await settle();
  for (let count = 0; count < LATE_RETRIES; count++) await operator.retryById(false);
  const endings = (await settle()).map(({ state, undo, undoHeldBy }) =>
    undoHeldBy === undefined ? (undo ?? state) : 'held',
  );

  // Once everything works again, one retry or cancel must complete each outstanding undoing.
  shop.isRepaired = true;
  const mayRunBug = fleet.programs.includes('v2') || fleet.service.rollout.state !== 'complete';
  if (endings.includes('outstanding') || endings.includes('held')) {
    if (mayRunBug) await fleet.rollOut('v3', { update: { probation: false, minHealthyTime: 500 } });
    for (const { id, undo } of await operator.listTasks()) {
      if (undo === 'outstanding') await operator.cancel(id);
    }
    await operator.retryAll({ undo: 'outstanding' });
    await settle();
  }

  for (const { id, state, undo, result } of await operator.listTasks()) {
    ledger.expect(undo !== 'outstanding', id, `its undoing stays outstanding: ${result?.error}`);
    const parent = ledger.accounts.get(ledger.of(id).ancestors.at(-1) ?? '');
    const { startedBy, hasNoSteps, effects, kept } = ledger.of(id);
    if (!parent?.isUndoing || parent.mayBeKept(startedBy) || ledger.isForcedOn(id)) continue;
    const hasWorkLeft = state === 'succeeded' || kept.size > 0 || (hasNoSteps && effects.size > 0);
    const reversed = state === 'succeeded' ? parent.succeededChildren : parent.reversedChildren;
    ledger.expect(!hasWorkLeft || reversed.has(id), id, 'its parent has not undone its work');
  }

  await fleet.close();
  return {
    violations: [...ledger.violations, ...ledger.effects.violations],
    endings,
    timelyAlarms: ledger.timelyAlarms,
  };
}
