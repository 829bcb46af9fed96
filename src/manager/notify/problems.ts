/*
 * Decides what to announce. This file is pure: it gets the alerts and the time, and returns values.
 *
 * Suppose that the service `web` loses an instance, recovers, loses another instance, and then gets
 * a failed rollout. The list of alerts changes four times, but a person should get two messages:
 * one that `web` is in trouble, and one that the trouble is over. So all alerts about `web` are one
 * *problem*, which goes through these phases:
 *
 *   pending  The alert has appeared. If it goes away, the problem is forgotten after ten minutes.
 *   open     The alert has lasted a minute, or keeps coming back. The problem must be announced.
 *   ended    There has been no alert for five minutes. The end must be announced.
 *
 * An open or ended problem stays in the list until the receiver has accepted a message about its
 * end. So if a receiver is down during a whole incident, it will hear of the incident afterwards.
 *
 * An alert of the level `bad` is an *outage*, and any other is a warning. A problem remembers:
 *
 *   quietSince  Since when its alert has been absent. Null while the alert is present.
 *   badSince    Since when it has been an outage, or null. `warnSince` is the same for a warning.
 *   appearedAt  When its alert last appeared, up to three times.
 *   earlierMs   How long the appearances before the current one have lasted in total.
 *   announced   What the receiver was last told, and when. Null before the first message.
 *   down        The *downtime*, in which its subject does not work at all, if there is one.
 */
import { type Alert, type DetailedAlert, withoutFacts } from '../../model/alert.ts';
import { ALERT_KINDS } from '../../model/alert-kinds.ts';
import type { Downtime, Problem } from '../../model/channel.ts';
import type { ClusterTime } from '../../model/time.ts';

const MINUTE_MS = 60_000;
const LASTING_MS = MINUTE_MS;
const QUIET_MS = 5 * MINUTE_MS;
/** A new leader needs this long to see every alert again. `proxySilent` takes longest. */
const RELEARN_MS = MINUTE_MS;
const REPEAT_MS = 24 * 60 * MINUTE_MS;
/** A problem that was announced more recently than this is left out of the daily reminder. */
const MIN_REMINDER_MS = 60 * MINUTE_MS;
const FLAPPING = { appearances: 3, withinMs: 10 * MINUTE_MS, totalMs: 5 * MINUTE_MS };
/** Problems beyond this number share one entry. */
export const MAX_PROBLEMS = 2000;
export const OVERFLOW_KEY = 'further problems';
const WARNING_PREFIX = 'warning: ';
const DOWN_PREFIX = 'down: ';
/** Changes beyond this number wait for the next message. */
const MAX_CHANGES = 500;
const MAX_TEXT_BYTES = 600;

type AlertIdentity = Pick<DetailedAlert, 'code' | 'subject' | 'facts'>;

/**
 * The name that stays the same for as long as the alert's problem lasts, or null if there is none.
 */
export function getLastingSubject({ code, subject, facts }: AlertIdentity): string | null {
  const kind = ALERT_KINDS[code].subject;
  if (kind === 'task' || kind === 'workflow') return facts?.queue ?? null;
  // The subject of `backupFailing` is the manager that makes the backups, which a failover changes.
  return code === 'backupFailing' ? null : subject;
}

/** Alerts with the same key are the same problem, whatever their texts and codes are. */
export function toProblemKey(alert: AlertIdentity): string {
  const { code } = alert;
  const subject = getLastingSubject(alert);
  if (subject === null) return code;
  // A stray task can stay in its queue for weeks, and must not hide that the other tasks there
  // fail.
  if (code === 'taskUnschedulable') return `no node for queue ${subject}`;
  if (code === 'workflowFailed') return `failed workflows in queue ${subject}`;
  // The same applies to an undoing that nobody has completed.
  if (code === 'undoOutstanding') return `outstanding undoing in queue ${subject}`;
  if (code === 'stepMismatch') return `mismatched steps in queue ${subject}`;

  const kind = ALERT_KINDS[code].subject;
  const isOneProblem =
    kind === 'node' || kind === 'service' || kind === 'queue' || kind === 'volume';
  return `${isOneProblem ? kind : code} ${subject}`;
}

export interface Observation {
  readonly nowMs: ClusterTime;
  /** The current alerts that the channel accepts, worst first. */
  readonly alerts: readonly DetailedAlert[];
  /**
   * When this manager began to observe. A new leader does not know at once whether a disk is still
   * low, so it watches for a minute before it announces the end of any problem.
   */
  readonly observingSince: ClusterTime;
  /** Whether a problem cannot be seen at the moment, like the low disk of a dead manager. */
  isHidden(problem: Problem): boolean;
  readonly isMuted: boolean;
}

