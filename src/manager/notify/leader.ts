import type { ClusterState } from '../../cluster/state/state.js';
import { ALERT_KINDS } from '../../model/alert-kinds.js';
import {
  type Channel,
  type ChannelTarget,
  type Delivery,
  type Problem,
  selectStorableProblems,
} from '../../model/channel.js';
import { toWallTime } from '../../model/dates.js';
import { nodeId } from '../../model/ids.js';
import { isRollingOut } from '../../model/service.js';
import type { ClusterTime, MonotonicTime } from '../../model/time.js';
import { hasRule } from '../../model/versions.js';
import { computeDetailedAlerts } from '../alerts/alerts.js';
import { listSuitableNodes } from '../alerts/service-causes.js';
import type { Leadership } from '../leadership/leadership.js';
import { createMessage, isMuted, type NotifierContext } from './context.js';
import { Courier } from './courier.js';
import { formatRequest, HEARTBEAT } from './formats.js';
import { createTestItem, type MessageItem, toItem } from './message.js';
import { Outbox, summarizeProblems } from './outbox.js';
import { listReports, type Observation, type Report, toProblemKey } from './problems.js';

/**
 * A new leader says nothing for this long, because workers and managers are still reconnecting. A
 * manager that crashes again and again right after its start will not send heartbeats either.
 */
const SETTLING_MS = 10_000;
const HEARTBEAT_MS = 60_000;
/** Timers fire a little early or late, and a heartbeat should not miss its round because of that. */
const TOLERANCE_MS = 1000;
/** If no channel has been reachable for this long, the heartbeats stop. */
const UNREACHABLE_MS = 10 * 60_000;
/** In a very large cluster the alerts are computed less often, so that they take only this share of the time. */
const MAX_BUSY_SHARE = 0.02;
const MAX_PAUSE_MS = 30_000;

/** What the leader knows about one channel. The replicated state catches up after a short delay. */
interface Line {
  readonly revision: Channel['revision'];
  readonly outbox: Outbox;
  /** The result of `summarize` for the problems and the delivery that were last committed. */
  stored: string;
  isStoring: boolean;
  heartbeatAt: MonotonicTime;
  isBeating: boolean;
}

/** Sends the cluster's notifications for as long as one leadership lasts. */
export class LeaderNotifier {
  readonly leadership: Leadership;
  readonly #context: NotifierContext;
  readonly #lines = new Map<string, Line>();
  readonly #startedAt: ClusterTime;
  #observeAt: MonotonicTime = Number.NEGATIVE_INFINITY;

  constructor(context: NotifierContext, leadership: Leadership) {
    this.#context = context;
    this.leadership = leadership;
    this.#startedAt = context.sources.replica.clusterMs();
  }

