/**
 * Checks the demo's evidence. It is a pure function, so that tests can feed it evidence of a faulty
 * cluster.
 */

export interface AttemptRecord {
  readonly epoch: number;
  readonly nodeId: string;
  readonly outcome: string | null;
}

/** A task as a manager reports it. `sha256` is its result, or null if it returned no digest. */
export interface TaskRecord {
  readonly id: string;
  readonly state: string;
  readonly epoch: number;
  readonly finishedAt: number | null;
  readonly sha256: string | null;
  readonly attempts: readonly AttemptRecord[];
}

/** A line of a worker's own journal, written as its handler begins and ends. */
export interface JournalLine {
  readonly taskId: string;
  readonly epoch: number;
  readonly what: 'begin' | 'end';
  readonly pid: number;
}

export interface Evidence {
  /** Ids whose submit was acknowledged. */
  readonly acknowledged: ReadonlySet<string>;
  /**
   * Each task's expected digest, computed by the demo itself. Null for the probe's tasks, which
   * return none.
   */
  readonly expected: ReadonlyMap<string, string | null>;
  /** The tasks that run as handlers, and therefore appear in the journals. */
  readonly handlerTasks: ReadonlySet<string>;
  /** Finished tasks as they were listed before the leader was killed. */
  readonly before: readonly TaskRecord[];
  /** Each manager's final tasks and completion count, from its own state. */
  readonly managers: readonly {
    readonly serverId: number;
    readonly tasks: readonly TaskRecord[];
    readonly succeeded: number;
  }[];
  readonly journal: readonly JournalLine[];
}

export interface Verdict {
  readonly acknowledged: number;
  readonly completedOnce: number;
  readonly lost: readonly string[];
  readonly completedTwice: readonly string[];
  readonly wrongDigests: readonly string[];
  readonly brokenEpochs: readonly string[];
  readonly disagreements: readonly string[];
  /** Accepted completions whose epoch appears in no worker's journal. */
  readonly unaccounted: readonly string[];
  /** EXCUSE(second-start): a task may start again after its worker or its report was lost. */
  readonly attemptedAgain: number;
  readonly ranAgain: number;
  readonly endedAgain: number;
  readonly kept: boolean;
}

export function judge(evidence: Evidence): Verdict {
  const [first, ...others] = evidence.managers;
  if (first === undefined)
    throw new Error('no manager responded at the end: there is nothing to judge');
  const tasks = new Map(first.tasks.map((task) => [task.id, task]));
  const completedTwice = new Set<string>();

  // Duplicates are a task listed twice, two successful attempts, or more completions than tasks.
  if (tasks.size !== first.tasks.length)
    for (const task of first.tasks) if (tasks.get(task.id) !== task) completedTwice.add(task.id);
  for (const task of first.tasks)
    if (task.attempts.filter((attempt) => attempt.outcome === 'succeeded').length > 1)
      completedTwice.add(task.id);
  for (const manager of evidence.managers) {
    const distinct = new Set(
      manager.tasks.filter((task) => task.state === 'succeeded').map((task) => task.id),
    ).size;
    if (manager.succeeded !== distinct)
      completedTwice.add(
        `(manager ${manager.serverId} counted ${manager.succeeded} completions of ${distinct} tasks)`,
      );
  }

  // A reported completion never changes, across the failover or between managers.
  for (const early of evidence.before)
    if (early.finishedAt !== null && !sameEnd(early, tasks.get(early.id)))
      completedTwice.add(early.id);

  const disagreements = others.flatMap((manager) => disagreement(first, manager));
  const lost = [...evidence.acknowledged].filter((id) => tasks.get(id)?.state !== 'succeeded');
  const wrongDigests = [...evidence.acknowledged].flatMap((id) => {
    const expected = evidence.expected.get(id);
    const task = tasks.get(id);
    const wrong =
      expected !== undefined &&
      expected !== null &&
      task?.state === 'succeeded' &&
      task.sha256 !== expected;
    return wrong
      ? [
          `${id} (${task.sha256?.slice(0, 12) ?? 'none'} instead of ${expected.slice(0, 12)}, epoch ${task.epoch})`,
        ]
      : [];
  });

  const brokenEpochs = epochFaults(first.tasks);
  const { unaccounted, ranAgain, endedAgain } = journalFindings(evidence, tasks);
  const completedOnce = [...evidence.acknowledged].filter(
    (id) => tasks.get(id)?.state === 'succeeded' && !completedTwice.has(id),
  ).length;
  return {
    acknowledged: evidence.acknowledged.size,
    completedOnce,
    lost,
    completedTwice: [...completedTwice],
    wrongDigests,
    brokenEpochs,
    disagreements,
    unaccounted,
    attemptedAgain: first.tasks.filter((task) => task.attempts.length > 1).length,
    ranAgain,
    endedAgain,
    kept:
      [lost, wrongDigests, brokenEpochs, disagreements, unaccounted].every(
        (list) => list.length === 0,
      ) &&
      completedTwice.size === 0 &&
      completedOnce === evidence.acknowledged.size,
  };
}

