import type { Effects } from '../../../raft/effects.ts';
import type { Entry, SnapshotMeta } from '../../../raft/entry.ts';
import type { WriteSeq } from '../../../raft/ids.ts';
import { decodeConfiguration, type Raft } from '../../../raft/index.ts';
import { backlogBytes } from '../../cluster/state/usage.ts';
import type { MonotonicTime } from '../../model/time.ts';
import { type DiskSpace, safeWriteRate } from '../shared/disk-space.ts';
import type { ApplyDelay } from './apply-delay.ts';
import type { PartsContext } from './context.ts';
import type { GroupCommit, StateWrite } from './group-commit.ts';
import { type HeartbeatDelay, isLongAppend } from './leader/heartbeat-delay.ts';
import type { LeaderRole } from './leader/role.ts';
import type { Proposals } from './proposals.ts';
import type { Reads } from './reads.ts';
import type { SnapshotStats } from './snapshots/host.ts';
import type { SnapshotSender } from './snapshots/sender.ts';
import type { StateMachine } from './state-machine.ts';
import { hasTooManyTexts } from './state-writer.ts';
import type { Verifier } from './verifier.ts';
import type { Waiters } from './waiters.ts';
import { ApplyPacer } from './write-pacer.ts';

/** No entry is applied while more than this many bytes of payloads are waiting to be written. */
const MAX_UNFLUSHED_BYTES = 32 << 20;

export interface EffectRunnerOptions extends PartsContext {
  readonly disk: () => DiskSpace | null;
  readonly machine: StateMachine;
  readonly applyDelay: ApplyDelay;
  readonly groupCommit: GroupCommit;
  readonly heartbeatDelay: HeartbeatDelay;
  readonly proposals: Proposals;
  readonly reads: Reads;
  readonly snapshotSender: SnapshotSender;
  readonly snapshotStats: SnapshotStats;
  readonly waiters: Waiters;
  readonly verifier: Verifier;
  readonly role: LeaderRole;
}

/** Executes the Raft core's effects: writes, messages, snapshots, reads and committed entries. */
export class EffectRunner {
  readonly #options: EffectRunnerOptions;
  readonly #pacer = new ApplyPacer();

  constructor(options: EffectRunnerOptions) {
    this.#options = options;
  }

  run(raft: Raft, effects: Effects): void {
    const { machine, applyDelay, groupCommit, transport, counters, snapshotSender } = this.#options;
    const { proposals, reads, storage, step, fail, heartbeatDelay, clock } = this.#options;

    for (const write of effects.writes) {
      if (write.snapshot !== null) machine.replacing = write.snapshot;
      groupCommit.push(write);
    }

    for (const message of effects.send) transport.send(message);
    if (effects.send.some(isLongAppend)) heartbeatDelay.recordLongAppend(clock.nowMs());
    counters.messagesSent += effects.send.length;
    // PERF: flush messages before the write starts and entries are applied, because a commit waits
    // for the other managers' disks. A leader whose own disk is busy does not flush, so that more
    // messages can be sent together.
    const isAboutToWrite = effects.writes.length > 0 && !groupCommit.busy;
    const shouldFlush = !raft.isLeader || isAboutToWrite;
    if (effects.send.length > 0 && shouldFlush) transport.flush();
    groupCommit.startWrite();

    for (const { to, term } of effects.snapshots) snapshotSender.send(to, term);
    for (const { index, term } of effects.rejected) proposals.abandonEntry(index, term);
    for (const entry of effects.apply) {
      machine.queued.push(entry);
      applyDelay.onCommitted(entry);
    }
    for (const { context, granted, index } of effects.reads)
      reads.onResponse(context, granted, index);
    reads.applied(machine.index);

    for (const { id, from, to, maxBytes } of effects.fetch) {
      storage
        .readEntries(from, to, maxBytes)
        .then((entries) => step({ type: 'fetched', id, entries }), fail);
    }
  }

  /**
   * Reports a durable write to the core and to the parts that wait for it. An argument is null if
   * the write did not contain that part. `seq` numbers the last of the core's write requests.
   */
  onWritten(
    seq: WriteSeq | null,
    snapshot: SnapshotMeta | null,
    state: StateWrite | null,
    compacted: SnapshotMeta | null,
  ): void {
    const { machine, verifier, step, wake } = this.#options;
    if (seq !== null) step({ type: 'persisted', seq });
    if (state !== null) machine.writer.written(state);
    if (state?.isCheckpoint === true) verifier.hashStoredState(state.applied.index);
    // The core is not told of a compaction while a snapshot is being installed, because the
    // snapshot compacts the log further anyway.
    if (compacted !== null && machine.replacing === null)
      step({ type: 'compacted', meta: compacted });
    if (snapshot !== null) this.#loadSnapshot(snapshot);
    wake();
  }