  /** Starts what is due. Each channel proceeds by itself, so a slow receiver delays no other channel. */
  tick(): Promise<void>[] {
    const { sources, clock } = this.#context;
    const { state } = sources.replica;
    const { channels } = state.notifications;
    for (const [name, line] of this.#lines)
      if (channels.get(name)?.revision !== line.revision) this.#drop(name);
    if (clock.nowMs() - this.leadership.startedAt < SETTLING_MS) return [];

    const active = [...channels.values()].filter(hasTarget);
    const messageLines = active
      .filter(({ format }) => format !== 'heartbeat')
      .map((channel) => this.#getLine(channel));
    const hasMessageChannel = messageLines.length > 0;
    this.leadership.isNobodyReachable =
      hasMessageChannel && messageLines.every((line) => this.#isUnreachable(line));

    const seen = hasMessageChannel ? this.#observe() : null;
    const toDate = (at: ClusterTime) => toWallTime(state.clockSegments, at);
    return active.map(async (channel) => {
      const line = this.#getLine(channel);
      const sending =
        channel.format === 'heartbeat'
          ? this.#beat(line)
          : seen &&
            line.outbox.update(channel, seen, (reports) =>
              createMessage(
                this.#context,
                reports.map((report) => noteRemoval(state, report, toItem(report, toDate))),
              ),
            );
      // The problems are stored while the message is on its way, and again when it has arrived.
      await Promise.all([this.#store(channel.name, line), sending]);
      await this.#store(channel.name, line);
    });
  }

  /** Sends a test at once, even during a mute or a backoff. */
  async test(channel: Channel & { readonly target: ChannelTarget }): Promise<Delivery> {
    const line = this.#getLine(channel);
    const item = createTestItem(channel.name, this.#context.dateMs());
    const message = { ...createMessage(this.#context, [item]), isTest: true };
    const delivery = await line.outbox.courier.deliver(formatRequest(channel, message));
    line.stored = '';
    void this.#store(channel.name, line);
    return delivery;
  }

  /** The stored delivery can be older, because not every heartbeat or retry is stored. */
  getLastDelivery({ name, revision, lastDelivery }: Channel): Delivery | null {
    const line = this.#lines.get(name);
    return line?.revision === revision ? line.outbox.courier.last : lastDelivery;
  }

  close(): void {
    for (const name of this.#lines.keys()) this.#drop(name);
  }

  #drop(name: string): void {
    this.#lines.get(name)?.outbox.courier.close();
    this.#lines.delete(name);
  }

  #getLine(channel: Channel & { readonly target: ChannelTarget }): Line {
    const { name, revision, target, problems, lastDelivery } = channel;
    const known = this.#lines.get(name);
    if (known?.revision === revision) return known;

    this.#drop(name);
    const outbox = new Outbox(new Courier(this.#context, name, target, lastDelivery), problems);
    const line = {
      revision,
      outbox,
      stored: summarize(problems, lastDelivery),
      isStoring: false,
      heartbeatAt: Number.NEGATIVE_INFINITY,
      isBeating: false,
    };
    this.#lines.set(name, line);
    return line;
  }

  /** Whether the channel has been failing for ten minutes, and has a message that it cannot deliver. */
  #isUnreachable({ outbox }: Line): boolean {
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
    if (startedAt < this.#observeAt) return null;
    const alerts = computeDetailedAlerts(sources);
    this.#observeAt =
      startedAt + Math.min((clock.nowMs() - startedAt) / MAX_BUSY_SHARE, MAX_PAUSE_MS);

    const keys = new Set(alerts.flatMap((alert) => [toProblemKey(alert), alert.code]));
    // A dead node cannot report its low disk. But if it was stopped on purpose, its problem is over.
    const lost = new Set(
      alerts.filter(({ code, level }) => code === 'nodeLost' && level === 'bad').map(toProblemKey),
    );
    return {
      nowMs: replica.clusterMs(),
      alerts,
      observingSince: this.#startedAt,
      isHidden: (problem) =>
        lost.has(toProblemKey(problem.alert)) || isHidden(replica.state, keys, problem),
      storesIncidents: hasRule(replica.state, 'problemDetails'),
      isMuted: isMuted(this.#context),
    };
  }

  async #beat(line: Line): Promise<void> {
    const { sources, clock } = this.#context;
    const { courier } = line.outbox;
    const nowMs = clock.nowMs();
    if (line.isBeating || !courier.isReady) return;
    if (nowMs - line.heartbeatAt < HEARTBEAT_MS - TOLERANCE_MS) return;
    // If no channel works, skip the heartbeat. The external monitor will then raise an alarm, which
    // is our last way to reach a person.
    if (this.leadership.isNobodyReachable) return;

    line.isBeating = true;
    // A linearizable read succeeds only if a majority of the managers still follows this leader.
    const hasMajority = await sources.replica.read().then(
      () => true,
      () => false,
    );
    if (hasMajority && (await courier.deliver(HEARTBEAT)).error === null) line.heartbeatAt = nowMs;
    line.isBeating = false;
  }

  /** If the commit fails, the next tick tries again. Sending never waits for a commit. */
  async #store(id: string, line: Line): Promise<void> {
    const { replica } = this.#context.sources;
    const { courier } = line.outbox;
    const problems = selectStorableProblems(line.outbox.problems, replica.state.version);
    const summary = summarize(problems, courier.last);
    const isCurrent = this.#lines.get(id) === line && replica.leadership === this.leadership;
    if (summary === line.stored || line.isStoring || !isCurrent) return;

    const { revision } = line;
    const command = {
      type: 'recordChannel',
      id,
      revision,
      problems,
      lastDelivery: courier.last,
    } as const;
    line.isStoring = true;
    line.stored = await replica.propose([command], estimateBytes(problems), 'internal').then(
      () => summary,
      () => '',
    );
    line.isStoring = false;
  }
}

export const hasTarget = (channel: Channel): channel is Channel & { target: ChannelTarget } =>
  channel.target !== null;

const estimateBytes = (problems: readonly Problem[]): number =>
  problems.reduce((sum, { alert }) => sum + 400 + alert.text.length, 256);

const summarize = (problems: readonly Problem[], last: Delivery | null): string =>
  summarizeProblems(problems) + JSON.stringify([last?.error, last?.retryAt]);

/** The alert about a dead node also ends when the node is removed, which happens by itself after a day. */
function noteRemoval(state: ClusterState, { problem }: Report, item: MessageItem): MessageItem {
  const { code, subject } = problem.alert;
  if (code !== 'nodeLost' || subject === null || state.nodes.has(nodeId(subject))) return item;
  return { ...item, text: `${item.text} The node has not come back, and has been removed.` };
}

/**
 * Whether the problem's alert could not appear at the moment, even if its cause were still there.
 * `current` has the keys and the codes of the current alerts.
 */
function isHidden(
  state: ClusterState,
  current: ReadonlySet<string>,
  { key, alert }: Problem,
): boolean {
  const { code, subject } = alert;
  if (code === 'taskUnschedulable') {
    // Release 0.8.0 had one problem for all queues, which must not look solved after an upgrade.
    const standsForAllQueues = key === code;
    return current.has('noNodeReady') || (standsForAllQueues && current.has(code));
  }

  const kind = ALERT_KINDS[code].subject;
  if (kind === 'manager' && code !== 'backupFailing')
    return current.has(toProblemKey({ code: 'managerSilent', subject }));

  const service = kind === 'service' ? state.services.byId.get(subject ?? '') : undefined;
  if (service === undefined || service.replicas === 0) return false;
  // The dead node of a global service is removed after a day, but that does not repair the service.
  const hasNoNodeLeft = service.replicas === null && listSuitableNodes(state, service).length === 0;
  // A service has no alert at the start of an update, although the update may not repair the service.
  return isRollingOut(service) || (hasNoNodeLeft && alert.facts?.isDown === true);
}