const sameEnd = (a: TaskRecord, b: TaskRecord | undefined): boolean =>
  b !== undefined &&
  a.state === b.state &&
  a.epoch === b.epoch &&
  a.finishedAt === b.finishedAt &&
  a.sha256 === b.sha256;

function disagreement(
  first: Evidence['managers'][number],
  other: Evidence['managers'][number],
): string[] {
  const theirs = new Map(other.tasks.map((task) => [task.id, task]));
  const differing = first.tasks
    .filter((task) => !sameEnd(task, theirs.get(task.id)))
    .map((task) => task.id);
  const known = new Set(first.tasks.map((task) => task.id));
  return [
    ...differing,
    ...other.tasks.filter((task) => !known.has(task.id)).map((task) => task.id),
  ].map((id) => `${id} (managers ${first.serverId} and ${other.serverId})`);
}

/**
 * Checks that epochs are unique in the cluster and grow within a task, and that a task succeeds
 * under its last epoch.
 */
function epochFaults(tasks: readonly TaskRecord[]): string[] {
  const faults: string[] = [];
  const holder = new Map<number, string>();
  for (const task of tasks) {
    let before = 0;
    for (const { epoch } of task.attempts) {
      const other = holder.get(epoch);
      if (other !== undefined)
        faults.push(`epoch ${epoch} was given to ${other} and to ${task.id}`);
      holder.set(epoch, task.id);
      if (epoch <= before) faults.push(`${task.id}: epoch ${epoch} after ${before}`);
      before = epoch;
    }

    const accepted = task.attempts.at(-1);
    if (
      task.state === 'succeeded' &&
      (accepted?.epoch !== task.epoch || accepted.outcome !== 'succeeded')
    )
      faults.push(
        `${task.id}: succeeded under epoch ${task.epoch}, but its last attempt is ${accepted?.epoch ?? 'none'}`,
      );
  }
  return faults;
}

/** Checks the workers' journals, which record tasks and epochs independently of the managers. */
function journalFindings(
  evidence: Evidence,
  tasks: ReadonlyMap<string, TaskRecord>,
): Pick<Verdict, 'unaccounted' | 'ranAgain' | 'endedAgain'> {
  const begun = new Map<string, number>();
  const ended = new Map<string, number>();
  const endedUnder = new Map<string, number>();
  for (const line of evidence.journal) {
    const counts = line.what === 'begin' ? begun : ended;
    counts.set(line.taskId, (counts.get(line.taskId) ?? 0) + 1);
    if (line.what === 'end')
      endedUnder.set(
        `${line.taskId} ${line.epoch}`,
        (endedUnder.get(`${line.taskId} ${line.epoch}`) ?? 0) + 1,
      );
  }

  const unaccounted: string[] = [];
  for (const id of evidence.handlerTasks) {
    const task = tasks.get(id);
    if (task?.state !== 'succeeded') continue;
    const runs = endedUnder.get(`${id} ${task.epoch}`) ?? 0;
    if (runs !== 1)
      unaccounted.push(
        `${id} was accepted under epoch ${task.epoch}, which ran to its end ${runs} times`,
      );
  }

  const again = (counts: ReadonlyMap<string, number>): number =>
    [...counts.values()].filter((times) => times > 1).length;
  return { unaccounted, ranAgain: again(begun), endedAgain: again(ended) };
}

export interface Acknowledgement {
  readonly sentMs: number;
  readonly answeredMs: number;
}

/**
 * The longest gap between acknowledgements that overlaps the `withinMs` after `killedMs`, or null
 * if none followed the kill.
 */
export function longestGap(
  acknowledgements: readonly Acknowledgement[],
  killedMs: number,
  withinMs: number,
): number | null {
  let longest: number | null = null;
  for (let at = 1; at < acknowledgements.length; at += 1) {
    const from = (acknowledgements[at - 1] as Acknowledgement).answeredMs;
    const to = (acknowledgements[at] as Acknowledgement).answeredMs;
    if (to >= killedMs && from <= killedMs + withinMs) longest = Math.max(longest ?? 0, to - from);
  }
  return longest;
}
