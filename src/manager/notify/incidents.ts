/*
 * Divides the problems of a channel in Alertmanager's format into incidents.
 *
 * A paging service keeps one incident for each group of alerts, and wakes nobody for an incident
 * that has been acknowledged. Suppose that a machine dies with five services. That must be one
 * incident. But if a queue stalls an hour after somebody has acknowledged that incident, the stall
 * must open a second incident. A problem never moves to another incident, and all warnings share
 * one incident.
 */
import { FIRST_INCIDENT, type Problem } from '../../model/channel.ts';
import { getAnnounced, type Report, toProblemKey } from './problems.ts';

/**
 * Problems that begin within this time probably have one cause. The slowest direct effect of a
 * machine's death is the alert `proxySilent`, which appears after a minute.
 */
const SAME_OUTAGE_MS = 90_000;

/**
 * Gives an incident to each *outage* that is about to be announced. An outage is a problem of the
 * level `bad` that has lasted long enough to leave the phase `pending`.
 */
export function assignIncidents(problems: readonly Problem[]): Problem[] {
  const isOutage = ({ phase, alert }: Problem): boolean =>
    phase !== 'pending' && alert.level === 'bad';
  // A problem that was announced without an incident stays in the first incident.
  const isAssigned = ({ incident, announced }: Problem): boolean =>
    incident !== undefined || announced !== null;

  const incidents = new Map<number, Problem[]>();
  const add = (problem: Problem): void => {
    incidents.getOrInsertComputed(getIncident(problem), () => []).push(problem);
  };
  problems.filter(isOutage).filter(isAssigned).forEach(add);

  return problems.map((problem) => {
    if (!isOutage(problem) || isAssigned(problem)) return problem;
    const assigned = { ...problem, incident: chooseIncident(problem, incidents) };
    add(assigned);
    return assigned;
  });
}

const getIncident = ({ incident }: Problem): number => incident ?? FIRST_INCIDENT;

function chooseIncident(
  problem: Problem,
  incidents: ReadonlyMap<number, readonly Problem[]>,
): number {
  const lostNode = problem.alert.facts?.lostNode;
  const causeKey = lostNode && toProblemKey({ code: 'nodeLost', subject: lostNode });

  for (const [number, members] of incidents) {
    const beganTogether = members.every(({ since }) => problem.since - since <= SAME_OUTAGE_MS);
    const hasCause = members.some(({ key }) => key === causeKey);
    const isUnannounced = members.every(({ announced }) => announced === null);
    if (beganTogether || hasCause || isUnannounced) return number;
  }

  let unused = FIRST_INCIDENT;
  while (incidents.has(unused)) unused++;
  return unused;
}

/**
 * Keeps the reports of the incident with the most important change. The other incidents wait for
 * the next message, and the warnings go last. `reports` must be sorted as `listReports` sorts them.
 */
export function selectOneIncident(reports: readonly Report[]): Report[] {
  const isOutage = (report: Report): boolean => getAnnounced(report).level === 'bad';
  const outages = reports.filter(isOutage);

  const changed = outages.find(({ news }) => news !== 'unchanged');
  if (changed === undefined) return reports.filter((report) => !isOutage(report));
  return outages.filter(({ problem }) => getIncident(problem) === getIncident(changed.problem));
}
