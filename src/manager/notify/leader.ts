/**
 * On each tick, the leader computes the alerts, and passes them to the outbox of each *channel* (a
 * receiver such as Slack). What a channel has been told is stored through the log, so that the next
 * leader does not repeat it. A heartbeat channel gets a request every minute instead, so that an
 * external monitor notices when the cluster is down.
 */
import type { ClusterState } from '../../cluster/state/state.ts';
import { ALERT_KINDS } from '../../model/alert-kinds.ts';
import type { Channel, ChannelTarget, Delivery, Problem } from '../../model/channel.ts';
import { toWallTime } from '../../model/dates.ts';
import { nodeId } from '../../model/ids.ts';
import { isRollingOut } from '../../model/service.ts';
import type { ClusterTime, MonotonicTime } from '../../model/time.ts';
import { computeDetailedAlerts } from '../alerts/alerts.ts';
import { listSuitableNodes } from '../alerts/service-causes.ts';
import type { Leadership } from '../leadership/leadership.ts';
import { createMessage, isMuted, type NotifierContext } from './context.ts';
import { Courier } from './delivery.ts';
import { formatRequest, HEARTBEAT } from './formats.ts';
import { createTestItem, type MessageItem, toItem } from './message.ts';
import { Outbox, summarizeProblems } from './outbox.ts';
import { listReports, type Observation, type Report, toProblemKey } from './problems.ts';

/**
 * A new leader says nothing for this long, because workers and managers are still reconnecting. A
 * manager that crashes again and again right after its start will not send heartbeats either.
 */
const SETTLING_MS = 10_000;
const HEARTBEAT_MS = 60_000;
/**
 * Timers fire a little early or late, and a heartbeat should not miss its round because of that.
 */
const TOLERANCE_MS = 1000;
/** If no channel has been reachable for this long, the heartbeats stop. */
const UNREACHABLE_MS = 10 * 60_000;
/**
 * In a very large cluster the alerts are computed less often, so that they take only this share of
 * the time.
 */
const MAX_BUSY_SHARE = 0.02;
const MAX_PAUSE_MS = 30_000;
/** Differs from every summary, so the channel will be stored again. */
const NOT_STORED = '';
const COMMAND_BYTES = 256;
const PROBLEM_BYTES = 400;

/** What the leader knows about one channel. The replicated state catches up after a short delay. */
interface Sender {
  /** The revision of the channel's settings. If they change, the sender is replaced. */
  readonly revision: Channel['revision'];
  readonly outbox: Outbox;
  /** The result of `summarize` for the problems and the delivery that were last committed. */
  storedSummary: string;
  isStoring: boolean;
  /** When the last successful heartbeat was begun. */
  heartbeatAt: MonotonicTime;
  isSendingHeartbeat: boolean;
}

/** Sends the cluster's notifications for as long as one leadership lasts. */
export class LeaderNotifier {
  readonly leadership: Leadership;
  readonly #context: NotifierContext;
  readonly #senders = new Map<string, Sender>();
  readonly #startedAt: ClusterTime;
  /** The alerts are not computed again before this time. */
  #nextObservationAt: MonotonicTime = Number.NEGATIVE_INFINITY;

  constructor(context: NotifierContext, leadership: Leadership) {
    this.#context = context;
    this.leadership = leadership;
    this.#startedAt = context.sources.replica.clusterMs();
  }

