/**
 * The demo kills processes, collects evidence, and judges whether the cluster kept its promises.
 * These tests give the judge correct evidence, and then evidence with one violation at a time.
 *
 * An epoch is the unique number of an attempt. The journal is what the handlers themselves wrote
 * when they began and ended.
 */
import t from '../exact-tap.ts';
import {
  type Evidence,
  type JournalLine,
  judge,
  longestGap,
  type TaskRecord,
  type Verdict,
} from './verdict.ts';

/**
 * Evidence from a correct cluster: three tasks, one of them attempted twice because its first
 * worker died.
 */
function correctRecords(): { tasks: TaskRecord[]; journal: JournalLine[] } {
  const good = (id: string, epoch: number): TaskRecord => ({
    id,
    state: 'succeeded',
    epoch,
    finishedAt: 100 + epoch,
    sha256: `digest of ${id}`,
    attempts: [{ epoch, nodeId: 'n1', outcome: 'succeeded' }],
  });
  const attemptedTwice: TaskRecord = {
    ...good('c', 5),
    attempts: [
      { epoch: 3, nodeId: 'n2', outcome: 'lost' },
      { epoch: 5, nodeId: 'n1', outcome: 'succeeded' },
    ],
  };
  const ran = (taskId: string, epoch: number): JournalLine[] => [
    { taskId, epoch, what: 'begin', pid: 1 },
    { taskId, epoch, what: 'end', pid: 1 },
  ];

  return {
    tasks: [good('a', 1), good('b', 2), attemptedTwice],
    journal: [
      ...ran('a', 1),
      ...ran('b', 2),
      { taskId: 'c', epoch: 3, what: 'begin', pid: 2 },
      ...ran('c', 5),
    ],
  };
}

/** Correct evidence, except for the parts that `change` returns. */
function evidence(
  change: (
    tasks: TaskRecord[],
    journal: JournalLine[],
  ) => {
    tasks?: TaskRecord[];
    journal?: JournalLine[];
    /** The tasks as the second manager lists them. */
    second?: TaskRecord[];
    /** The tasks that had finished before the failover. */
    before?: TaskRecord[];
    /** The first manager's count of successes. */
    succeeded?: number;
  },
): Evidence {
  const { tasks, journal } = correctRecords();
  const changed = change(structuredClone(tasks), structuredClone(journal));
  const all = changed.tasks ?? tasks;

  return {
    acknowledged: new Set(['a', 'b', 'c']),
    expected: new Map(['a', 'b', 'c'].map((id) => [id, `digest of ${id}`])),
    handlerTasks: new Set(['a', 'b', 'c']),
    before: changed.before ?? tasks.slice(0, 1),
    journal: changed.journal ?? journal,
    managers: [
      {
        serverId: 1,
        tasks: all,
        succeeded: changed.succeeded ?? all.filter((task) => task.state === 'succeeded').length,
      },
      {
        serverId: 2,
        tasks: changed.second ?? all,
        succeeded: (changed.second ?? all).filter((task) => task.state === 'succeeded').length,
      },
    ],
  };
}

const edit = (tasks: TaskRecord[], id: string, change: Partial<TaskRecord>): TaskRecord[] =>
  tasks.map((task) => (task.id === id ? { ...task, ...change } : task));

t.test('the evidence of a correct cluster passes', async (t) => {
  const verdict = judge(evidence(() => ({})));
  t.match(verdict, {
    kept: true,
    acknowledged: 3,
    completedOnce: 3,
    lost: [],
    completedTwice: [],
    wrongDigests: [],
    brokenEpochs: [],
    disagreements: [],
    unaccounted: [],
    attemptedAgain: 1,
    ranAgain: 1,
    endedAgain: 0,
  });
});

