import type {
  Command,
  CommandBatch,
  CommandOf,
  Outcome,
  ReportItem,
} from '../../../src/model/command.ts';
import { FINISHED, type FullSpec, type FullTask } from '../../../src/model/task.ts';
import { EXPLICIT_LOST_ATTEMPTS } from '../../../src/model/tasks/attempts.ts';
import type { EncodedPayload } from '../../../src/model/tasks/payload.ts';
import { optionsOf, specOf, withOptions } from '../../../src/model/tasks/spec.ts';
import { decodeValue } from '../../../src/shared/payload.ts';
import { fail } from '../../support/simulated/failure.ts';
import { DatesChecker } from './dates.ts';

const HOUR_MS = 3_600_000;

interface End {
  readonly state: string;
  readonly result: string;
  readonly nodeId: string | null;
}

/** A submit whose input is text, with the encoding that the input had in the log. */
export type Submit = CommandOf<'submit'> & { readonly encoding?: string | undefined };

/** One task according to the log, tracked without using the code of `apply`. */
export interface Account {
  readonly id: string;
  readonly spec: string;
  readonly encoding: string | undefined;
  /** The JSON of the spec when it was last verified to equal `spec`, or '' before that. */
  specText: string;
  readonly submittedRevision: number;
  readonly submittedAt: number;
  /** Set once `updateTask` has changed it. */
  isUpdated: boolean;
  /** After its removal, its id must be remembered until this time. */
  rememberedUntil: number;
  state: FullTask['status']['state'];
  epoch: number;
  attempt: number;
  nodeId: string | null;
  /** The current epoch may still be reported on. */
  open: boolean;
  /**
   * The last attempt was lost, and made the task a suspect. `deaths` counts the first such loss, and
   * all later ones.
   */
  died: boolean;
  deaths: number;
  /** The number of consecutive lost attempts, up to the latest. */
  lostInARow: number;
  /** The cluster time at which the current attempt was assigned, if `died` was set then. */
  aloneSinceMs: number | null;
  /** How each attempt ended, by epoch, and on which node. */
  readonly ends: Map<number, End>;
  /** The record of the finished task, and its place in the order of finishing. */
  final: string | null;
  finishedSeq: number;
  /** The time of the latest retry in the task's record. */
  retriedAt: number;
  readonly atMostOnce: boolean;
  readonly exclusive: boolean;
  /** Its exclusive attempt was given up, and its lease has not been declared over yet. */
  revoked: boolean;
  /** The index of the block that removed the task when its retention expired. */
  forgottenAt: number | null;
}

export interface LedgerStats {
  submitted: number;
  existing: number;
  conflicts: number;
  assigned: number;
  completions: number;
  /** Attempts that their workers returned. */
  returned: number;
  /** Attempts that moved to another node at no cost. */
  rejected: number;
  superseded: number;
  unknown: number;
  repeatedEnds: number;
  losses: number;
  forgotten: number;
  deleted: number;
  updated: number;
  cancels: number;
  /**
   * `alone` counts attempts run in isolation after a worker died. `poisonous` counts tasks that
   * then killed their worker again.
   */
  alone: number;
  poisonous: number;
  timeouts: number;
  blocks: number;
}

const NEVER = Number.POSITIVE_INFINITY;

/**
 * Independent bookkeeping that checks every guarantee about tasks. Its inputs are committed blocks,
 * their outcomes and the changed records.
 */
