import type { ServerId, Term } from '../../../raft/ids.js';
import type { Storage } from '../../../storage/storage.js';
import type { Clock } from '../../clock.js';
import type { Command, Outcome, ReportItem } from '../../cluster/words/command.js';
import { type Known, versionDue } from '../../cluster/rules/versions.js';
import { lastStretch } from '../../cluster/words/dates.js';
import type { Versions } from '../../cluster/words/versions.js';
import { NO_RESULT } from '../../cluster/words/model.js';
import type { NodeId, Session } from '../../cluster/words/ids.js';
import type { ClusterEvent, ClusterState } from '../../cluster/state/state.js';
import type { Logger } from '../../logger.js';
import type { AssignmentLine } from '../../protocol/worker-schemas.js';
import { InFlight } from '../../scheduler/in-flight.js';
import { newTasksOf } from '../../scheduler/new-tasks.js';
import { hasPlaceable, plan } from '../../scheduler/plan.js';
import type { MonotonicTime } from '../../cluster/words/time.js';
import { nextDueMs } from '../../scheduler/timers.js';
import { BusyNodes } from './busy-nodes.js';
import { ClusterClock } from './cluster-clock.js';
import type { Machines } from './machines.js';
import { type DiskLevel, isAtLeast, levelOf } from '../shared/disk-room.js';
import type { WrongClock } from './wall-clocks.js';
import type { Briefing } from '../peers/transport.js';
import type { ManagerConfig } from '../shared/config.js';
import { HandlersSeen } from './handlers-seen.js';
import type { Inheritance } from './inheritance.js';
import type { LeaderCounts } from './leader-counts.js';
import { Liveness, livenessOptions } from './liveness.js';
import { NodeRetention, Retention } from './retention.js';
import { AttemptTimeouts } from './timeouts.js';
import { DueSchedules } from './schedules.js';
import { type Watch, Watches } from './watches.js';

/** What a leadership needs from its replica. */
export interface LeadershipHost {
  readonly config: ManagerConfig;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly storage: Storage;
  readonly state: ClusterState;
  /** Proposes commands of the leader itself, which no limit refuses. */
  proposeInternal(commands: readonly Command[], bytes: number): Promise<Outcome[]>;

  readonly machines: Machines;
  voters(): readonly ServerId[];
  nameOf(server: ServerId): string;
  /** Hands leadership over, if another manager can lead. */
  stepAside(why: string): void;
  /** The cluster versions that this build knows, and those that each manager knows. */
  readonly versions: Versions;
  versionsKnown(): readonly Known[];
  /** Sends a briefing to all other managers, outside of the log. */
  sendBriefing(briefing: Briefing): void;
  readonly counts: LeaderCounts;
}

export interface LeadershipStats {
  plans: number;
  planned: number;
  ticks: number;
  timeouts: number;
  forgotten: number;
}

const PAIRS_MAX = 2048;
const PAIR_BYTES = 96;
const TIMEOUTS_MAX = 1000;
/** Placement is tried again after this time, even without an event. */
const REPLAN_MS = 1000;
const NEVER_SENT = { ...NO_RESULT, error: 'it was never sent to its worker' };
const BRIEF_MS = 250;
const SCHEDULE_BYTES = 256;
const SCHEDULING_MAX = 8;
const CHECK_MS = 1000;
const MEBI = 1 << 20;

/**
 * The work of a leader. Created when the first entry of its own term is applied, so that the state has everything committed before, and dropped when leadership is
 * lost. All decisions follow from the whole state; events only say when to decide again.
 */
export class Leadership {
  readonly term: Term;
  readonly liveness: Liveness;
  readonly watches: Watches;
  readonly busy = new BusyNodes();
  readonly handlersSeen = new HandlersSeen();
  readonly time: ClusterClock;
  readonly stats: LeadershipStats = { plans: 0, planned: 0, ticks: 0, timeouts: 0, forgotten: 0 };
  private readonly host: LeadershipHost;
  private readonly ahead = new InFlight();
  private readonly timeouts = new AttemptTimeouts();
  private readonly retention: Retention;
  private readonly nodeRetention: NodeRetention;
  private readonly dueSchedules: DueSchedules;
  private scheduling = 0;
  private ended = false;
  private placing = false;
  private readonly isWatched = (nodeId: NodeId): boolean => this.watches.get(nodeId) !== undefined;
  private mayPlace = true;
  private replanAtMs: MonotonicTime = 0;
  private ticking = false;
  private briefAtMs: MonotonicTime = 0;
  private checkAtMs: MonotonicTime;
  private correctingDate = false;
  private changingVersion = false;
  private wrongClocks: readonly WrongClock[] = [];
  private diskLevel: DiskLevel = 'ample';
  private diskNotices: string[] = [];

