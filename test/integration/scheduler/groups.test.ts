/**
 * How the groups of one queue take turns. A group that had no waiting task gets the next free slot,
 * but groups with a backlog do not starve. The group '' stands for tasks without a group.
 */
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { loadBuild, ReplayCluster } from '../../support/scheduler/cluster.ts';

// `ReplayCluster` runs the state machine and scheduler of any build. Here it is the current one.
const build = await loadBuild(packageRoot());

/** A node with ten slots, all taken, and `tasks` tasks in each of the groups. */
function createBusyCluster(groups: readonly string[], tasks = 50) {
  const cluster = new ReplayCluster(build);
  cluster.register('n', { capacity: { cpuMillis: 0, memoryMiB: 0, slots: 10 } });

  let count = 0;
  const submit = (group: string) => cluster.submit(`${group}-${count++}`, { group });
  for (const group of groups) for (let i = 0; i < tasks; i++) submit(group);
  const running: string[] = cluster.place().map(({ taskId }) => taskId);

  /** Ends the oldest attempt, and returns the group that gets its slot. */
  const step = (): string => {
    cluster.finish(running.shift() as string);
    running.push(...cluster.place().map(({ taskId }) => taskId));
    return (running.at(-1) as string).split('-')[0] as string;
  };
  return { submit, step, steps: (length: number) => Array.from({ length }, step) };
}

/** Names of groups. Those with the prefix `b` have a backlog, and `light` ones a task or two. */
const names = (length: number, prefix: string) => Array.from({ length }, (_, i) => prefix + i);

t.test('groups that had nothing due go first, in order of arrival', async (t) => {
  for (const groups of [[''], ['b0'], names(100, 'b')]) {
    const { submit, steps } = createBusyCluster(groups, 2000 / groups.length);
    // Give every busy group a turn first, so that none of them still counts as new.
    steps(150);

    for (const group of [...names(5, 'light'), 'light0']) submit(group);
    t.same(steps(5), names(5, 'light'));

    submit('light4');
    t.same(steps(1), ['light4'], 'even if the group still has a running task');
    t.equal(steps(groups.length + 1).at(-1), 'light0', 'a second task waits for a whole round');
  }
});

t.test('tasks without a group go first as a group does', async (t) => {
  const { submit, steps } = createBusyCluster(names(20, 'b'));
  steps(50);

  for (let i = 0; i < 3; i++) {
    submit('');
    t.same(steps(1), ['']);
  }
});

t.test('the last of 4,000 light users waits as little as the first', async (t) => {
  const { submit, step, steps } = createBusyCluster(names(100, 'b'));
  steps(150);

  // Each light group must get the very next slot. The slot after that goes to a busy group.
  const overtaken = names(4000, 'light').filter((group) => {
    submit(group);
    const nextGroup = step();
    step();
    return nextGroup !== group;
  });
  t.same(overtaken, []);
});

t.test('no stream of new groups starves the busy ones', async (t) => {
  const streams: [name: string, groupsToSubmit: (step: number) => string[], minStarts: number][] = [
    ['one for each free slot', (i) => [`new${i}`], 10],
    ['the same one again and again', (i) => (i % 8 === 0 ? [] : ['new']), 10],
    // Each round is longer than the last, as ever more groups are busy.
    ['twice as many tasks as can run', (i) => [`new${i}`, `new${i}`], 2],
  ];

  for (const [name, stream, minStarts] of streams)
    for (const groups of [[''], names(5, 'b')]) {
      const { submit, step, steps } = createBusyCluster(groups, 200);
      steps(20);

      const started = Array.from({ length: 600 }, (_, i) => {
        for (const group of stream(i)) submit(group);
        return step();
      });

      for (const group of groups)
        t.ok(
          started.filter((startedGroup) => startedGroup === group).length >= minStarts,
          `${name}: ${group}`,
        );
    }
});