export class Ledger {
  readonly dates = new DatesChecker();
  /** The epochs of prefetched attempts. */
  readonly #prefetched = new Set<number>();
  readonly #cancelledEpochs = new Set<number>();
  readonly accounts = new Map<string, Account>();
  /** For each task that has failed or was asked to cancel, the log index at which it came back. */
  readonly unsuccessfulUntil = new Map<string, number>();
  readonly stats: LedgerStats = {
    submitted: 0,
    existing: 0,
    conflicts: 0,
    assigned: 0,
    completions: 0,
    returned: 0,
    rejected: 0,
    superseded: 0,
    unknown: 0,
    repeatedEnds: 0,
    losses: 0,
    forgotten: 0,
    deleted: 0,
    updated: 0,
    cancels: 0,
    alone: 0,
    poisonous: 0,
    timeouts: 0,
    blocks: 0,
  };
  readonly #open = new Set<Account>();
  readonly #incarnations = new Map<string, string>();
  /** The nodes whose workers have announced their shutdown. */
  readonly #stopping = new Set<string | null>();
  /** The retained finished tasks, by finishedSeq. */
  readonly #finished = new Map<number, Account>();
  #epoch = 0;
  #session = 0;
  readonly #diedAt = new WeakMap<Account, number>();
  /** The losses in a row after which a crash makes a task a suspect. */
  readonly #suspectAfter = 2;
  #hasServices = false;
  #atMs = 0;
  /** A setClock command has corrected the date. */
  #corrected = false;

