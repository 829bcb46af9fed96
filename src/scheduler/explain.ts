import { InFlight } from './in-flight.js';
import { planAlone } from './quarantine.js';
import type { QueuePosition } from '../cluster/state/task-store.js';
import { nextDeadline } from '../cluster/state/deadlines.js';
import { EVERYTHING, isPaused } from '../cluster/state/paused.js';
import { dueAt } from '../cluster/state/queue.js';
import type { ClusterTime } from '../model/time.js';
import { NO_DEVICES, type Task } from '../model/model.js';
import type { Needs } from '../cluster/state/entries.js';
import type { ClusterState, NodeEntry } from '../cluster/state/state.js';
import type { NodeId } from '../model/ids.js';
import { STARTS_MIN, estimateStart, type Runs, startText } from './estimate.js';
import {
  amountText,
  constraintText,
  devicesText,
  hasNoCapacity,
  type Reason,
  type ReasonCode,
  whyNot,
  whyNotBeside,
} from './filters.js';
import type { Explanation } from '../protocol/schemas.js';

const NOTHING_IN_FLIGHT = new InFlight();
const NODES_SHOWN = 100;
const AHEAD_COUNTED = 1000;

/**
 * Explains the state of a task. For a pending one it lists why each node cannot run it, by the same
 * conditions as the plan.
 */
export function explain(state: ClusterState, task: Task, known: Known = NOTHING_MORE): Explanation {
  const { reaches } = known;
  const { id } = task.spec;
  const place = task.state === 'pending' ? state.tasks.positionOf(id, AHEAD_COUNTED) : undefined;
  if (place === undefined)
    return {
      id,
      state: task.state,
      summary: stateSummary(task),
      unblock: [],
      start: null,
      nodes: [],
    };
  const verdicts: Verdict[] = [];
  const { reserved } = planAlone(
    state,
    Number.POSITIVE_INFINITY,
    NOTHING_IN_FLIGHT,
    reaches,
    state.nowMs,
  );
  for (const node of state.nodes.values()) {
    const reasons = whyNot(node, place.requirement);
    if (node.state !== 'lost' && !reaches(node.id)) reasons.unshift(NOT_CONNECTED);
    const beside = whyNotBeside(node, task, state.nowMs, reserved);
    if (beside !== null) reasons.push(beside);
    verdicts.push({ node, reasons });
  }
  // Nodes with the fewest obstacles first.
  verdicts.sort((a, b) => a.reasons.length - b.reasons.length || (a.node.id < b.node.id ? -1 : 1));
  return {
    id,
    state: task.state,
    summary: pendingSummary(state, task, place, verdicts, known),
    unblock: advice(state, task, place, verdicts, known),
    start: startEstimate(state, task, place, verdicts, known),
    nodes: verdicts
      .slice(0, NODES_SHOWN)
      .map(({ node, reasons }) => ({ nodeId: node.id, fits: reasons.length === 0, reasons })),
  };
}

/** What only a leader knows. */
export interface Known {
  /** Whether the worker of the node is connected. */
  reaches(node: NodeId): boolean;
  /** Which workers had the handler last, as `3 had it until ...`; empty if none did. */
  hadHandler(name: string): string;
  /** Formats a time of the cluster. */
  time(atMs: ClusterTime): string;
  readonly runs: Runs;
  readonly nowMs: ClusterTime;
}
const NOTHING_MORE: Known = {
  reaches: () => true,
  hadHandler: () => '',
  time: String,
  runs: new Map(),
  nowMs: 0,
};

const NOT_CONNECTED: Reason = {
  code: 'nodeNotConnected',
  detail:
    'its worker is not connected: it comes back, or the node is lost when its lease has run out',
};

interface Verdict {
  readonly node: NodeEntry;
  readonly reasons: Reason[];
}

const BUSY: ReadonlySet<ReasonCode> = new Set([
  'cpuBusy',
  'memoryBusy',
  'slotsBusy',
  'devicesBusy',
  'othersRunThere',
  'keptForOne',
]);
const onlyBusy = ({ reasons }: Verdict): boolean =>
  reasons.length > 0 && reasons.every((reason) => BUSY.has(reason.code));
const fitting = ({ reasons }: Verdict): boolean => reasons.length === 0;
const has =
  (code: ReasonCode) =>
  ({ reasons }: Verdict): boolean =>
    reasons.some((reason) => reason.code === code);