  /** Loads an installed snapshot. Committed entries wait meanwhile. */
  #loadSnapshot(meta: SnapshotMeta): void {
    const { machine, proposals, reads, snapshotStats, waiters } = this.#options;
    const { members, logger, isAlive, wake, fail } = this.#options;
    machine.replace(meta).then(() => {
      if (!isAlive()) return;

      const { state } = machine;
      snapshotStats.installed += 1;
      members.learnCommitted(meta.index, meta.configuration);
      proposals.skippedTo(meta.index);
      waiters.stateReplaced(state);

      logger.log('info', 'the state was replaced by a snapshot from the leader', {
        index: meta.index,
        tasks: state.tasks.size,
        nodes: state.nodes.size,
      });
      reads.applied(machine.index);
      wake();
    }, fail);
  }

  /**
   * Whether the core may hand out further committed entries. A backlog stays in the core, which can
   * drop it from memory. Entries that only wait for the tick are no backlog.
   */
  get acceptsEntries(): boolean {
    const { machine, applyDelay } = this.#options;
    return machine.queued.isEmpty() || applyDelay.isDelaying;
  }

  /**
   * Applies committed entries until `deadline`, and at least one unless the disk is behind or the
   * entries wait for the tick. Returns whether it did any work.
   */
  applyQueued(raft: Raft, deadline: MonotonicTime): boolean {
    const { machine, applyDelay, waiters, reads, role, clock } = this.#options;
    if (machine.replacing !== null) return false;

    const { writer } = machine;
    // After a `verify` entry, the state must be captured at exactly that entry (a *checkpoint*), so
    // that the managers can compare it. No further entry is applied until then.
    if (writer.needsCheckpoint) {
      writer.takeCheckpoint(machine.state, machine.index, machine.term);
      return true;
    }

    if (machine.queued.isEmpty()) {
      applyDelay.onAllApplied();
      return false;
    }
    if (applyDelay.isDelaying) return false;

    // Only followers pace applying. A leader paces its proposals instead.
    const isPaced = role.leadership === null;
    const indexBefore = machine.index;

    while (!this.#mustWaitForDisk(isPaced)) {
      // Tasks that leave the backlog are written again, so the pacer counts their bytes.
      const backlog = backlogBytes(machine.state);
      this.#applyEntry(raft, machine.queued.shift() as Entry);
      if (isPaced) this.#pacer.add(backlog - backlogBytes(machine.state));

      if (machine.queued.isEmpty() || writer.needsCheckpoint || clock.nowMs() >= deadline) break;
    }
    if (machine.index === indexBefore) return false;

    raft.step({ type: 'applied', index: machine.index });
    reads.applied(machine.index);
    waiters.events.wake();
    return true;
  }

  #mustWaitForDisk(isPaced: boolean): boolean {
    const { machine, clock, disk } = this.#options;
    if (machine.state.payloads.unflushedBytes > MAX_UNFLUSHED_BYTES) return true;
    // The inputs, labels and headers of tasks also take memory until they are written.
    if (hasTooManyTexts(machine.state)) return true;
    return isPaced && !this.#pacer.isOpen(clock.nowMs(), safeWriteRate(disk()));
  }

  #applyEntry(raft: Raft, entry: Entry): void {
    const { machine, members, proposals, waiters, role, verifier, isRunning } = this.#options;
    if (entry.kind === 'configuration')
      members.learnCommitted(entry.index, decodeConfiguration(entry.data));

    // This is null unless this manager has proposed the entry, and still tracks its callers.
    const inFlight = proposals.take(entry.index, entry.term);
    // PERF: the leader applies the very objects it encoded; followers decode.
    const { outcomes, events } = machine.apply(entry, inFlight === null ? null : inFlight.batch);
    if (machine.writer.needsCheckpoint) verifier.begin(entry.index);

    const { leadership } = role;
    if (inFlight !== null) {
      leadership?.batchApplied(inFlight.batch.commands);
      proposals.resolve(inFlight, outcomes);
    }
    for (const event of events) {
      waiters.event(event);
      leadership?.onEvent(event);
    }

    // An entry of the leader's own term proves that all entries before it are applied.
    const isOfOwnTerm = raft.isLeader && entry.term === raft.term;
    if (leadership === null && isOfOwnTerm && isRunning()) role.begin(entry.term);
  }
}