  /** Called before the block's changed records are passed to `record`. */
  block(block: CommandBatch, outcomes: readonly Outcome[], index: number): void {
    this.stats.blocks++;
    if (outcomes.length !== block.commands.length)
      fail(
        'apply',
        `block ${index} has ${block.commands.length} commands and ${outcomes.length} outcomes`,
      );
    // The time of a timeline's first block does not come from a clock.
    if (block.at < this.#atMs && block.commands[0]?.type !== 'beginTimeline')
      fail(
        'time',
        `block ${index} has time ${block.at}, earlier than a previous block's ${this.#atMs}`,
      );

    // All managers were down for so long that suspects no longer need to run alone.
    if (this.#atMs > 0 && block.at - this.#atMs > HOUR_MS)
      for (const account of this.accounts.values()) account.died = false;

    this.#atMs = Math.max(this.#atMs, block.at);
    this.dates.beginBlock(this.#atMs);
    for (let at = 0; at < outcomes.length; at++)
      this.#command(block.commands[at] as Command, outcomes[at] as Outcome, index);
  }

  #command(command: Command, outcome: Outcome, index: number): void {
    this.dates.command(command, outcome);
    this.#hasServices ||= command.type === 'reconcileService';
    switch (command.type) {
      case 'submit': {
        this.#submit(command, outcome, index);
        return;
      }
      case 'runSchedule':
      case 'catchUpSchedule':
      case 'triggerSchedule':
        if (outcome.code !== 'scheduleRun') return;
        for (const task of outcome.submitted)
          this.#submit(
            { type: 'submit', task },
            { code: 'submitted', taskId: task.id, state: 'pending', revision: outcome.revision },
            index,
          );
        return;
      case 'assign':
        this.#assign(command, outcome, index);
        return;
      case 'report': {
        if (outcome.code !== 'reported') return;
        if (outcome.verdicts.length !== command.items.length)
          fail(
            'apply',
            `block ${index}: ${command.items.length} reports, ${outcome.verdicts.length} verdicts`,
          );
        for (let at = 0; at < command.items.length; at++)
          this.#report(
            command.items[at] as ReportItem,
            outcome.verdicts[at] as string,
            command.nodeId,
            index,
          );
        return;
      }
      case 'registerNode':
        this.#register(command, outcome, index);
        return;
      case 'loseNode':
      case 'removeNode':
        // Removal of a node by an operator does not make its tasks suspects.
        if (outcome.code === 'ok')
          this.#close(
            (account) => account.nodeId === command.nodeId,
            'lost',
            command.type === 'loseNode' ? 2 : NEVER,
          );
        return;
      case 'purge':
        this.#purge(command, outcome, index);
        return;
      case 'deleteTask':
      case 'updateTask': {
        if (outcome.code !== 'ok') return;
        const account = this.accounts.get(command.taskId);
        if (account === undefined || account.forgottenAt !== null || account.open)
          fail('records', `block ${index} accepts ${command.type} of ${command.taskId}`);

        if (command.type === 'updateTask') account.isUpdated = true;
        else this.#forget(account, command.retryWindowMs, index);
        this.stats[command.type === 'updateTask' ? 'updated' : 'deleted']++;
        return;
      }
      case 'retry': {
        if (outcome.code !== 'ok' && outcome.code !== 'taskFinished') return;
        const account = this.accounts.get(command.taskId);
        if (account === undefined || account.forgottenAt !== null)
          fail(
            'retries',
            `block ${index} handles a retry of ${command.taskId}, which does not exist`,
          );
        if (account.final === null) return;

        if ((outcome.code === 'ok') === (account.state === 'succeeded'))
          fail(
            'retries',
            `block ${index} answers ${outcome.code} to a retry of ${account.id}, which is ${account.state}`,
          );
        if (outcome.code === 'ok') reopen(account);
        return;
      }
      case 'cancel':
        if (outcome.code !== 'ok') return;
        this.stats.cancels++;
        this.#cancelledEpochs.add(this.accounts.get(command.taskId)?.epoch ?? 0);
        if (command.force === true)
          this.#close(({ id }) => id === command.taskId, 'cancelled', NEVER);
        return;
      case 'expireLease': {
        const account = this.accounts.get(command.taskId);
        if (outcome.code === 'ok' && account !== undefined) account.revoked = false;
        return;
      }
      case 'setClock':
        this.#corrected = true;
        return;
      case 'timeoutAttempt':
        if (outcome.code !== 'ok') return;
        this.stats.timeouts++;
        return;
      default:
    }
  }

  #assign(command: CommandOf<'assign'>, outcome: Outcome, index: number): void {
    if (outcome.code !== 'assigned') return;
    for (let at = 0; at < command.pairs.length; at++) {
      const pair = command.pairs[at] as { taskId: string; nodeId: string };
      const epoch = outcome.epochs[at] as number;
      if (epoch === 0) continue;

      if (epoch <= this.#epoch)
        fail(
          'epochs only grow',
          `block ${index} gives epoch ${epoch} to ${pair.taskId}, but epoch ${this.#epoch} was already issued`,
        );
      this.#epoch = epoch;

      const account = this.accounts.get(pair.taskId);
      if (account === undefined)
        fail('assignment', `block ${index} assigns ${pair.taskId}, which was never submitted`);
      if (FINISHED.has(account.state))
        fail('one completion', `block ${index} assigns ${pair.taskId}, which is ${account.state}`);
      if (account.open || account.revoked)
        fail(
          'assignment',
          `block ${index} assigns ${pair.taskId} while its attempt with epoch ${account.epoch} is still open`,
        );

      this.stats.assigned++;
      if (command.pairs[at]?.prefetched) this.#prefetched.add(epoch);
      this.#checkIsolation(account, pair.nodeId, index);
      account.epoch = epoch;
      account.nodeId = pair.nodeId;
      account.open = true;
      this.#open.add(account);
      account.state = 'assigned';
    }
  }

  #register(command: CommandOf<'registerNode'>, outcome: Outcome, index: number): void {
    if (outcome.code !== 'registered') return;
    if (outcome.session < this.#session)
      fail(
        'sessions only grow',
        `block ${index} gives session ${outcome.session} after ${this.#session}`,
      );
    this.#session = Math.max(this.#session, outcome.session);

    const keep = new Set(outcome.keep.map((held) => `${held.taskId} ${held.epoch}`));
    for (const held of outcome.keep) {
      const account = this.accounts.get(held.taskId);
      if (
        account === undefined ||
        account.epoch !== held.epoch ||
        !account.open ||
        account.nodeId !== command.nodeId
      )
        fail(
          'stale report',
          `block ${index} lets ${command.nodeId} keep epoch ${held.epoch} of ${held.taskId}, which is not its current attempt`,
        );
    }

    // If the same worker process registers again, assignments still in transit to it are not
    // lost.
    const isSameProcess = this.#incarnations.get(command.nodeId) === command.incarnation;
    this.#incarnations.set(command.nodeId, command.incarnation);
    const isLost = (account: Account): boolean =>
      account.nodeId === command.nodeId &&
      !keep.has(`${account.id} ${account.epoch}`) &&
      !(isSameProcess && account.state === 'assigned');
    this.#close(isLost, 'lost', isSameProcess ? NEVER : this.#suspectAfter);

    if (command.stopping) this.#stopping.add(command.nodeId);
    else this.#stopping.delete(command.nodeId);
  }

  #purge(command: CommandOf<'purge'>, outcome: Outcome, index: number): void {
    // Handled here rather than in `record`, because the same block may reuse the id.
    if (outcome.code !== 'ok') return;
    for (const [seq, account] of this.#finished) {
      if (seq > command.upTo && command.seqs?.includes(seq) !== true) continue;
      this.#finished.delete(seq);
      if (
        account.finishedSeq === seq &&
        account.forgottenAt === null &&
        command.actor === undefined
      ) {
        const { finishedAt } = JSON.parse(account.final as string) as { finishedAt: number };
        if (finishedAt + (command.retryWindowMs ?? 0) > this.#atMs)
          fail('retention', `block ${index} purges ${account.id} within the retry window`);
      }
      // A retried task has, or will have, a different finishedSeq.
      if (account.finishedSeq === seq) this.#forget(account, command.retryWindowMs ?? 0, index);
    }
  }

  /** Checks that a task that is suspected of killing its worker runs alone, for at least 5 s. */
  #checkIsolation(account: Account, nodeId: string, index: number): void {
    // A node with instances never empties, so a suspect may wait out its quarantine of a minute.
    const waitedMs = this.#atMs - (this.#diedAt.get(account) ?? 0);
    if (this.#hasServices && waitedMs + 5000 > 60_000) account.died = false;

    for (const other of this.#open) {
      if (other.nodeId !== nodeId) continue;
      if (account.died)
        fail(
          'suspects run alone',
          `block ${index} places ${account.id}, which is suspected of killing a worker, together with ${other.id} on ${nodeId}`,
        );
      if (other.aloneSinceMs !== null && this.#atMs - other.aloneSinceMs < 5000)
        fail(
          'suspects run alone',
          `block ${index} places ${account.id} on ${nodeId} together with ${other.id}, which is suspected of killing a worker`,
        );
    }

    account.aloneSinceMs = account.died ? this.#atMs : null;
    if (account.died) this.stats.alone++;
  }

  /**
   * Ends attempts without a report. A task lost `suspectAfter` times in a row is suspected of
   * killing its workers.
   */
  #close(
    shouldClose: (account: Account) => boolean,
    state: 'lost' | 'cancelled',
    suspectAfter: number,
  ): void {
    for (const account of this.#open) {
      if (!shouldClose(account)) continue;
      const isFree =
        suspectAfter !== NEVER && this.#stopping.has(account.nodeId) && !account.atMostOnce;
      this.#end(account, {
        state: isFree ? 'released' : state,
        result: '',
        nodeId: account.nodeId,
      });
      account.revoked = account.exclusive;

      // Nobody knows whether it had started, so it begins no row of losses.
      if (this.#prefetched.has(account.epoch) && account.state === 'assigned')
        account.lostInARow = 0;
      if (state === 'lost') this.stats.losses++;

      const isSuspected = account.lostInARow >= suspectAfter;
      // A released attempt ends the row of losses, but not the quarantine.
      const wasSuspected = account.deaths > 0 && account.lostInARow > 0 && suspectAfter !== NEVER;
      if (isSuspected || wasSuspected) account.deaths++;
      if (!isSuspected) continue;
      account.died = true;
      this.#diedAt.set(account, this.#atMs);
    }
  }

  #forget(account: Account, retryWindowMs: number, index: number): void {
    if (account.forgottenAt !== null) return;
    account.forgottenAt = index;
    this.dates.forget(account.id);
    if (account.submittedAt + retryWindowMs > this.#atMs)
      account.rememberedUntil = account.submittedAt + retryWindowMs;
    this.stats.forgotten++;
  }

  #submit(command: Submit, outcome: Outcome, index: number): void {
    const id = command.task.id;
    const spec = canonicalSpec(command.task);
    const known = this.accounts.get(id);
    // An id may be remembered for longer than it must.
    const alive =
      known !== undefined &&
      (known.forgottenAt === null ||
        known.rememberedUntil > (outcome.code === 'submitted' ? this.#atMs : 0));

    if (outcome.code === 'submitted') {
      if (alive)
        fail(
          'idempotent submit',
          `block ${index} creates ${id} again; it was already submitted at revision ${known.submittedRevision}`,
        );

      this.stats.submitted++;
      this.dates.submitted(command.task);
      this.accounts.set(id, {
        id,
        spec,
        encoding: command.encoding,
        specText: '',
        submittedRevision: index,
        submittedAt: this.#atMs,
        isUpdated: false,
        rememberedUntil: 0,
        state: 'pending',
        epoch: 0,
        attempt: 0,
        nodeId: null,
        open: false,
        died: false,
        deaths: 0,
        lostInARow: 0,
        aloneSinceMs: null,
        ends: new Map(),
        final: null,
        finishedSeq: 0,
        retriedAt: 0,
        // A task with one attempt may still run again after a loss, if it names `maxLostAttempts`.
        atMostOnce:
          command.task.options.maxAttempts === 1 &&
          (command.task.options.explicitMask & EXPLICIT_LOST_ATTEMPTS) === 0,
        exclusive: command.task.options.exclusive,
        revoked: false,
        forgottenAt: null,
      });
    } else if (outcome.code === 'existing') {
      if (outcome.taskId !== id) return;
      this.stats.existing++;
      if (!alive)
        fail(
          'idempotent submit',
          `block ${index} reports that ${id} already exists, but it does not`,
        );
      else if (
        known.spec !== spec &&
        (!this.#corrected || withoutDates(known.spec) !== withoutDates(spec))
      )
        fail(
          'idempotent submit',
          `block ${index} treats a different task as a resubmission of ${id}`,
        );
    } else if (outcome.code === 'taskConflict') {
      this.stats.conflicts++;
      // EXCUSE(other-encoding): `apply` never decompresses, so it leaves this case to the API.
      const isLeftToApi =
        outcome.otherInputAt !== undefined && known?.encoding !== command.encoding;
      if (!alive)
        fail(
          'idempotent submit',
          `block ${index} reports a conflict for ${id}, but the id is free`,
        );
      else if (known.spec === spec && !isLeftToApi)
        fail(
          'idempotent submit',
          `block ${index} reports a conflict for ${id}, but the existing task is identical`,
        );
    }
  }

  #report(item: ReportItem, verdict: string, nodeId: string, index: number): void {
    if (verdict === 'superseded') {
      this.stats.superseded++;
      // The first write of a task that was cancelled before it began ends its attempt.
      if (item.state === 'running' && item.write && this.#cancelledEpochs.has(item.epoch))
        this.#close(({ epoch }) => epoch === item.epoch, 'cancelled', NEVER);
      return;
    }
    if (verdict === 'unknown') {
      this.stats.unknown++;
      return;
    }

    const account = this.accounts.get(item.taskId);
    if (account === undefined)
      fail(
        'reports',
        `block ${index} accepts a report on ${item.taskId}, which was never submitted`,
      );

    const before = account.ends.get(item.epoch);
    if (before !== undefined) {
      // A report may be repeated if its response was lost. Only a matching report may be accepted,
      // and it has no effect.
      if (before.state !== item.state || before.nodeId !== nodeId)
        fail(
          'one completion',
          `block ${index} accepts ${item.state} of ${item.taskId} from ${nodeId} under epoch ${item.epoch}, which ended ${before.state} on ${before.nodeId}`,
        );
      this.stats.repeatedEnds++;
      return;
    }

    if (account.epoch !== item.epoch)
      fail(
        'stale report',
        `block ${index} accepts ${item.state} of ${item.taskId} under epoch ${item.epoch}; ${account.epoch} is the current one`,
      );
    if (account.nodeId !== nodeId)
      fail(
        'stale report',
        `block ${index} accepts ${item.state} of ${item.taskId} from ${nodeId}, but the attempt was assigned to ${account.nodeId}`,
      );
    if (!account.open)
      fail(
        'stale report',
        `block ${index} accepts ${item.state} of ${item.taskId} under epoch ${item.epoch}, which has already ended`,
      );

    if (item.state === 'running') {
      if (account.state === 'assigned') account.state = 'running';
      return;
    }

    const state = item.lease === 'expired' ? 'lost' : item.state;
    this.#end(account, { state, result: canonical(item.result), nodeId });
    account.revoked = item.lease === 'held';
    this.stats.completions++;
    if (item.state === 'released') this.stats.returned++;
  }

  #end(account: Account, end: End): void {
    account.ends.set(account.epoch, end);
    account.open = false;
    account.died = false;
    account.lostInARow = end.state === 'lost' ? account.lostInARow + 1 : 0;
    this.#open.delete(account);
  }

  /**
   * Called for every task whose record changed in block `index`, after `apply`. `task` is null if
   * it was removed.
   */
  record(id: string, task: FullTask | null, index: number): void {
    const account = this.accounts.get(id);
    if (account === undefined)
      fail('records', `block ${index} leaves a record of ${id}, which was never submitted`);
    if (task === null) {
      if (account.forgottenAt !== null) return;
      fail('acknowledged is never lost', `block ${index} drops ${id}, which is ${account.state}`);
    }
    if (account.forgottenAt !== null)
      fail('records', `block ${index} brings ${id} back, forgotten at ${account.forgottenAt}`);

    // This compares the times, and the rest of the spec is compared below.
    this.dates.record(task, index);
    const specText = JSON.stringify(specOf(task));
    if (specText !== account.specText) {
      const spec = canonicalSpec(
        withOptions(task, (account.isUpdated ? task.status.original : null) ?? {}),
      );
      if (withoutDates(spec) !== withoutDates(account.spec))
        fail('acknowledged is never lost', `block ${index} changes the spec of ${id}`);
      account.specText = specText;
    }

    if (task.status.retriedAt !== account.retriedAt) {
      // The task may have finished and been retried in the same block.
      reopen(account);
      account.retriedAt = task.status.retriedAt;
    }
    if (account.final !== null) {
      if (canonical(task) !== account.final)
        fail(
          'one completion',
          `block ${index} changes the record of ${id}, which is ${account.state}`,
        );
      return;
    }

    this.#checkAttempts(account, task, index);
    this.#checkTransition(account, task, index);
    this.#checkResult(account, task, index);

    const { state, cancelRequested, prefetchCancel } = task.status;
    const isBeingCancelled = !FINISHED.has(state) && (cancelRequested || prefetchCancel !== null);
    if (state === 'failed' || state === 'cancelled' || isBeingCancelled)
      this.unsuccessfulUntil.set(id, NEVER);
    else if (this.unsuccessfulUntil.get(id) === NEVER) this.unsuccessfulUntil.set(id, index);
    account.state = task.status.state;
    account.attempt = task.status.attempt;
    if (!FINISHED.has(task.status.state)) return;

    account.final = canonical(task);
    account.finishedSeq = task.status.finishedSeq;
    if (this.#finished.has(task.status.finishedSeq))
      fail(
        'records',
        `block ${index} finishes ${id} with finishedSeq ${task.status.finishedSeq}, which was already used`,
      );
    this.#finished.set(task.status.finishedSeq, account);
  }

  #checkAttempts(account: Account, task: FullTask, index: number): void {
    const { id } = account;
    if (task.status.epoch < account.epoch)
      fail(
        'epochs only grow',
        `block ${index} lowers the epoch of ${id} from ${account.epoch} to ${task.status.epoch}`,
      );
    if (task.status.epoch > account.epoch)
      fail(
        'epochs only grow',
        `block ${index} gives ${id} epoch ${task.status.epoch} outside of an assignment`,
      );

    const outcome = task.status.attempts.at(-1)?.outcome;
    if (outcome === 'rejected' && account.state !== 'pending') this.stats.rejected++;
    const refundedAttempts =
      account.ends.get(account.epoch)?.state === 'released' || outcome === 'rejected' ? 1 : 0;
    if (task.status.attempt < account.attempt - refundedAttempts)
      fail('records', `block ${index} lowers the attempt count of ${id} to ${task.status.attempt}`);
    if (
      refundedAttempts === 1 &&
      outcome !== 'postponed' &&
      task.status.state === 'pending' &&
      task.status.backoffUntil > this.#atMs
    )
      fail(
        'records',
        `block ${index} makes ${id} back off until ${task.status.backoffUntil}, although its worker returned the attempt`,
      );
    if (
      task.status.attempt - (account.atMostOnce ? 0 : task.status.lostAttempts) >
      task.options.maxAttempts
    )
      fail(
        'records',
        `block ${index} gives ${id} attempt ${task.status.attempt} of ${task.options.maxAttempts}`,
      );
  }

  #checkTransition(account: Account, task: FullTask, index: number): void {
    const { id } = account;
    const held = task.status.state === 'assigned' || task.status.state === 'running';
    if (account.revoked && !held)
      fail('exclusive attempts never overlap', `block ${index} ends ${id} before its lease`);
    if (held && !account.open && !account.revoked)
      fail(
        'records',
        `block ${index} leaves ${id} ${task.status.state} under epoch ${task.status.epoch}, which has already ended`,
      );
    if (!held && account.open)
      fail(
        'records',
        `block ${index} moves ${id} from ${account.state} to ${task.status.state}, although epoch ${account.epoch} has not ended`,
      );
    if (task.status.state === 'assigned' && account.state === 'running')
      fail(
        'records',
        `block ${index} moves ${id} back from running to assigned within epoch ${task.status.epoch}`,
      );
  }

  #checkResult(account: Account, task: FullTask, index: number): void {
    const { id } = account;
    if (task.status.result?.error?.startsWith('poisonous: ') === true) {
      this.stats.poisonous++;
      if (account.deaths < 2)
        fail(
          'suspects run alone',
          `block ${index} stops ${id} as poisonous after ${account.deaths} deaths of its workers`,
        );
    }

    if (task.status.state === 'succeeded') {
      const end = account.ends.get(task.status.epoch);
      if (end?.state !== 'succeeded')
        fail(
          'one completion',
          `block ${index} finishes ${id} as succeeded under epoch ${task.status.epoch} without an accepted report`,
        );
      else if (canonical(task.status.result) !== end.result)
        fail(
          'one completion',
          `block ${index} finishes ${id} with a result that differs from the reported one`,
        );
    }
  }
}