const only =
  (code: ReasonCode) =>
  ({ reasons }: Verdict): boolean =>
    reasons.length > 0 && reasons.every((reason) => reason.code === code);

/** Whether the capacity of the node is unknown, because its worker was stopped. */
const unknownSize = ({ node }: Verdict): boolean => node.state === 'lost' && hasNoCapacity(node);

function stateSummary(task: Task): string {
  const last = task.attempts.at(-1);
  const tries = `attempt ${task.attempt} of ${task.spec.maxAttempts}`;
  const asked = task.cancelRequested ? '; a cancel was requested, its worker is stopping it' : '';
  switch (task.state) {
    case 'pending':
      return 'The task is pending.';
    case 'assigned':
      return `Assigned to node ${task.nodeId} (${tries}, epoch ${task.epoch}); the worker has not reported a start yet${asked}.`;
    case 'running':
      return `Running on node ${task.nodeId} (${tries}, epoch ${task.epoch})${asked}.`;
    case 'succeeded':
      return `Succeeded on node ${task.nodeId} (${tries}).`;
    case 'failed':
      return last === undefined
        ? `Failed before it ran${because(task.result?.error)}.`
        : `Failed after ${tries}: the last one ended ${last.outcome}${because(last.reason)}.`;
    case 'cancelled':
      return last === undefined || task.nodeId === null
        ? `Cancelled before it ran${because(task.result?.error)}.`
        : `Cancelled during ${tries} on node ${task.nodeId}${because(last.reason)}.`;
  }
}

const because = (reason: string | null | undefined): string =>
  reason === null || reason === undefined || reason === '' ? '' : ` (${reason})`;

/** What delays a pending task until `dueAt`. */
function waitsFor(task: Task): string {
  const dueMs = dueAt(task);
  if (task.backoffUntil === dueMs) return 'the backoff after its last attempt';
  return task.spec.runAt === dueMs ? 'its runAt' : 'its delay';
}

function pendingSummary(
  state: ClusterState,
  task: Task,
  place: QueuePosition,
  verdicts: readonly Verdict[],
  { hadHandler, time }: Known,
): string {
  const said = [`Pending${triesText(task)}.`];
  if (place.queued === 'delayed')
    said.push(`It waits until ${time(dueAt(task))} (${waitsFor(task)}).`);
  if (place.queued === 'blocked')
    said.push(
      `It waits until task ${state.uniques.blockerOf(task)} has ended, which has its unique key.`,
    );
  const since =
    state.paused.get(EVERYTHING) ??
    (task.spec.run.type === 'handler' ? state.paused.get(task.spec.run.name) : undefined);
  if (since !== undefined)
    said.push(
      `${state.paused.has(EVERYTHING) ? 'The whole cluster' : 'Its handler'} is paused since ${time(since)}: nothing is started.`,
    );
  const next = nextDeadline(task);
  if (next !== null)
    said.push(
      `It fails if it has not ${next.deadline === 'startDeadline' ? 'begun' : 'ended'} by ${time(next.at)} (${next.deadline}).`,
    );
  if (place.queued === 'alone')
    said.push('Its worker process ended while it ran, so it must now run alone.');
  const fit = verdicts.filter(fitting).length;
  const busy = verdicts.filter(onlyBusy).length;
  const { run } = task.spec;
  const had = run.type === 'handler' ? hadHandler(run.name) : '';
  if (
    run.type === 'handler' &&
    verdicts.every(has('handlerMissing')) &&
    (verdicts.length > 0 || had !== '')
  ) {
    said.push(`No worker has the handler ${run.name}${had === '' ? '' : `; ${had}`}.`);
  } else if (verdicts.length === 0) said.push('No node is registered.');
  else if (verdicts.every(has('secretMissing')))
    said.push(`No worker has ${secretsText(missingSecrets(place.requirement, verdicts))}.`);
  else if (verdicts.every(has('devicesInsufficient')))
    said.push(`No worker offers ${devicesText(place.requirement.devices)}.`);
  else if (fit > 0) said.push(`${count(fit, 'node')} of ${verdicts.length} could run it now.`);
  else if (busy > 0)
    said.push(
      `${count(busy, 'node')} of ${verdicts.length} could run it when other tasks end; none has room now.`,
    );
  else said.push(`None of ${count(verdicts.length, 'node')} can run it.`);
  if (place.queued !== 'delayed' && place.queued !== 'alone' && place.queued !== 'blocked')
    said.push(aheadText(place, task.spec.priority));
  if (verdicts.length > NODES_SHOWN)
    said.push(`${NODES_SHOWN} of ${verdicts.length} nodes are listed, nearest to fitting first.`);
  return said.join(' ');
}