/**
 * Returns the problems after one more look at the alerts. With `separatesLevels`, a node's warning
 * and the same node's outage are two problems, so a problem never changes its level.
 */
export function updateProblems(
  problems: readonly Problem[],
  observation: Observation,
  { separatesLevels = false } = {},
): Problem[] {
  const alerts = pickWorstAlerts(problems, observation.alerts, separatesLevels);
  if (separatesLevels) separateDowntimes(problems, alerts);

  const updated: Problem[] = [];
  for (const problem of problems) {
    const alert = alerts.get(problem.key);
    alerts.delete(problem.key);
    const next = alert
      ? withAlert(problem, alert, observation)
      : withoutAlert(problem, observation);
    if (next !== null) updated.push(next);
  }
  // The remaining alerts belong to no known problem.
  for (const [key, alert] of alerts) updated.push(createProblem(key, alert, observation.nowMs));

  return updated.map((problem) => withDowntime(problem, observation.nowMs));
}

const getLevelPrefix = ({ level }: Alert, separatesLevels: boolean): string =>
  separatesLevels && level === 'warn' ? WARNING_PREFIX : '';

/**
 * A channel keeps its problems when it gets another format, but the keys depend on the format. Under
 * its old key, a problem would be announced twice, and then be resolved although its alert goes on.
 */
export function adaptKeys(problems: readonly Problem[], separatesLevels: boolean): Problem[] {
  const byKey = new Map<string, Problem>();
  for (const problem of problems) {
    // A receiver that has been told of a problem must hear of its end under the same key.
    const key = problem.announced === null ? adaptKey(problem, separatesLevels) : problem.key;
    const isTakenByAnnounced = byKey.get(key)?.announced != null;
    if (!isTakenByAnnounced) byKey.set(key, { ...problem, key });
  }
  return [...byKey.values()];
}

function adaptKey({ key, alert }: Problem, separatesLevels: boolean): string {
  const prefix = [WARNING_PREFIX, DOWN_PREFIX].find((known) => key.startsWith(known));
  if (prefix === undefined) return getLevelPrefix(alert, separatesLevels) + key;
  return separatesLevels ? key : key.slice(prefix.length);
}

function withDowntime(problem: Problem, nowMs: ClusterTime): Problem {
  const { down: _, ...rest } = problem;
  const down = updateDowntime(problem, nowMs);
  return down === null ? rest : { ...rest, down };
}

/** Whether the alert's subject, such as a service or queue, has stopped working altogether. */
const isDown = (alert: DetailedAlert | undefined): boolean => alert?.facts?.isDown === true;

/** Returns the worst alert for the key of each problem. */
function pickWorstAlerts(
  problems: readonly Problem[],
  worstFirst: readonly DetailedAlert[],
  separatesLevels: boolean,
): Map<string, DetailedAlert> {
  const known = new Set(problems.map(({ key }) => key));
  const alerts = new Map<string, DetailedAlert>();
  for (const alert of worstFirst) {
    const prefix = getLevelPrefix(alert, separatesLevels);
    let key = prefix + toProblemKey(alert);
    if (!known.has(key) && known.size >= MAX_PROBLEMS) key = prefix + OVERFLOW_KEY;
    known.add(key);

    const isWorst = !alerts.has(key) || (isDown(alert) && !isDown(alerts.get(key)));
    if (isWorst) alerts.set(key, { ...alert, text: shorten(alert.text) });
  }
  return alerts;
}

/**
 * Somebody may have acknowledged the incident of a service that has two of its three instances. If
 * that service then goes down, the downtime becomes a problem of its own, which can page again.
 */
function separateDowntimes(problems: readonly Problem[], alerts: Map<string, DetailedAlert>): void {
  for (const { key, announced, down } of problems) {
    const alert = alerts.get(key);
    const wasAnnouncedAsMilder = announced !== null && down?.isAnnounced !== true;
    if (alert === undefined || !isDown(alert) || !wasAnnouncedAsMilder) continue;
    if (key.startsWith(DOWN_PREFIX)) continue;

    alerts.set(DOWN_PREFIX + key, alert);
    // The original problem stays open, but without the fact that its subject is down.
    alerts.set(key, withoutFacts(alert));
  }
}

/**
 * An announced downtime outlasts a short recovery, so that a service which flaps is announced once.
 */