  constructor(host: LeadershipHost, term: Term, inheritance: Inheritance) {
    this.host = host;
    this.term = term;
    const { config, clock, state } = host;
    const nowMs = clock.nowMs();
    this.time = new ClusterClock(clock, state.nowMs, inheritance.clusterMs(nowMs));
    this.checkAtMs = nowMs;
    this.checkMachines(nowMs);
    this.liveness = new Liveness(livenessOptions(config.timing.leaseMs));
    this.watches = new Watches(
      {
        term,
        get state() {
          return host.state;
        },
      },
      config.timing.workerHeartbeatMs,
    );
    this.retention = new Retention((key) => host.storage.getState(key), { countMax: config.limits.finishedCountMax, ageMs: config.limits.finishedAgeMs });
    this.nodeRetention = new NodeRetention(config.limits.lostNodeAgeMs);
    this.dueSchedules = new DueSchedules(clock, host.logger);
    const alive = [...state.nodes.values()].filter((node) => node.state !== 'lost');
    this.liveness.begin(alive, inheritance.silent(nowMs, config.timing.leaseMs), nowMs);
    for (const node of alive) {
      this.handlersSeen.changed(node.id, node, state.nowMs);
      for (const task of node.assigned.values()) {
        if (task.state === 'running') this.timeouts.add(task.spec.id, task.epoch, task.spec.timeoutMs, task.spec.graceMs, nowMs, state);
      }
    }
  }

  /** Handles an event of a block that was just applied. */
  event(event: ClusterEvent): void {
    const nowMs = this.host.clock.nowMs();
    switch (event.type) {
      case 'placeable':
        this.mayPlace = true;
        return;
      case 'assigned':
        this.host.counts.assigned(event.waitedMs);
        this.watches.assigned(event.nodeId, event.taskId, event.epoch);
        return;
      case 'stop':
        this.watches.stop(event.nodeId, { taskId: event.taskId, epoch: event.epoch, reason: event.reason });
        return;
      case 'started':
        this.timeouts.add(event.taskId, event.epoch, event.timeoutMs, event.graceMs, nowMs, this.host.state);
        return;
      case 'finished':
        this.host.counts.finished(event.outcome, event.handler, event.ranMs);
        return;
      case 'nodeChanged':
        this.nodeChanged(event.nodeId, event.session, nowMs);
        return;
      case 'nodeRemoved':
        this.liveness.dismiss(event.nodeId);
        this.watches.forget(event.nodeId);
        this.busy.dismiss(event.nodeId);
        this.handlersSeen.changed(event.nodeId, undefined, this.host.state.nowMs);
        this.watches.endNode(event.nodeId, { type: 'end', reason: 'nodeRemoved', leader: null });
        return;
      default:
        unreachable(event);
    }
  }

  private nodeChanged(nodeId: NodeId, session: Session, nowMs: MonotonicTime): void {
    this.mayPlace = true;
    const node = this.host.state.nodes.get(nodeId);
    this.handlersSeen.changed(nodeId, node, this.host.state.nowMs);
    if (node === undefined || node.state === 'lost') {
      this.liveness.dismiss(nodeId);
      this.watches.forget(nodeId);
      this.busy.dismiss(nodeId);
    } else this.liveness.admit(nodeId, node.session, nowMs);
    const watch = this.watches.get(nodeId);
    if (watch !== undefined && (watch.session !== session || node === undefined || node.state === 'lost')) {
      watch.end({ type: 'end', reason: 'sessionSuperseded', leader: null });
    }
  }