function startEstimate(
  state: ClusterState,
  task: Task,
  { queued, requirement }: QueuePosition,
  verdicts: readonly Verdict[],
  { runs, nowMs }: Known,
): Explanation['start'] {
  if ((queued !== 'listed' && queued !== 'returned') || isPaused(state.paused, requirement.run))
    return null;
  if (!verdicts.some((verdict) => fitting(verdict) || onlyBusy(verdict))) return null;
  if (verdicts.some(fitting)) return { text: 'in a moment', fromMs: 0, toMs: 0 };
  const estimate = estimateStart(state, task, requirement, runs, nowMs);
  if (estimate === null)
    return {
      text: `not known yet: fewer than ${STARTS_MIN} similar tasks have started recently`,
      fromMs: null,
      toMs: null,
    };
  return { text: startText(estimate), ...estimate };
}

const count = (n: number, what: string): string => `${n} ${what}${n === 1 ? '' : 's'}`;

function triesText({ attempt, attempts, spec }: Task): string {
  const last = attempts.at(-1);
  return last === undefined
    ? ''
    : ` after ${count(attempt, 'attempt')} of ${spec.maxAttempts}: the last one ended ${last.outcome}${because(last.reason)}`;
}

/** Counts only tasks with the same needs and priority, up to AHEAD_COUNTED. */
function aheadText({ requirement, queued, ahead }: QueuePosition, priority: number): string {
  const { placeable, levels } = requirement;
  if (placeable <= 1) return 'No other task waits with the same needs.';
  const all = `${count(placeable, 'task')} wait with the same needs`;
  const top = levels[0]?.priority ?? priority;
  const above = top > priority ? `; those of higher priority, up to ${top}, go first` : '';
  if (queued === 'returned')
    return `${all}; it was submitted before most of them, so it is near the front of its priority${above}.`;
  return `${all}, ${ahead >= AHEAD_COUNTED ? `more than ${AHEAD_COUNTED}` : ahead} of its priority before it${above}.`;
}

