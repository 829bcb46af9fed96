/**
 * Judges the steps of the night. Each function gets the evidence that a step has gathered, and
 * returns a sentence for each fault, so an empty list means that the step has passed.
 *
 * This file is pure, so that verdict.test.ts can show each rule to fail without playing a night.
 * Times that end in `At` are on the wall clock, in milliseconds.
 */
import type { Visit } from '../../support/bookshop/visitors.ts';
import { countLosses, type Ledgers, type Losses } from './losses.ts';

/** A person must hear of an outage within this time, by a message or by a missing heartbeat. */
export const ALARM_MS = 180_000;
/** The visitors place this many orders in five seconds. */
export const SOME_ORDERS = 20;
/** The subject of the message that the death of the database's machine must cause. */
const DATABASE = 'service bookshop.db';
const MAX_EXAMPLES = 10;

export interface Message {
  readonly text: string;
  readonly at: number;
}

/** Something that was read before and after an event, such as the id of a process. */
export interface Readings<Value = string> {
  readonly before: Value;
  readonly after: Value;
}

export interface OrderEvidence {
  /** The visits that have begun during the step. */
  readonly visits: readonly Visit[];
  /** The records at the end of the step. They cover the earlier steps too. */
  readonly ledgers: Ledgers;
}

/** What has happened during `quorate volumes restore --test`. */
export interface Rehearsal {
  /** Null if the command has exited with another code than 0. */
  readonly output: string | null;
  /** The visits that have begun while the command was running. */
  readonly visits: readonly Visit[];
  /** The time at which the live PostgreSQL has started. */
  readonly database: Readings;
}

export interface RoutineEvidence extends OrderEvidence {
  readonly rehearsal: Rehearsal;
  readonly messages: readonly Message[];
  /** The ids of Traefik's container and process. */
  readonly proxy: Readings;
  /** What the routine work should have replaced, by names such as `the release on n2`. */
  readonly replaced: Readonly<Record<string, Readings>>;
}

export interface RestoreEvidence extends OrderEvidence {
  /**
   * The orders that were acknowledged before the database's last backup began, except for the
   * orders that an earlier step has lost.
   */
  readonly savedIds: readonly string[];
}

export interface DatabaseLossEvidence extends RestoreEvidence {
  readonly diedAt: number;
  /** The node of the database's volume. */
  readonly node: Readings;
  readonly messages: readonly Message[];
}

export interface ClusterLossEvidence extends RestoreEvidence {
  readonly destroyedAt: number;
  readonly restoreBeganAt: number;
  /** The times of the heartbeats of the destroyed cluster and of the restored cluster. */
  readonly heartbeats: readonly number[];
  /** The epochs of the tasks of a late order before the loss, and of the first order after it. */
  readonly epoch: Readings<number>;
}

export function judgeRoutine(evidence: RoutineEvidence): string[] {
  const { rehearsal, messages, proxy, replaced, visits, ledgers } = evidence;
  const acknowledgedIds = visits.filter(({ failure }) => failure === null).map(({ id }) => id);
  const faults = [
    ...judgeRehearsal(rehearsal),
    ...judgeOrders(acknowledgedIds, ledgers),
    ...requireNone(evidence, 'orders left in the state "new"', 'payments skipped', 'mails skipped'),
    ...messages.map(({ text }) => `routine work has sent a message: ${text}`),
  ];

  if (proxy.after !== proxy.before) faults.push("Traefik's container has not run throughout");
  for (const [name, { before, after }] of Object.entries(replaced)) {
    if (after === before) faults.push(`${name} was not replaced`);
  }
  return faults;
}

function judgeRehearsal({ output, visits, database }: Rehearsal): string[] {
  const failures = visits.flatMap(({ failure }) => failure ?? []);
  const faults = reportAny('orders were refused during the rehearsal', failures);

  const hasPassed = output?.includes('has passed. Nothing was changed') === true;
  if (!hasPassed) faults.push('the rehearsal has not passed');
  if (visits.length === 0) faults.push('no order was placed during the rehearsal');
  if (database.after !== database.before) faults.push('the rehearsal has restarted the database');
  return faults;
}

