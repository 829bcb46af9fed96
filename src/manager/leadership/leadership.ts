import type { Term } from '../../../raft/ids.ts';
import { queueView } from '../../cluster/queries/queues/queues.ts';
import type { ClusterEvent } from '../../cluster/state/state.ts';
import type { Command, CommandBatch, ReportItem } from '../../model/command.ts';
import type { NodeId, Session } from '../../model/ids.ts';
import type { NodeUsage } from '../../model/nodes/usage.ts';
import { formatManagers } from '../../model/services/managers-variable.ts';
import { NO_RESULT, type Task } from '../../model/task.ts';
import { isAtMostOnce } from '../../model/tasks/attempts.ts';
import { isJob } from '../../model/tasks/kind.ts';
import { leaseWaitMs } from '../../model/tasks/lease.ts';
import type { MonotonicTime } from '../../model/time.ts';
import { unreachable } from '../../model/util/invariant.ts';
import type { QueueView } from '../../protocol/schemas/queues.ts';
import type { AssignmentUpdate, RegisterBody } from '../../protocol/schemas/workers.ts';
import type { WorkerHeartbeat } from '../../protocol/worker-messages.ts';
import { createCauseContext } from '../../scheduler/explain/pending-reason.ts';
import type { ControllerName } from '../shared/config.ts';
import type { DiskLevel } from '../shared/disk-space.ts';
import { recallPrefetched } from './assignments/prefetch-recalls.ts';
import { toStopRequest, type Watch, type WatchSource } from './assignments/watch.ts';
import { Watches } from './assignments/watches.ts';
import { ClusterClock } from './cluster-clock.ts';
import { agentTokenController } from './controllers/agent-tokens.ts';
import { dateController, timerController } from './controllers/clocks.ts';
import type { Controller, ControllerContext, LeadershipHost } from './controllers/controller.ts';
import { deploymentController } from './controllers/deployments.ts';
import { diskController } from './controllers/disks.ts';
import { electionEventController } from './controllers/election-event.ts';
import { revocationController } from './controllers/exclusive-leases.ts';
import { flagsController } from './controllers/flags.ts';
import { hostController } from './controllers/hosts.ts';
import { handoffController, leaseController } from './controllers/leases.ts';
import { nodeRetentionController } from './controllers/node-retention.ts';
import { PlacementController } from './controllers/placement.ts';
import { preemptionController } from './controllers/preemption.ts';
import { proxyController } from './controllers/proxy.ts';
import { rateLimitController } from './controllers/rate-limits.ts';
import { taskRetentionController } from './controllers/retention.ts';
import {
  ControllerRunner,
  callController,
  controllerError,
  type NamedController,
} from './controllers/runner.ts';
import { scheduleController } from './controllers/schedules.ts';
import { serviceController } from './controllers/services.ts';
import { sleepController } from './controllers/sleeps.ts';
import { stateLimitController } from './controllers/state-limit.ts';
import { timeoutController } from './controllers/timeouts.ts';
import { versionController } from './controllers/version.ts';
import { volumeBackupController } from './controllers/volume-backups.ts';
import { volumeController } from './controllers/volumes.ts';
import { workflowController } from './controllers/workflows.ts';
import { BusyNodes } from './nodes/blocked-workers.ts';
import { WaitingMachines } from './nodes/cloned-workers.ts';
import { NodeFailures } from './nodes/failures.ts';
import { Liveness, livenessOptions } from './nodes/liveness.ts';
import { NeededImages } from './nodes/needed-images.ts';
import { Arrivals } from './nodes/simultaneous-starts.ts';
import { findBottleneck } from './queues/bottleneck.ts';
import { listStoredBlockingQueues, StallWatch } from './queues/stall-watch.ts';
import type { HandoffCache } from './state-for-next-leader.ts';
import { BulkChanges } from './tasks/bulk-changes.ts';
import { Expiring } from './tasks/expiring.ts';
import { TaskUsages } from './tasks/usage.ts';
import { WaitSets } from './tasks/wait-sets.ts';