/** Resets the account of a retried task. Its epochs are kept. */
function reopen(account: Account): void {
  account.final = null;
  account.finishedSeq = 0;
  account.attempt = 0;
  account.died = false;
  account.deaths = 0;
  account.lostInARow = 0;
  if (FINISHED.has(account.state)) account.state = 'pending';
}

/**
 * Masks the dates in a spec. After a clock correction, the same date maps to a different cluster
 * time.
 */
const withoutDates = (spec: string): string =>
  spec.replace(/"(runAt|startDeadline|deadline)":[1-9]\d*/g, '"$1":1');

const canonicalSpec = (spec: FullSpec): string =>
  canonical({
    ...optionsOf(spec),
    correctedMs: undefined,
    id: spec.id,
    // As in a request.
    run:
      spec.run.type === 'handler'
        ? { ...spec.run, input: toValue(spec.input) as unknown }
        : spec.run,
  });

/** JSON with sorted keys, so that equal values give equal text. */
export function canonical(value: unknown): string {
  if (value === null || typeof value !== 'object') return JSON.stringify(value);
  if (Array.isArray(value))
    return `[${value.map((part) => (part === undefined ? 'null' : canonical(part))).join()}]`;

  const parts: string[] = [];
  for (const key of Object.keys(value).sort()) {
    const part = (value as Record<string, unknown>)[key];
    if (part !== undefined) parts.push(`${JSON.stringify(key)}:${canonical(part)}`);
  }
  return `{${parts.join()}}`;
}

/** Only the runs of schedules come with a payload, which has its data in base64. */
const toValue = (input: FullSpec['input']): unknown =>
  typeof input === 'string' ? JSON.parse(input) : decodeValue(input as EncodedPayload);