  /**
   * Starts what is due. Each channel proceeds by itself, so a slow receiver delays no other
   * channel.
   */
  tick(): Promise<void>[] {
    const { sources, clock } = this.#context;
    const { state } = sources.replica;
    const { channels } = state.notifications;
    for (const [name, sender] of this.#senders) {
      if (channels.get(name)?.revision !== sender.revision) this.#drop(name);
    }
    if (clock.nowMs() - this.leadership.startedAt < SETTLING_MS) return [];

    const active = [...channels.values()].filter(hasTarget);
    const messageSenders = active
      .filter(({ format }) => format !== 'heartbeat')
      .map((channel) => this.#ensureSender(channel));
    const hasMessageChannel = messageSenders.length > 0;
    this.leadership.isNobodyReachable =
      hasMessageChannel && messageSenders.every((sender) => this.#isUnreachable(sender));

    const observation = hasMessageChannel ? this.#observe() : null;
    return active.map(async (channel) => {
      const sender = this.#ensureSender(channel);
      const sending = this.#send(channel, sender, observation);
      // The problems are stored while the message is on its way, and again when it has arrived.
      await Promise.all([this.#store(channel.name, sender), sending]);
      await this.#store(channel.name, sender);
    });
  }

  /** Sends the channel's heartbeat or message, if that is due. */
  #send(channel: Channel, sender: Sender, observation: Observation | null): Promise<void> | null {
    if (channel.format === 'heartbeat') return this.#sendHeartbeat(sender);
    if (observation === null) return null;

    const { state } = this.#context.sources.replica;
    const toDate = (at: ClusterTime) => toWallTime(state.clockSegments, at);
    return sender.outbox.update(channel, observation, (reports) => {
      const items = reports.map((report) => noteRemoval(state, report, toItem(report, toDate)));
      return createMessage(this.#context, items);
    });
  }

  /** Sends a test at once, even during a mute or a backoff. */
  async test(channel: Channel & { readonly target: ChannelTarget }): Promise<Delivery> {
    const sender = this.#ensureSender(channel);
    const item = createTestItem(channel.name, this.#context.dateMs());
    const message = { ...createMessage(this.#context, [item]), isTest: true };
    const delivery = await sender.outbox.courier.deliver(formatRequest(channel, message));
    // Store the test's delivery even if it has the same outcome as the delivery before.
    sender.storedSummary = NOT_STORED;
    void this.#store(channel.name, sender);
    return delivery;
  }

  /** The stored delivery can be older, because not every heartbeat or retry is stored. */
  getLastDelivery({ name, revision, lastDelivery }: Channel): Delivery | null {
    const sender = this.#senders.get(name);
    return sender?.revision === revision ? sender.outbox.courier.last : lastDelivery;
  }

  close(): void {
    for (const name of this.#senders.keys()) this.#drop(name);
  }

  #drop(name: string): void {
    this.#senders.get(name)?.outbox.courier.close();
    this.#senders.delete(name);
  }

  #ensureSender(channel: Channel & { readonly target: ChannelTarget }): Sender {
    const { name, revision, target, problems, lastDelivery } = channel;
    const known = this.#senders.get(name);
    if (known?.revision === revision) return known;

    this.#drop(name);
    const outbox = new Outbox(new Courier(this.#context, channel, target, lastDelivery), problems);
    const sender = {
      revision,
      outbox,
      storedSummary: summarize(problems, lastDelivery),
      isStoring: false,
      heartbeatAt: Number.NEGATIVE_INFINITY,
      isSendingHeartbeat: false,
    };
    this.#senders.set(name, sender);
    return sender;
  }

  /**
   * Whether the channel has been failing for ten minutes, and has a message that it cannot deliver.
   */
  #isUnreachable({ outbox }: Sender): boolean {
    const { sources, dateMs } = this.#context;
    const failingMs = dateMs() - (outbox.courier.last?.failingSince ?? dateMs());
    if (failingMs < UNREACHABLE_MS || isMuted(this.#context)) return false;

    return listReports(outbox.problems, sources.replica.clusterMs()).length > 0;
  }

  /** Returns null if it is too early to compute the alerts again. */
  #observe(): Observation | null {
    const { sources, clock } = this.#context;
    const { replica } = sources;
    const startedAt = clock.nowMs();
    if (startedAt < this.#nextObservationAt) return null;
    const alerts = computeDetailedAlerts(sources);
    const busyMs = clock.nowMs() - startedAt;
    this.#nextObservationAt = startedAt + Math.min(busyMs / MAX_BUSY_SHARE, MAX_PAUSE_MS);

    const keysAndCodes = new Set(alerts.flatMap((alert) => [toProblemKey(alert), alert.code]));
    // A dead node cannot report its low disk. But if it was stopped on purpose, its problem is
    // over.
    const deadNodeKeys = new Set(
      alerts.filter(({ code, level }) => code === 'nodeLost' && level === 'bad').map(toProblemKey),
    );
    return {
      nowMs: replica.clusterMs(),
      alerts,
      observingSince: this.#startedAt,
      isHidden: (problem) =>
        deadNodeKeys.has(toProblemKey(problem.alert)) ||
        isHidden(replica.state, keysAndCodes, problem),
      isMuted: isMuted(this.#context),
    };
  }

  async #sendHeartbeat(sender: Sender): Promise<void> {
    const { sources, clock } = this.#context;
    const { courier } = sender.outbox;
    const nowMs = clock.nowMs();
    if (sender.isSendingHeartbeat || !courier.isReady) return;
    if (nowMs - sender.heartbeatAt < HEARTBEAT_MS - TOLERANCE_MS) return;
    // If no channel works, skip the heartbeat. The external monitor will then raise an alarm, which
    // is our last way to reach a person.
    if (this.leadership.isNobodyReachable) return;

    sender.isSendingHeartbeat = true;
    // A linearizable read succeeds only if a majority of the managers still follows this leader.
    const hasMajority = await sources.replica.read().then(
      () => true,
      () => false,
    );
    if (hasMajority) {
      const { error } = await courier.deliver(HEARTBEAT);
      if (error === null) sender.heartbeatAt = nowMs;
    }
    sender.isSendingHeartbeat = false;
  }

  /** If the commit fails, the next tick tries again. Sending never waits for a commit. */
  async #store(id: string, sender: Sender): Promise<void> {
    const { replica } = this.#context.sources;
    const { courier, problems } = sender.outbox;
    const summary = summarize(problems, courier.last);
    const isCurrent = this.#senders.get(id) === sender && replica.leadership === this.leadership;
    if (summary === sender.storedSummary || sender.isStoring || !isCurrent) return;

    const { revision } = sender;
    const command = {
      type: 'recordChannel',
      id,
      revision,
      problems,
      lastDelivery: courier.last,
    } as const;
    sender.isStoring = true;
    sender.storedSummary = await replica
      .propose([command], estimateBytes(problems), 'internal')
      .then(
        () => summary,
        () => NOT_STORED,
      );
    sender.isStoring = false;
  }
}

export const hasTarget = (channel: Channel): channel is Channel & { target: ChannelTarget } =>
  channel.target !== null;

const estimateBytes = (problems: readonly Problem[]): number =>
  problems.reduce((sum, { alert }) => sum + PROBLEM_BYTES + alert.text.length, COMMAND_BYTES);

const summarize = (problems: readonly Problem[], last: Delivery | null): string =>
  summarizeProblems(problems) + JSON.stringify([last?.error, last?.retryAt]);

/**
 * The alert about a dead node also ends when the node is removed, which happens by itself after a
 * day.
 */
function noteRemoval(state: ClusterState, { problem }: Report, item: MessageItem): MessageItem {
  const { code, subject } = problem.alert;
  if (code !== 'nodeLost' || subject === null || state.nodes.has(nodeId(subject))) return item;
  return { ...item, text: `${item.text} The node has not come back, and has been removed.` };
}

/**
 * Whether the problem's alert could not appear at the moment, even if its cause were still there.
 * `keysAndCodes` describes the current alerts.
 */
function isHidden(
  state: ClusterState,
  keysAndCodes: ReadonlySet<string>,
  { alert }: Problem,
): boolean {
  const { code, subject } = alert;
  if (code === 'taskUnschedulable') return keysAndCodes.has('noNodeReady');
  if (code === 'noFailureTolerance' || code === 'managerLinkBroken')
    return keysAndCodes.has('managerSilent');

  const kind = ALERT_KINDS[code].subject;
  // A silent manager reports nothing about itself. Failing backups are a problem of the whole
  // cluster, whichever manager makes them.
  if (kind === 'manager' && code !== 'backupFailing')
    return keysAndCodes.has(toProblemKey({ code: 'managerSilent', subject }));

  const service = kind === 'service' ? state.services.byId.get(subject ?? '') : undefined;
  if (service === undefined || service.replicas === 0) return false;
  // The dead node of a global service is removed after a day, but that does not repair the service.
  const isGlobal = service.replicas === null;
  const hasNoNodeLeft = isGlobal && listSuitableNodes(state, service).length === 0;
  // A service has no alert at the start of an update, although the update may not repair the
  // service.
  return isRollingOut(service) || (hasNoNodeLeft && alert.facts?.isDown === true);
}