/** The most assignment updates per iteration, so that commits can proceed in between. */
const MAX_UPDATES = 64;
/** The limit instead, while the calls of workers wait for longer than MAX_REPORT_DELAY_MS. */
const MIN_UPDATES = 4;
const MAX_REPORT_DELAY_MS = 100;

const UNCONFIRMED = {
  ...NO_RESULT,
  error: 'its worker did not confirm that it had received the attempt',
};

/** The duties of a leader, in the order in which they run. */
const CONTROLLERS: Record<ControllerName, (leadership: Leadership) => Controller> = {
  leases: leaseController,
  disks: diskController,
  date: dateController,
  version: versionController,
  'agent-tokens': agentTokenController,
  timers: timerController,
  'rate-limits': rateLimitController,
  sleeps: sleepController,
  workflows: workflowController,
  schedules: scheduleController,
  services: serviceController,
  deployments: deploymentController,
  preemption: preemptionController,
  volumes: volumeController,
  'volume-backups': volumeBackupController,
  hosts: hostController,
  timeouts: timeoutController,
  exclusive: revocationController,
  'task-retention': taskRetentionController,
  'node-retention': nodeRetentionController,
  'state-limit': stateLimitController,
  flags: flagsController,
  proxy: proxyController,
  'election-event': electionEventController,
  handoff: handoffController,
  placement: ({ placement }) => placement,
};

const CHILD_INDEX_MS = 300_000;

const toWatchSource = (host: LeadershipHost, term: Term): WatchSource => ({
  term,
  lookup: host.lookup,
  readPayload: host.readPayload,
  readTexts: host.readTexts,
  formatManagers: () => formatManagers(host.members.managers),
  get state() {
    return host.state;
  },
});

/**
 * The work of a leader. This object is created when the first entry of the leader's own term is
 * applied, so the state already contains everything that earlier leaders committed. It is dropped
 * when the leadership is lost. All decisions follow from the whole state, and events only say when
 * to decide again.
 */
export class Leadership implements ControllerContext {
  readonly term: Term;
  readonly startedAt: MonotonicTime;
  /** The leases by which this leader decides that a node is lost. */
  readonly liveness: Liveness;
  readonly arrivals = new Arrivals();
  readonly waitingMachines = new WaitingMachines();
  /** The streams through which connected workers get their assignments. */
  readonly watches: Watches;
  /** What the latest leader has told its successors outside of the log, such as the time. */
  readonly handoffCache: HandoffCache;
  /** The cancels and retries by filter that are in progress. */
  readonly bulkChanges = new BulkChanges();
  /** What deletes have found out about the finished children (api/handlers/tasks/child-index.ts). */
  readonly childIndex = new Expiring<object>(CHILD_INDEX_MS);
  /** The tasks for which clients are waiting. */
  readonly waitSets = new WaitSets();
  /** The nodes whose worker is blocked by a handler. */
  readonly busy = new BusyNodes();
  readonly usage = new Map<NodeId, NodeUsage>();
  readonly taskUsage = new TaskUsages();
  /** Finds the queues that are blocked by hung attempts. (`onStall` is about the event loop.) */
  readonly stalls: StallWatch;
  /** The nodes that have registered with this leader, even if they have been lost since. */
  readonly registeredNodes = new Set<NodeId>();
  /** The `bindAddress` in the last registration of each node with this leader. */
  readonly bindAddresses = new Map<NodeId, string | null | undefined>();
  /** The problems that each node has declared in its last registration with this leader. */
  readonly nodeProblems = new Map<
    NodeId,
    Pick<
      RegisterBody,
      'volumeLeftovers' | 'limitsContainerMemory' | 'silentEngine' | 'imageWithoutSpace'
    >
  >();
  readonly images: NeededImages;
  readonly time: ClusterClock;
  readonly nodeFailures = new NodeFailures();
  readonly host: LeadershipHost;
  readonly placement: PlacementController;
  diskLevel: DiskLevel = 'ample';
  /**
   * Set by the notifier while no channel can deliver its messages. The notifier then stops sending
   * heartbeat notifications.
   */
  isNobodyReachable = false;
  readonly #controllers: readonly NamedController[];
  /** PERF: the controllers with `onEvent`. Each task causes several events. */
  readonly #listeners: readonly NamedController[];
  /** False if the operator has disabled the placement controller. */
  readonly #isPlacing: boolean;
  readonly #runner: ControllerRunner;
  #isIterationScheduled = false;

