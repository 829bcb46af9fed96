import type { CommandBatch, Outcome } from '../../../src/model/command.ts';
import type { Event } from '../../../src/model/event.ts';
import { type QueuePatch, queueOf } from '../../../src/model/queue.ts';
import type { TaskSpec } from '../../../src/model/task.ts';
import type { Versioned } from '../../../src/model/versions.ts';
import { fail } from '../../support/simulated/failure.ts';
import { SharedGroupChecker } from './shared-groups.ts';

/** A queue, or one of its groups. */
interface Account {
  readonly active: Set<string>;
  /** In order of submission. */
  readonly unfinished: Set<string>;
  /** The times of the starts under the current rate limit. */
  starts: number[];
}

/**
 * Checks the limits and the order of queues from the committed commands and their events, without
 * the counters of the state. Settings must be replaced as a whole, by a command with an actor.
 */
export class QueueChecker {
  readonly stats = { atConcurrency: 0, atRate: 0, ordered: 0, shared: 0, sharedGroups: 0 };
  readonly #specs = new Map<string, TaskSpec>();
  readonly #settings = new Map<string, QueuePatch>();
  /** By queue, then by group; null for the whole queue. */
  readonly #accounts = new Map<string, Map<string | null, Account>>();
  /** The settings of this batch that no event has announced yet. */
  readonly #upcoming: QueuePatch[] = [];
  readonly #sharedGroups = new SharedGroupChecker(this.#settings);
  #nowMs = 0;

  /** Called before the events of the batch. */
  batch({ at, commands }: CommandBatch, outcomes: readonly Outcome[], state: Versioned): void {
    this.#sharedGroups.batch(state);
    this.#nowMs = Math.max(this.#nowMs, at);
    commands.forEach((command, index) => {
      const outcome = outcomes[index] as Outcome;
      if (command.type === 'submit' && outcome.code === 'submitted')
        this.#specs.set(command.task.id, command.task);
      if (outcome.code === 'scheduleRun')
        for (const spec of outcome.submitted) this.#specs.set(spec.id, spec);
      if (command.type === 'upsertQueue' && outcome.code === 'ok')
        this.#upcoming.push(command.settings);
    });
  }

  event(event: Event): void {
    const { kind, action, id, before, after } = event;
    this.#sharedGroups.event(event);
    if (action === 'upsertQueue') this.#configure(id, this.#upcoming.shift() as QueuePatch);
    if (action === 'resetQueue') this.#configure(id, {});

    const spec = this.#specs.get(id);
    if (kind !== 'task' || spec === undefined || before === after || after === 'running') return;

    for (const group of [null, spec.own.group]) {
      const account = this.#getAccount(queueOf(spec), group);
      account.active.delete(id);
      if (after === 'assigned') this.#start(spec, group, account);
      else if (after === 'pending') account.unfinished.add(id);
      else account.unfinished.delete(id);
    }
  }

  #start(spec: TaskSpec, group: string | null, { active, unfinished }: Account): void {
    const settings = this.#settings.get(queueOf(spec));
    const subject = `${spec.id} starts in ${queueOf(spec)}, group ${group},`;

    if (group !== null && settings?.ordered === true) {
      const [first] = [...active, ...unfinished];
      if (first !== spec.id) fail('order', `${subject} before ${first} has finished`);
      if (unfinished.size > 1) this.stats.ordered++;
    }

    active.add(spec.id);
    if (group !== null) {
      for (const owner of this.#sharedGroups.start(subject, queueOf(spec), group))
        this.#chargeGroup(`${subject} under the limit of ${owner},`, owner, group);
      return;
    }

    this.#chargeQueue(subject, queueOf(spec));
    if (settings?.limitedBy == null) return;
    this.#chargeQueue(`${subject} under the limit of ${settings.limitedBy},`, settings.limitedBy);
    this.stats.shared++;
  }

  #chargeGroup(subject: string, owner: string, group: string): void {
    const counted = this.#sharedGroups.listCounted(owner);
    const active = counted.reduce(
      (sum, name) => sum + this.#getAccount(name, group).active.size,
      0,
    );
    const limits = getLimits(this.#settings.get(owner), group);
    this.#charge(subject, limits, active, this.#getAccount(owner, group).starts);
    if (counted.length > 1 && (limits.concurrency ?? limits.rateLimit) != null)
      this.stats.sharedGroups++;
  }

  /** The limits of a queue count its own attempts, and those of the queues that name it. */
  #chargeQueue(subject: string, queue: string): void {
    const sharers = [...this.#settings].filter(([, { limitedBy }]) => limitedBy === queue);
    const active = [queue, ...sharers.map(([name]) => name)]
      .map((name) => this.#getAccount(name, null).active.size)
      .reduce((sum, size) => sum + size);
    const limits = getLimits(this.#settings.get(queue), null);
    this.#charge(subject, limits, active, this.#getAccount(queue, null).starts);
  }

  #charge(
    subject: string,
    { concurrency, rateLimit }: ReturnType<typeof getLimits>,
    active: number,
    starts: number[],
  ): void {
    if (active > (concurrency ?? active))
      fail('limits', `${subject} as one of ${active}; the concurrency is ${concurrency}`);
    if (active === concurrency) this.stats.atConcurrency++;

    if (rateLimit == null) return;
    const { max, per, burst } = rateLimit;
    starts.push(this.#nowMs);
    starts.forEach((at, index) => {
      const count = starts.length - index;
      const ms = this.#nowMs - at;
      const allowed = burst === null ? max * (1 + Math.floor(ms / per)) : burst + (ms * max) / per;
      const spare = allowed - count;
      if (spare < -1e-6)
        fail('limits', `${subject} as one of ${count} in ${ms} ms: ${JSON.stringify(rateLimit)}`);
      if (spare < 1 && count > 1) this.stats.atRate++;
    });
  }

  #configure(queue: string, settings: QueuePatch): void {
    for (const [group, account] of this.#accounts.get(queue) ?? []) {
      const [before, after] = [this.#settings.get(queue), settings].map((each) =>
        JSON.stringify(getLimits(each, group).rateLimit),
      );
      if (before !== after) account.starts = [];
    }
    this.#settings.set(queue, settings);

    for (const [name, { limitedBy }] of this.#settings) {
      if (limitedBy != null && this.#settings.get(limitedBy)?.limitedBy != null)
        fail('limits', `${name} is limited by ${limitedBy}, which names a queue itself`);
    }
  }

  #getAccount(queue: string, group: string | null): Account {
    const groups = this.#accounts.get(queue) ?? new Map<string | null, Account>();
    const account = groups.get(group) ?? { active: new Set(), unfinished: new Set(), starts: [] };
    this.#accounts.set(queue, groups.set(group, account));
    return account;
  }
}

function getLimits(settings: QueuePatch | undefined, group: string | null) {
  const own = group === null ? settings : settings?.groupLimits?.[group];
  const usual = group === null || group === '' ? null : settings?.perGroup;
  return {
    concurrency: own?.concurrency ?? usual?.concurrency,
    rateLimit: own?.rateLimit ?? usual?.rateLimit,
  };
}
