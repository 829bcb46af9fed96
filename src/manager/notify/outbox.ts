import { acceptsAlert, type Channel, type Problem } from '../../model/channel.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { Courier } from './delivery.ts';
import { formatRequest } from './formats.ts';
import { assignIncidents, selectOneIncident } from './incidents.ts';
import type { Message } from './message.ts';
import {
  adaptKeys,
  listReports,
  markDelivered,
  type Observation,
  type Report,
  updateProblems,
} from './problems.ts';

/**
 * A message waits this long, so that a lost node and the services on that node share one message.
 */
const GATHER_MS = 10_000;
const MIN_INTERVAL_MS = 30_000;

/** The problems of one channel, and the pace at which messages about them are sent. */
export class Outbox {
  problems: readonly Problem[];
  readonly courier: Courier;
  /** Since when there has been something to announce, or null if there is nothing. */
  #dueSince: ClusterTime | null = null;
  #sentAt: ClusterTime = Number.NEGATIVE_INFINITY;

  constructor(courier: Courier, problems: readonly Problem[]) {
    this.courier = courier;
    this.problems = problems;
  }

  /**
   * Takes note of the alerts that the channel accepts. If a message is due, this sends the message,
   * and resolves when the attempt has ended. The problems are updated before the call returns.
   */
  async update(
    channel: Channel,
    observation: Observation,
    toMessage: (reports: readonly Report[]) => Message,
  ): Promise<void> {
    const { nowMs } = observation;
    const alerts = observation.alerts.filter((alert) => acceptsAlert(channel, alert));
    // If a code has been excluded since, its problems must not be announced as resolved.
    const accepted = this.problems.filter(({ alert }) => acceptsAlert(channel, alert));

    // A paging service wakes nobody for an incident that has been acknowledged, and a warning can
    // stay open for months. So in Alertmanager's format, warnings and outages never share a
    // message.
    const separatesLevels = channel.format === 'alertmanager';
    const known = adaptKeys(accepted, separatesLevels);
    this.problems = updateProblems(known, { ...observation, alerts }, { separatesLevels });
    if (separatesLevels) this.problems = assignIncidents(this.problems);

    const due = observation.isMuted ? [] : listReports(this.problems, nowMs);
    const reports = separatesLevels ? selectOneIncident(due) : due;
    if (reports.length === 0) {
      this.#dueSince = null;
      return;
    }

    this.#dueSince ??= nowMs;
    const isGathering = nowMs - this.#dueSince < GATHER_MS;
    const hasJustSent = nowMs - this.#sentAt < MIN_INTERVAL_MS;
    if (!this.courier.isReady || isGathering || hasJustSent) return;

    const { error } = await this.courier.deliver(formatRequest(channel, toMessage(reports)));
    if (error !== null) return;
    this.problems = markDelivered(this.problems, reports, nowMs);
    this.#sentAt = nowMs;
    this.#dueSince = null;
  }
}

/**
 * A text that changes whenever the problems are worth storing again. It leaves out the texts of the
 * alerts, which often contain a number that changes every second.
 */
export const summarizeProblems = (problems: readonly Problem[]): string =>
  JSON.stringify(
    problems.map(({ key, phase, announced, quietSince, down, incident }) => [
      key,
      phase,
      announced,
      quietSince,
      down,
      incident,
    ]),
  );