  /** Assigns pending tasks to nodes. Called in each turn and tick. PERF: a few comparisons if there is nothing to place. One plan is under way at a time. */
  place(): void {
    if (this.ended || this.placing || !this.mayPlace || this.diskLevel === 'out') return;
    const { state } = this.host;
    this.mayPlace = false;
    if (!hasPlaceable(state)) return;
    const pairs = plan(state, PAIRS_MAX, this.ahead, this.isWatched, this.time.nowMs());
    this.stats.plans += 1;
    this.replanAtMs = this.host.clock.nowMs() + REPLAN_MS;
    if (pairs.length === 0) return;
    this.stats.planned += pairs.length;
    this.placing = true;
    this.propose({ type: 'assign', pairs }, pairs.length * PAIR_BYTES, (outcome) => {
      this.placing = false;
      // Plan again, because more tasks may be waiting. If no assignment was accepted, plan and state disagree: then wait for an event, or for REPLAN_MS.
      if (outcome?.code === 'assigned' && outcome.epochs.some((epoch) => epoch > 0)) this.mayPlace = true;
    });
  }

  /**
   * Returns the assignments to add to a block of these commands, or null: its new tasks that can start, and pending tasks that fit where its reports free capacity.
   * So both wait for one commit instead of two.
   */
  complete(commands: readonly Command[], bytesMax: number): Command | null {
    const { state } = this.host;
    const room = this.ahead.add(state, commands);
    if (this.ended || this.diskLevel === 'out') return null;
    const nowMs = this.time.nowMs();
    const coming = newTasksOf(commands, nowMs);
    if (coming.length === 0 && !(room && hasPlaceable(state))) return null;
    const pairs = plan(state, Math.min(PAIRS_MAX, Math.floor(bytesMax / PAIR_BYTES)), this.ahead, this.isWatched, nowMs, coming);
    this.stats.plans += 1;
    if (pairs.length === 0) return null;
    this.stats.planned += pairs.length;
    this.ahead.complete(state, pairs, coming);
    return { type: 'assign', pairs };
  }

  /** Called when a block that went through `complete` was applied. */
  applied(commands: readonly Command[]): void {
    this.ahead.remove(commands);
  }

  /** Called once for each tick of the replica. */
  tick(nowMs: MonotonicTime): void {
    if (this.ended) return;
    if (nowMs >= this.replanAtMs) {
      this.mayPlace = true;
      this.replanAtMs = nowMs + REPLAN_MS;
    }
    this.watches.tick(nowMs);
    if (nowMs >= this.checkAtMs) this.checkMachines(nowMs);
    this.tickTime();
    this.tickSchedules();
    this.tickLiveness(nowMs);
    this.tickTimeouts(nowMs);
    this.tickRetention(nowMs);
    this.tickNodeRetention(nowMs);
    if (nowMs >= this.briefAtMs) {
      this.briefAtMs = nowMs + BRIEF_MS;
      this.host.sendBriefing({ term: this.term, atMs: this.time.nowMs(), silent: this.liveness.silent(nowMs) });
    }
  }

  /** The event loop was blocked for the last `ms`, so no heartbeat could be read. */
  stalled(ms: number, nowMs: MonotonicTime): void {
    this.liveness.stalled(ms, nowMs);
    this.timeouts.stalled(ms);
  }

  watch(nodeId: NodeId, session: Session): Watch {
    const nowMs = this.host.clock.nowMs();
    this.liveness.heard(nodeId, session, nowMs);
    const watch = this.watches.open(nodeId, session, nowMs);
    // Its worker can get assignments now.
    this.mayPlace = true;
    this.place();
    return watch;
  }

  /**
   * Returns attempts that were never sent to the node's worker, so that they do not count as a try of their tasks. Must be proposed before the node loses its
   * attempts. Those that an earlier leader assigned count as sent.
   */
  returnUnsent(nodeId: NodeId): Command[] {
    const node = this.host.state.nodes.get(nodeId);
    if (node === undefined || node.state === 'lost') return [];
    const items: ReportItem[] = [];
    for (const [epoch, taskId] of this.watches.unconfirmedOf(nodeId)) {
      const task = node.assigned.get(taskId);
      if (task?.epoch === epoch && task.state === 'assigned') items.push({ taskId, epoch, state: 'returned', result: NEVER_SENT });
    }
    return items.length === 0 ? [] : [{ type: 'report', nodeId, session: node.session, items }];
  }

  /** Called for each request of the node's worker. */
  heard(nodeId: NodeId, session: Session): void {
    this.liveness.heard(nodeId, session, this.host.clock.nowMs());
  }

  /** The node's worker is connected, and waits for its turn to register. */
  waits(nodeId: NodeId): void {
    this.liveness.waits(nodeId, this.host.clock.nowMs());
  }