  constructor(host: LeadershipHost, term: Term, handoffCache: HandoffCache) {
    this.host = host;
    this.term = term;
    this.images = new NeededImages(host);
    this.handoffCache = handoffCache;

    const { config, clock, state } = host;
    const nowMs = clock.nowMs();
    this.startedAt = nowMs;
    this.time = new ClusterClock(clock, state.nowMs, handoffCache.clusterMs(nowMs));
    this.stalls = new StallWatch(host.lookup, this.time.nowMs(), [
      ...handoffCache.blockingQueues,
      ...listStoredBlockingQueues(state),
    ]);

    this.liveness = new Liveness(livenessOptions(config.timing.leaseMs));
    this.watches = new Watches(toWatchSource(host, term), config.timing.workerHeartbeatMs);

    const alive = [...state.nodes.values()].filter((node) => node.state !== 'lost');
    this.liveness.begin(alive, handoffCache.silent(nowMs, config.timing.leaseMs), nowMs);

    this.placement = callController(
      'placement',
      () => new PlacementController(this, () => this.#iterateSoon()),
    );

    const enabled = (Object.keys(CONTROLLERS) as ControllerName[]).filter(
      (name) => config.disabledControllers?.includes(name) !== true,
    );
    this.#isPlacing = enabled.includes('placement');
    if (!this.#isPlacing) this.placement.scheduler.detach();
    this.#controllers = this.#createControllers(enabled);
    this.#listeners = this.#controllers.filter(
      ({ controller }) => controller.onEvent !== undefined,
    );
    // This must come last, because the runner runs some controllers at once.
    this.#runner = new ControllerRunner(this, this.#controllers);
  }

  #createControllers(enabled: readonly ControllerName[]): NamedController[] {
    return enabled.map((name) => ({
      name,
      controller: callController(name, () => CONTROLLERS[name](this)),
    }));
  }

  /** Handles an event of a batch that was just applied. */
  onEvent(event: ClusterEvent): void {
    const nowMs = this.host.clock.nowMs();
    for (const { name, controller } of this.#listeners) {
      // PERF: `callController` would allocate a function for each event.
      try {
        controller.onEvent?.(event, nowMs);
      } catch (error) {
        throw controllerError(name, error);
      }
    }

    switch (event.type) {
      case 'placeable':
      case 'stepHeld':
      case 'cleanupSkipped':
      case 'started':
        return;
      case 'progressed':
      case 'streamed':
        this.waitSets.onTask(event.taskId, event.type);
        return;
      case 'assigned':
        this.watches.assigned(event.nodeId, event.taskId, event.epoch);
        if (isJob(event)) this.host.counts.assigned(event.queue, event.waitedMs);
        return;
      case 'prefetched':
      case 'handedBack':
        this.host.counts[event.type]++;
        return;
      case 'appended':
        this.watches.appended(event.nodeId, event.taskId);
        return;
      case 'stop':
        this.watches.stop(event.nodeId, toStopRequest(event.taskId, event.epoch, event.reason));
        return;
      case 'preempted':
        this.host.counts.preempted(event.by, event.count);
        return;
      case 'finished':
        this.#taskFinished(event);
        return;
      case 'tried':
        this.host.counts.attempts.count(
          event.outcome === 'succeeded' ? 'succeeded' : 'failed',
          event.queue,
        );
        return;
      case 'attemptFailed':
        this.nodeFailures.add(event, this.host.state);
        return;
      case 'nodeChanged':
        this.#nodeChanged(event.nodeId, event.session, nowMs);
        this.watches.sendVolumeChanges(event.nodeId);
        return;
      case 'runsSkipped':
        this.host.counts.skippedRuns[event.reason] += event.count;
        return;
      case 'nodeRemoved':
        this.#nodeRemoved(event.nodeId);
        return;
      default:
        unreachable(event);
    }
  }