t.test('each kind of violation is reported', async (t) => {
  // Each violation, with the field of the verdict that must report it.
  const violations: Record<string, [keyof Verdict, Evidence]> = {
    'a task is gone': ['lost', evidence((tasks) => ({ tasks: tasks.slice(1), before: [] }))],
    'a task never finished': [
      'lost',
      evidence((tasks) => ({ tasks: edit(tasks, 'b', { state: 'pending', finishedAt: null }) })),
    ],
    'a task failed': [
      'lost',
      evidence((tasks) => ({ tasks: edit(tasks, 'b', { state: 'failed' }) })),
    ],
    'two attempts both counted': [
      'completedTwice',
      evidence((tasks) => ({
        tasks: edit(tasks, 'c', {
          attempts: [
            { epoch: 3, nodeId: 'n2', outcome: 'succeeded' },
            { epoch: 5, nodeId: 'n1', outcome: 'succeeded' },
          ],
        }),
      })),
    ],
    'a task is listed twice': [
      'completedTwice',
      evidence((tasks) => ({ tasks: [...tasks, ...tasks.slice(0, 1)], succeeded: 3 })),
    ],
    'more completions counted than tasks': ['completedTwice', evidence(() => ({ succeeded: 4 }))],
    'a completion changed over the failover': [
      'completedTwice',
      evidence((tasks) => ({ before: edit(tasks, 'a', { epoch: 4 }).slice(0, 1) })),
    ],
    'a completion was taken back and lost': [
      'completedTwice',
      evidence((tasks) => ({ tasks: tasks.slice(1) })),
    ],
    'a digest is wrong': [
      'wrongDigests',
      evidence((tasks) => ({ tasks: edit(tasks, 'b', { sha256: 'another' }) })),
    ],
    'a digest is missing': [
      'wrongDigests',
      evidence((tasks) => ({ tasks: edit(tasks, 'b', { sha256: null }) })),
    ],
    'one epoch, two tasks': [
      'brokenEpochs',
      evidence((tasks) => ({
        tasks: edit(tasks, 'b', {
          epoch: 1,
          attempts: [{ epoch: 1, nodeId: 'n1', outcome: 'succeeded' }],
        }),
      })),
    ],
    'epochs shrink': [
      'brokenEpochs',
      evidence((tasks) => ({
        tasks: edit(tasks, 'c', {
          attempts: [
            { epoch: 6, nodeId: 'n2', outcome: 'lost' },
            { epoch: 5, nodeId: 'n1', outcome: 'succeeded' },
          ],
        }),
      })),
    ],
    'an older attempt was accepted': [
      'brokenEpochs',
      evidence((tasks) => ({ tasks: edit(tasks, 'c', { epoch: 3 }) })),
    ],
    'a manager knows less': ['disagreements', evidence((tasks) => ({ second: tasks.slice(0, 2) }))],
    'a manager knows more': [
      'disagreements',
      evidence((tasks) => ({ second: [...tasks, { ...(tasks[0] as TaskRecord), id: 'd' }] })),
    ],
    'a manager reports another epoch': [
      'disagreements',
      evidence((tasks) => ({ second: edit(tasks, 'b', { epoch: 9 }) })),
    ],
    'nobody ran it': [
      'unaccounted',
      evidence((_, journal) => ({ journal: journal.filter((line) => line.taskId !== 'b') })),
    ],
    'it ran under another epoch': [
      'unaccounted',
      evidence((_, journal) => ({
        journal: journal.map((line) => (line.taskId === 'b' ? { ...line, epoch: 9 } : line)),
      })),
    ],
    'one epoch ran twice': [
      'unaccounted',
      evidence((_, journal) => ({
        journal: [...journal, { taskId: 'b', epoch: 2, what: 'end', pid: 3 }],
      })),
    ],
  };

  for (const [violation, [field, given]] of Object.entries(violations)) {
    const verdict = judge(given);
    t.equal(verdict.kept, false, violation);
    t.not((verdict[field] as readonly string[]).length, 0, `${violation}: reported as ${field}`);
  }
});

t.test('the failover time is the longest gap around the kill', async (t) => {
  const answersAt = (...answered: number[]) =>
    answered.map((answeredMs) => ({ sentMs: answeredMs - 1, answeredMs }));

  // The second argument is the time of the kill.
  t.equal(longestGap(answersAt(0, 10, 20, 820, 830), 25, 10_000), 800);
  t.equal(
    longestGap(answersAt(0, 500, 510, 910, 920), 512, 10_000),
    400,
    'a gap before the kill does not count',
  );
  t.equal(longestGap(answersAt(0, 10, 20), 25, 10_000), null, 'nothing followed the kill');
});