function advice(
  { paused }: ClusterState,
  task: Task,
  place: QueuePosition,
  verdicts: readonly Verdict[],
  { time }: Known,
): string[] {
  const help: string[] = [];
  const { constraints, devices } = place.requirement;
  if (place.queued === 'delayed') help.push(`Wait until ${time(dueAt(task))}.`);
  const { run } = task.spec;
  if (paused.has(EVERYTHING)) help.push('Let tasks start again: quorate resume.');
  if (run.type === 'handler' && paused.has(run.name))
    help.push(`Let tasks of ${run.name} start again: quorate resume --handler ${run.name}.`);
  if (run.type === 'handler' && verdicts.length > 0 && verdicts.every(has('handlerMissing'))) {
    help.push(`Start a worker that has the handler ${run.name}.`);
    return help;
  }
  if (run.type === 'exec' && verdicts.length > 0 && verdicts.every(has('programsNotAllowed'))) {
    help.push('Start a worker that may run programs: quorate worker --allow exec.');
    return help;
  }
  if (run.type === 'container' && verdicts.length > 0 && verdicts.every(has('noContainers'))) {
    help.push(
      'Start a worker that may run containers, on a machine with Docker or Podman: quorate worker --allow container.',
    );
    return help;
  }
  if (verdicts.length === 0) {
    help.push('Start a worker: quorate worker --managers ...');
    return help;
  }
  if (verdicts.every(has('secretMissing'))) {
    const missing = secretsText(missingSecrets(place.requirement, verdicts));
    help.push(
      `Put ${missing} into the directory of secrets of a worker (quorate worker --secrets DIR): it takes notice by itself.`,
    );
    return help;
  }
  if (verdicts.every(has('devicesInsufficient'))) {
    help.push(
      `Start a worker that offers ${devicesText(devices)} (quorate worker --device KIND=ID,ID...), or submit the task with less.`,
    );
    return help;
  }
  if (verdicts.some(fitting)) {
    if (help.length === 0 && place.queued !== 'blocked')
      help.push(
        'Nothing is needed: it is placed with the next plan, after tasks of higher priority and older ones.',
      );
    return help;
  }
  const busy = verdicts.find(onlyBusy);
  if (busy !== undefined)
    help.push(
      `Wait until tasks on node ${busy.node.id} or another busy node end, add a node, or raise the task's priority on a new submit.`,
    );
  const away = verdicts.find(only('nodeNotConnected'));
  if (away !== undefined)
    help.push(
      `Wait for the worker of node ${away.node.id} to connect again: nothing else keeps the task from it.`,
    );
  const draining = verdicts.find(only('nodeDraining'));
  if (draining !== undefined)
    help.push(`Undrain node ${draining.node.id}: nothing else keeps the task from it.`);
  const lostOnes = verdicts.filter(only('nodeLost'));
  const lost = lostOnes.find((verdict) => !unknownSize(verdict)) ?? lostOnes[0];
  if (lost !== undefined)
    help.push(
      `Bring the worker of node ${lost.node.id} back: ${unknownSize(lost) ? 'what it will offer is not known' : 'nothing else keeps the task from it'}.`,
    );
  const leaving = verdicts.find(only('nodeOffersNothing'));
  if (leaving !== undefined)
    help.push(
      `Start a worker for node ${leaving.node.id} again, with capacity: nothing else keeps the task from it.`,
    );
  const unlabelled = verdicts.find(only('labelMismatch'));
  if (unlabelled !== undefined)
    help.push(
      `Give node ${unlabelled.node.id} or another one the labels that are wanted: ${constraints.map(constraintText).join('; ')}.`,
    );
  else if (verdicts.every(has('labelMismatch')))
    help.push(
      `No node keeps the constraints: add one with ${constraints.map(constraintText).join('; ')}.`,
    );
  const sized = verdicts.filter((verdict) => !unknownSize(verdict));
  if (sized.length > 0 && sized.every((verdict) => NEVER.some((code) => has(code)(verdict)))) {
    help.push(
      `No node ${sized.length < verdicts.length ? 'whose size is known ' : ''}is large enough: add one with at least ${sizeText(place.requirement)}, or submit the task with less.`,
    );
  }
  if (help.length === 0) help.push(`Add a node with ${listText(needTexts(place.requirement))}.`);
  return help;
}

/** Everything that a node must have to take the task. */
const needTexts = ({ run, secrets, constraints, ...size }: Needs): string[] => [
  `at least ${sizeText(size)}`,
  run.type === 'handler'
    ? `the handler ${run.name}`
    : run.type === 'exec'
      ? 'leave to run programs (--allow exec)'
      : 'leave to run containers (--allow container)',
  ...(secrets.length === 0 ? [] : [secretsText(secrets)]),
  ...constraints.map(constraintText),
];

const SIZES = ['cpuMillis', 'memoryMiB', 'slots'] as const;
const sizeText = ({ resources, devices }: Pick<Needs, 'resources' | 'devices'>): string =>
  listText([
    ...(devices === NO_DEVICES ? [] : [devicesText(devices)]),
    ...SIZES.filter((name) => resources[name] > 0).map((name) => amountText(resources, name)),
  ]);

/** `a, b and c` */
const listText = (texts: readonly string[]): string =>
  texts.length < 2 ? texts.join() : `${texts.slice(0, -1).join(', ')} and ${texts.at(-1)}`;

/**
 * Those that no worker has; if each is somewhere, those that the worker with the most of them
 * lacks.
 */
function missingSecrets({ secrets }: Needs, verdicts: readonly Verdict[]): readonly string[] {
  const lacking = verdicts.map(({ node }) =>
    secrets.filter((name) => !node.secrets.includes(name)),
  );
  const nowhere = secrets.filter((name) => lacking.every((names) => names.includes(name)));
  return nowhere.length > 0
    ? nowhere
    : lacking.reduce((least, names) => (names.length < least.length ? names : least), secrets);
}

/** `the secret A`, `the secrets A and B` */
const secretsText = (secrets: readonly string[]): string =>
  `the secret${secrets.length === 1 ? '' : 's'} ${listText(secrets)}`;

const NEVER: readonly ReasonCode[] = [
  'cpuInsufficient',
  'memoryInsufficient',
  'slotsInsufficient',
  'devicesInsufficient',
];