function updateDowntime({ alert, quietSince, down }: Problem, nowMs: ClusterTime): Downtime | null {
  const isDownNow = quietSince === null && isDown(alert);
  if (isDownNow)
    return { since: down?.since ?? nowMs, isAnnounced: down?.isAnnounced ?? false, endedAt: null };
  if (down?.isAnnounced !== true) return null;

  const endedAt = down.endedAt ?? nowMs;
  return nowMs - endedAt >= QUIET_MS ? null : { ...down, endedAt };
}

function shorten(text: string): string {
  const { read } = new TextEncoder().encodeInto(text, new Uint8Array(MAX_TEXT_BYTES));
  return read < text.length ? `${text.slice(0, read)}…` : text;
}

const createProblem = (key: string, alert: DetailedAlert, nowMs: ClusterTime): Problem => ({
  key,
  alert,
  since: nowMs,
  appearedAt: [nowMs],
  earlierMs: 0,
  badSince: alert.level === 'bad' ? nowMs : null,
  warnSince: alert.level === 'warn' ? nowMs : null,
  quietSince: null,
  phase: 'pending',
  announced: null,
});

/** Updates a problem whose alert is present, and opens the problem if it has lasted long enough. */
function withAlert(before: Problem, alert: DetailedAlert, observation: Observation): Problem {
  const { nowMs } = observation;
  const badSince = alert.level === 'bad' ? (before.badSince ?? nowMs) : null;
  // During an update, a service shows its warnings but not its outage. That is no improvement.
  const isOnlyWarning = alert.level === 'warn' && !observation.isHidden(before);
  const warnSince = isOnlyWarning ? (before.warnSince ?? nowMs) : null;
  const problem = { ...before, alert, badSince, warnSince, quietSince: null };
  if (before.phase !== 'pending') return { ...problem, phase: 'open' };

  if (before.quietSince === null) return openIfDue(problem, nowMs);
  return openIfDue(withReappearance(problem, before.quietSince, nowMs), nowMs);
}

/** Records that the alert of a pending problem is back, after an absence since `quietSince`. */
function withReappearance(problem: Problem, quietSince: ClusterTime, nowMs: ClusterTime): Problem {
  // After five quiet minutes, the earlier appearances no longer add to the total duration. They
  // still count towards the rule of three appearances in ten minutes.
  const wasLongQuiet = nowMs - quietSince >= QUIET_MS;
  const lastedMs = quietSince - (problem.appearedAt.at(-1) ?? problem.since);
  return {
    ...problem,
    appearedAt: [...problem.appearedAt, nowMs].slice(-FLAPPING.appearances),
    earlierMs: wasLongQuiet ? 0 : problem.earlierMs + lastedMs,
  };
}

/** Opens a pending problem if its alert keeps coming back, or has lasted long enough. */
function openIfDue(problem: Problem, nowMs: ClusterTime): Problem {
  const [first = nowMs] = problem.appearedAt;
  const last = problem.appearedAt.at(-1) ?? nowMs;
  if (isFlapping(problem, nowMs)) return { ...problem, phase: 'open', since: first };
  return nowMs - last >= LASTING_MS ? { ...problem, phase: 'open', since: last } : problem;
}

/**
 * Whether an alert has come back so often that it must be announced. Usually three appearances
 * within ten minutes are enough.
 *
 * When the machines restart in turn, each node or manager is away once, but a service or the whole
 * cluster can be affected briefly by every restart. So the alerts about a service, a task or the
 * cluster must add up to five minutes. A service that crashes does not depend on this rule, because
 * it has an alert of its own.
 */
function isFlapping({ alert, appearedAt, earlierMs }: Problem, nowMs: ClusterTime): boolean {
  if (appearedAt.length < FLAPPING.appearances) return false;
  const kind = alert.subject === null ? null : ALERT_KINDS[alert.code].subject;
  if (kind === null || kind === 'service' || kind === 'task') return earlierMs >= FLAPPING.totalMs;
  return nowMs - (appearedAt[0] ?? 0) <= FLAPPING.withinMs;
}