  notices(): string[] {
    const notice = this.liveness.notice();
    const machines = [...this.diskNotices, ...this.wrongClocks.map((wrong) => this.clockNotice(wrong))];
    return notice === null ? machines : [notice, ...machines];
  }

  end(line: AssignmentLine & { readonly type: 'end' }): void {
    this.ended = true;
    this.watches.endAll(line);
  }

  private checkMachines(nowMs: MonotonicTime): void {
    this.checkAtMs = nowMs + CHECK_MS;
    this.correctDate(nowMs);
    this.changeVersion();
    this.checkDisks(nowMs);
  }

  /** Raises or confirms the version of the cluster when the managers' builds allow it. */
  private changeVersion(): void {
    const { host } = this;
    if (this.changingVersion) return;
    const command = versionDue(host.state.version, host.versionsKnown(), host.versions, this.time.nowMs(), host.config.timing.upgradeAfterMs);
    if (command === null) return;
    this.changingVersion = true;
    host.logger.log('info', 'the version of the cluster changes', { ...command });
    this.propose(command, 64, () => {
      this.changingVersion = false;
    });
  }

  /** Checks the free space of the managers' disks. If it is out on most of them, running tasks may finish, but none is started. */
  private checkDisks(nowMs: MonotonicTime): void {
    const { host } = this;
    const { machines, config } = host;
    const voters = host.voters();
    this.diskLevel = machines.diskLevel(voters, nowMs);
    this.diskNotices = [];
    for (const server of voters) {
      const room = machines.diskOf(server, nowMs);
      if (room === null || levelOf(room) === 'ample') continue;
      this.diskNotices.push(`The disk of manager ${host.nameOf(server)} has only ${Math.floor(room.freeBytes / MEBI)} MiB of free space.`);
      if (server === config.serverId && isAtLeast(levelOf(room), 'short') && !isAtLeast(this.diskLevel, 'short')) host.stepAside('its disk is nearly full');
    }
    if (isAtLeast(this.diskLevel, 'short'))
      this.diskNotices.push(
        `${this.diskLevel === 'out' ? 'No tasks are accepted or started' : 'No tasks are accepted'} until the disks have free space again: use quorate forget --older 2d, or larger disks.`,
      );
  }

  /** Keeps the date in the log equal to the median of the managers' clocks. */
  private correctDate(nowMs: MonotonicTime): void {
    const { host } = this;
    const voters = host.voters();
    const date = host.machines.clocks.date(voters, nowMs);
    if (date === null || this.correctingDate) return;
    const order = this.time.follow(date, lastStretch(host.state.stretches));
    if (order !== null) {
      this.correctingDate = true;
      host.logger.log(
        'warn',
        order.offMs > 0 ? 'all managers were off for a while: finished tasks are kept that much longer' : 'the date of the cluster is corrected',
        { offMs: order.offMs, aheadMs: order.aheadMs },
      );
      const done = (): void => {
        this.correctingDate = false;
      };
      host.proposeInternal([order], 64).then(done, done);
    }
    const before = new Set(this.wrongClocks.map(({ server }) => server));
    this.wrongClocks = host.machines.clocks.wrong(voters, nowMs);
    for (const wrong of this.wrongClocks) {
      if (!before.has(wrong.server)) host.logger.log('warn', this.clockNotice(wrong), { manager: wrong.server, byMs: Math.round(wrong.byMs) });
      if (wrong.server === host.config.serverId) host.stepAside('its clock is wrong');
    }
  }

  private clockNotice({ server, byMs }: WrongClock): string {
    const seconds = Math.round(Math.abs(byMs) / 1000);
    return `The clock of manager ${this.host.nameOf(server)} is ${seconds} s ${byMs > 0 ? 'ahead of' : 'behind'} those of the others: set it (NTP).`;
  }

  private tickTime(): void {
    if (this.ticking) return;
    const dueMs = nextDueMs(this.host.state);
    if (dueMs === null || dueMs > this.time.nowMs()) return;
    this.ticking = true;
    this.stats.ticks += 1;
    this.propose({ type: 'tick' }, 16, () => {
      this.ticking = false;
    });
  }