  #taskFinished(event: Extract<ClusterEvent, { type: 'finished' }>): void {
    this.host.counts.finished(event);
    if (event.outcome === 'succeeded' && event.ranMs !== null && isJob(event)) {
      this.host.counts.attempts.count('succeeded', event.queue);
      this.stalls.recordSuccess(event.queue, event.ranMs);
    }
    this.waitSets.onTask(event.taskId, event.type);
  }

  #nodeChanged(nodeId: NodeId, session: Session, nowMs: MonotonicTime): void {
    const node = this.host.state.nodes.get(nodeId);

    const isGone = node === undefined || node.state === 'lost';
    if (isGone) this.#forgetWorker(nodeId);
    else this.liveness.admit(nodeId, node.session, nowMs);

    const watch = this.watches.get(nodeId);
    if (watch === undefined) return;
    if (isGone || watch.session !== session)
      watch.end({ type: 'end', reason: 'sessionSuperseded', leader: null });
  }

  #nodeRemoved(nodeId: NodeId): void {
    this.nodeFailures.remove(nodeId);
    this.arrivals.end(nodeId);
    this.registeredNodes.delete(nodeId);
    this.#forgetWorker(nodeId);
    this.watches.endNode(nodeId, { type: 'end', reason: 'nodeRemoved', leader: null });
  }

  /** Drops what this leader knows about the worker of a node that is lost or removed. */
  #forgetWorker(nodeId: NodeId): void {
    this.liveness.remove(nodeId);
    this.watches.clearUnconfirmed(nodeId);
    this.busy.remove(nodeId);
    this.usage.delete(nodeId);
    this.taskUsage.remove(nodeId);
    this.bindAddresses.delete(nodeId);
    this.nodeProblems.delete(nodeId);
  }

  /** Returns the assignments to add to the batch, or null. */
  completeBatch(batch: CommandBatch, maxBytes: number): Command | null {
    return this.#isPlacing
      ? callController('placement', () => this.placement.complete(batch, maxBytes))
      : null;
  }

  /** Called when a batch that went through `completeBatch` was applied. */
  batchApplied(commands: readonly Command[]): void {
    if (this.#isPlacing) callController('placement', () => this.placement.applied(commands));
    recallPrefetched(this.host.state, commands, this.watches);
  }

  /** Called in each iteration of the replica's loop that has applied entries. */
  iterate(): void {
    this.#runner.iterate();
  }

  /** Called once for each tick of the replica. */
  tick(nowMs: MonotonicTime): void {
    this.watches.tick(nowMs);
    this.bulkChanges.evict(nowMs);
    this.childIndex.evict(nowMs);
    this.waitSets.evict(nowMs);
    this.#runner.tick(nowMs);
  }

  /** For how long no tick is needed, unless the state changes. */
  getIdleMs(): number {
    return this.#runner.getIdleMs();
  }

  /** The event loop was blocked for the last `ms`, so no heartbeat could be read. */
  onStall(ms: number, nowMs: MonotonicTime): void {
    for (const { controller } of this.#controllers) controller.onStall?.(ms, nowMs);
  }

  /** Opens the stream of assignments for a worker that has connected. */
  watch(nodeId: NodeId, session: Session): Watch {
    const nowMs = this.host.clock.nowMs();
    this.liveness.recordHeartbeat(nodeId, session, nowMs);
    const watch = this.watches.open(nodeId, session, nowMs);
    this.arrivals.end(nodeId);
    // The node's worker can receive assignments now.
    this.placement.wake(nodeId);
    this.#iterateSoon();
    return watch;
  }

  /** PERF: one plan serves all workers that have connected meanwhile. */
  #iterateSoon(): void {
    if (this.#isIterationScheduled) return;
    this.#isIterationScheduled = true;
    this.host.clock.soon(() => {
      this.#isIterationScheduled = false;
      this.#runner.failOnThrow(() => this.iterate());
    });
  }

  /** Sends a slice of the pending updates. Returns whether more are left. */
  sendAssignments(): boolean {
    // Each assignment causes a report, so send fewer of them while reports are queueing up.
    const max = this.host.workerDelayMs() > MAX_REPORT_DELAY_MS ? MIN_UPDATES : MAX_UPDATES;
    return this.watches.flush(this.host.clock.nowMs(), max);
  }

  /**
   * Returns a report that releases the attempts which the node's worker has not confirmed, so that
   * they do not count against their tasks' attempts. The report must be proposed before the node
   * loses its attempts. Attempts that an earlier leader assigned count as sent.
   */
  releaseUnsent(nodeId: NodeId): Command[] {
    const node = this.host.state.nodes.get(nodeId);
    if (node === undefined || node.state === 'lost') return [];

    const items: ReportItem[] = [];
    for (const [epoch, taskId] of this.watches.getUnconfirmed(nodeId)) {
      const task = node.assigned.get(taskId);
      if (task?.status.epoch !== epoch || task.status.state !== 'assigned') continue;
      // `rejected` promises that the attempt never began, so even such a task may run again.
      const hints = isAtMostOnce(task) && { rejected: true };
      const item = { taskId, epoch, state: 'released', result: UNCONFIRMED, ...hints } as const;
      // The worker may have the attempt, with only its confirmation missing, so the lease is held.
      items.push(task.options.exclusive ? { ...item, lease: 'held' } : item);
    }

    return items.length === 0 ? [] : [{ type: 'report', nodeId, session: node.session, items }];
  }

  /**
   * After a recovery, an exclusive attempt from the old timeline may still be running. A new
   * attempt therefore gets its lease only once any old lease must have expired.
   */
  mayGrantLease(task: Task): boolean {
    if (!this.host.state.hasOldLeases || task.status.state === 'running') return true;
    return this.host.clock.nowMs() - this.startedAt >= leaseWaitMs(task.options.leaseDuration);
  }

  /** Called for each request of the node's worker. */
  recordHeartbeat(nodeId: NodeId, session: Session): void {
    this.liveness.recordHeartbeat(nodeId, session, this.host.clock.nowMs());
    this.waitingMachines.recordHeartbeat(nodeId);
  }

  /** Heartbeats of old sessions are ignored. */
  recordHeartbeats(heartbeats: readonly WorkerHeartbeat[]): void {
    const nowMs = this.host.clock.nowMs();
    for (const heartbeat of heartbeats) {
      const nodeId = heartbeat.nodeId as NodeId;
      const session = this.#findSession(heartbeat);
      if (session === null) continue;

      this.liveness.recordHeartbeat(nodeId, session, nowMs);
      this.waitingMachines.recordHeartbeat(nodeId);
      this.busy.recordHeartbeat(nodeId, session, heartbeat.blockedMs, nowMs);
    }
  }

  /** A worker that is still registering does not know its session, and sends its incarnation. */
  #findSession({ nodeId, session, incarnation }: WorkerHeartbeat): Session | null {
    if (incarnation !== undefined) {
      const node = this.host.state.nodes.get(nodeId as NodeId);
      if (node !== undefined && node.incarnation === incarnation) return node.session;
    }
    return session === 0 ? null : (session as Session);
  }

  /** The node's worker is connected, and waits for its turn to register. */
  deferLease(nodeId: NodeId): void {
    this.liveness.deferLease(nodeId, this.host.clock.nowMs());
  }

  /** The view of a queue without `bottleneck` and `recent`, which cost more. */
  countQueue(name: string, nowMs = this.time.nowMs()): QueueView {
    return queueView(createCauseContext(this.host.state, this.placement.scheduler, nowMs), name);
  }

  describeQueue(name: string): QueueView {
    const { state } = this.host;
    const nowMs = this.time.nowMs();
    const context = createCauseContext(state, this.placement.scheduler, nowMs);
    const view = queueView(context, name);
    const bottleneck = findBottleneck(context, view);
    return {
      ...view,
      bottleneck,
      ...this.host.recorder.estimateEnd({ ...view, bottleneck }, nowMs),
      ...this.host.recorder.describe(state, name, nowMs),
      times: this.host.recorder.queueTimes.summarize(name, nowMs),
    };
  }

  end(update: AssignmentUpdate & { readonly type: 'end' }): void {
    this.#runner.stopped = true;
    this.placement.scheduler.detach();
    this.watches.endAll(update);
    this.waitSets.end();
  }
}