/** Updates a problem whose alert is absent. Returns null if the problem can be forgotten. */
function withoutAlert(before: Problem, observation: Observation): Problem | null {
  const { nowMs, observingSince, isMuted } = observation;
  // Nobody wants to hear later of what came and went during a maintenance.
  if (isMuted && before.announced === null) return null;
  if (before.phase === 'open' && observation.isHidden(before))
    return { ...before, warnSince: null, quietSince: null };

  const quietSince = before.quietSince ?? nowMs;
  const problem = { ...before, quietSince, badSince: null };
  if (before.phase === 'pending') return nowMs - quietSince > FLAPPING.withinMs ? null : problem;
  const hasEnded = nowMs - quietSince >= QUIET_MS && nowMs - observingSince >= RELEARN_MS;
  return hasEnded ? { ...problem, phase: 'ended' } : problem;
}

/**
 * What a message says about a problem. The less obvious values are:
 *
 * - `worse`: A warning that was announced has become `bad`, or a subject that still worked in part
 *   has gone down altogether.
 * - `better`: The outage is over, but a warning keeps the problem open.
 * - `missed`: The problem ended before the message about its beginning could be delivered.
 * - `unchanged`: Only receivers that expect the whole list in each message are told.
 */
export type News = 'new' | 'worse' | 'better' | 'reminder' | 'ended' | 'missed' | 'unchanged';

export interface Report {
  readonly news: News;
  readonly problem: Problem;
}

const ORDER: readonly News[] = [
  'new',
  'worse',
  'missed',
  'ended',
  'better',
  'reminder',
  'unchanged',
];

/** The contents of the next message, most important first. The list is empty if nothing is due. */
export function listReports(problems: readonly Problem[], nowMs: ClusterTime): Report[] {
  // All reminders are sent together, so that ten open problems cause one message a day.
  const isReminderDue = problems.some(
    ({ quietSince, announced }) =>
      quietSince === null && announced !== null && nowMs - announced.at >= REPEAT_MS,
  );

  // Order by the news, and for the same news put outages before warnings.
  const rank = ({ news, problem }: Report): number =>
    2 * ORDER.indexOf(news) + Number(problem.alert.level === 'warn');
  const reports = problems
    .filter(({ phase }) => phase !== 'pending')
    .map((problem) => ({ news: getNews(problem, isReminderDue, nowMs), problem }))
    .sort((a, b) => rank(a) - rank(b));

  if (reports.every(({ news }) => news === 'unchanged')) return [];
  return reports.filter(({ news }, index) => index < MAX_CHANGES || news === 'unchanged');
}

function getNews(problem: Problem, isReminderDue: boolean, nowMs: ClusterTime): News {
  const { phase, announced, badSince, warnSince, quietSince, down } = problem;
  if (phase === 'ended') return announced === null ? 'missed' : 'ended';
  if (announced === null) return 'new';

  const hasStayedBad = badSince !== null && nowMs - badSince >= LASTING_MS;
  if (announced.level === 'warn' && hasStayedBad) return 'worse';
  const hasGoneDown = down?.isAnnounced === false && nowMs - down.since >= LASTING_MS;
  if (hasGoneDown) return 'worse';

  // A low disk can keep a node's problem open for months. If that node dies and returns, the
  // receiver must hear that the outage is over, and later must hear of the node's next death.
  const hasEased = quietSince === null && warnSince !== null && nowMs - warnSince >= QUIET_MS;
  if (announced.level === 'bad' && hasEased) return 'better';

  const deservesReminder = quietSince === null && nowMs - announced.at >= MIN_REMINDER_MS;
  return isReminderDue && deservesReminder ? 'reminder' : 'unchanged';
}

/**
 * Returns the problems after the receiver has accepted a message with `reports`. The problems may
 * have changed while the message was on its way.
 */
export function markDelivered(
  problems: readonly Problem[],
  reports: readonly Report[],
  nowMs: ClusterTime,
): Problem[] {
  const byKey = new Map(reports.map((report) => [report.problem.key, report]));
  return problems.flatMap((problem) => {
    const report = byKey.get(problem.key);
    if (report === undefined || report.news === 'unchanged') return problem;
    if (report.problem.phase === 'ended') {
      const hasReturned = problem.phase !== 'ended';
      return hasReturned ? createProblem(problem.key, problem.alert, nowMs) : [];
    }

    const announced = { ...getAnnounced(report), at: nowMs };
    const { down } = report.problem;
    return { ...problem, announced, ...(down && { down: { ...down, isAnnounced: true } }) };
  });
}

/** The code and the level under which a receiver knows a problem once it has got this report. */
export function getAnnounced({ news, problem }: Report): Pick<Alert, 'code' | 'level'> {
  const { code, level } = problem.announced ?? problem.alert;
  if (news === 'worse') return { code, level: 'bad' };
  return { code, level: news === 'better' ? 'warn' : level };
}