export function judgeDatabaseLoss(evidence: DatabaseLossEvidence): string[] {
  const { diedAt, node, messages } = evidence;
  const problems = listProblems(messages);
  const faults = [
    ...judgeRestore(evidence),
    ...requireNone(evidence, 'payments skipped'),
    ...reportAny('problems were announced twice', listRepeats(problems)),
    ...reportAny('the ends of problems were not announced', listUnresolved(messages)),
  ];

  const message = findDatabaseMessage(messages);
  if (message === undefined) faults.push('no message has named the database');
  else if (message.at - diedAt > ALARM_MS)
    faults.push(`the message about the database took ${message.at - diedAt} ms`);

  if (!problems.includes(`node ${node.before}`)) faults.push('no message has named the dead node');
  if (node.after === node.before) faults.push('the volume has stayed on the dead node');
  return faults;
}

export function judgeClusterLoss(evidence: ClusterLossEvidence): string[] {
  const faults = [...judgeRestore(evidence), ...judgeHeartbeats(evidence)];

  const { before, after } = evidence.epoch;
  if (after <= before) faults.push(`the epoch ${after} has followed the epoch ${before}`);
  return faults;
}

function judgeHeartbeats(evidence: ClusterLossEvidence): string[] {
  const { heartbeats, destroyedAt, restoreBeganAt } = evidence;
  const faults: string[] = [];

  const earlier = heartbeats.filter((at) => at <= destroyedAt);
  const gapsMs = earlier.map((at, index) => (earlier[index + 1] ?? destroyedAt) - at);
  if (earlier.length === 0 || gapsMs.some((gapMs) => gapMs >= ALARM_MS))
    faults.push('heartbeats were missing while the cluster was running');

  if (heartbeats.some((at) => at > destroyedAt && at <= restoreBeganAt))
    faults.push('the heartbeat has not stopped');
  if (!heartbeats.some((at) => at > restoreBeganAt)) faults.push('the heartbeat has not returned');
  return faults;
}

function judgeRestore({ savedIds, visits, ledgers }: RestoreEvidence): string[] {
  const faults = judgeOrders(savedIds, ledgers);

  // Each step lets some orders come between the backup and the loss. If those orders have survived,
  // the data has not come from that backup, and the step proves nothing.
  const lostCount = countLosses(visits, ledgers)['orders lost'];
  if (lostCount < SOME_ORDERS) faults.push(`only ${lostCount} orders count as lost`);
  return faults;
}

/** A restore can repeat the tasks of an earlier step, so the charges of the whole night count. */
function judgeOrders(requiredIds: readonly string[], { orders, charges }: Ledgers): string[] {
  if (requiredIds.length === 0) return ['there are no orders to look for'];

  const missingIds = requiredIds.filter((id) => !orders.has(id));
  return [
    ...reportAny('orders are missing', missingIds),
    ...reportAny('orders were charged twice', listRepeats(charges)),
  ];
}

function requireNone({ visits, ledgers }: OrderEvidence, ...kinds: (keyof Losses)[]): string[] {
  const losses = countLosses(visits, ledgers);
  return kinds.filter((kind) => losses[kind] > 0).map((kind) => `${kind}: ${losses[kind]}`);
}

/** Returns one fault with the number of cases and some examples, or no fault if there is no case. */
function reportAny(fault: string, cases: readonly string[]): string[] {
  if (cases.length === 0) return [];
  return [`${fault} (${cases.length}): ${cases.slice(0, MAX_EXAMPLES).join(', ')}`];
}

const listRepeats = (values: readonly string[]): string[] =>
  values.filter((value, index) => values.indexOf(value) < index);

/**
 * The subjects in the headings with a label, such as `node n3` in `PROBLEM: node n3, since …`. In a
 * long message, a heading can end right after its subject.
 */
function listSubjects(messages: readonly Message[], label: string): string[] {
  const heading = new RegExp(`^(?:${label}): ([^,\\n]+)`, 'gm');
  return messages.flatMap(({ text }) => [...text.matchAll(heading)].map(([, name = '']) => name));
}

const listProblems = (messages: readonly Message[]): string[] =>
  listSubjects(messages, 'PROBLEM|WARNING');

export function listUnresolved(messages: readonly Message[]): string[] {
  const resolved = listSubjects(messages, 'RESOLVED');
  return listProblems(messages).filter((subject) => !resolved.includes(subject));
}

export const findDatabaseMessage = (messages: readonly Message[]): Message | undefined =>
  messages.find((message) => listSubjects([message], 'PROBLEM').includes(DATABASE));