  /** Several proposals are under way at once, so that thousands of schedules that are due together do not wait for one commit after the other. */
  private tickSchedules(): void {
    // Missed runs are made up for later, as each schedule says.
    if (isAtLeast(this.diskLevel, 'short')) return;
    while (!this.ended && this.scheduling < SCHEDULING_MAX) {
      const batch = this.dueSchedules.take(this.host.state, this.time.nowMs());
      if (batch.commands.length === 0) return;
      this.scheduling += 1;
      const done = (): void => {
        this.scheduling -= 1;
        this.dueSchedules.done(batch);
      };
      this.host.proposeInternal(batch.commands, batch.commands.length * SCHEDULE_BYTES).then(() => {
        done();
        this.place();
        this.tickSchedules();
      }, done);
      // The rest must wait for the next tick, because finding due times would block the event loop for too long.
      if (!batch.full) return;
    }
  }

  /**
   * Declares nodes lost only after all received requests are read, so that a busy leader does not blame its nodes. One pass of the event loop reads all sockets, the
   * second is for requests that arrived in two parts.
   */
  private tickLiveness(nowMs: MonotonicTime): void {
    const { clock } = this.host;
    clock.soon(() =>
      clock.soon(() => {
        if (!this.ended) this.loseNodes(nowMs);
      }),
    );
  }

  /** Declares nodes lost whose lease had expired at `nowMs`, and that were not heard since. */
  private loseNodes(nowMs: MonotonicTime): void {
    for (const { nodeId, session } of this.liveness.due(nowMs)) {
      this.host.counts.nodesLost += 1;
      const reason = `no heartbeat for ${this.host.config.timing.leaseMs} ms`;
      this.host.logger.log('warn', 'a node is declared lost, and its tasks will run elsewhere', { nodeId, session, reason });
      this.host
        .proposeInternal([...this.returnUnsent(nodeId), { type: 'loseNode', nodeId, session, reason }], 128)
        .catch(() => this.liveness.declarationFailed(nodeId, session, this.host.clock.nowMs()));
    }
  }

  private tickTimeouts(nowMs: MonotonicTime): void {
    const due = this.timeouts.due(nowMs, TIMEOUTS_MAX, this.host.state);
    if (due.length === 0) return;
    this.stats.timeouts += due.length;
    this.host
      .proposeInternal(
        due.map(({ taskId, epoch }) => ({ type: 'timeoutAttempt', taskId, epoch })),
        due.length * 128,
      )
      .catch(() => {
        // Try again later for attempts that are still running.
        const { state, clock } = this.host;
        for (const { taskId, epoch } of due) {
          const task = state.tasks.get(taskId);
          if (task !== undefined && task.epoch === epoch) this.timeouts.add(taskId, epoch, 1, 0, clock.nowMs(), state);
        }
      });
  }

  private tickRetention(nowMs: MonotonicTime): void {
    const { state } = this.host;
    const upTo = this.retention.due(state, this.time.nowMs(), nowMs);
    if (upTo === null) return;
    this.stats.forgotten += upTo - state.finished.forgottenSeq;
    this.propose({ type: 'forget', upTo }, 32, () => this.retention.done());
  }

  /** Not while many nodes are silent: operators need the list then, and the cause is probably the network near this manager. */
  private tickNodeRetention(nowMs: MonotonicTime): void {
    if (this.liveness.braking) return;
    const { host, nodeRetention } = this;
    const due = nodeRetention.due(host.state, this.time.nowMs(), nowMs);
    if (due.length === 0) return;
    host.logger.log('info', 'nodes are removed that have been lost for too long', { nodes: due.length, first: due[0]?.nodeId });
    const commands: Command[] = due.map(({ nodeId, session }) => ({ type: 'removeNode', nodeId, session }));
    const done = (): void => nodeRetention.done();
    host.proposeInternal(commands, due.length * 128).then(done, done);
  }

  /** Proposes one command of the leader itself. `done` always runs: with the outcome, or with null if the proposal failed. */
  private propose(command: Command, bytes: number, done: (outcome: Outcome | null) => void): void {
    const finish = (outcome: Outcome | null): void => {
      done(outcome);
      this.place();
    };
    this.host.proposeInternal([command], bytes).then(
      (outcomes) => finish(outcomes[0] ?? null),
      () => finish(null),
    );
  }
}

function unreachable(value: never): never {
  throw new Error(`unknown event: ${JSON.stringify(value)}`);
}
