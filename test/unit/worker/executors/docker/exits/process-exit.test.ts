/** How a worker notices the exit of a container while the engine is down. */
import { ExitWatch } from '../../../../../../src/worker/executors/docker/exits/process-exit.ts';
import t from '../../../../../support/exact-tap.ts';
import { ManualClock } from '../../../../../support/manual-clock.ts';

/** `groups` has the control group of each pid. The test may change it, as processes come and go. */
function createMachine(groups: Record<string, string>) {
  const clock = new ManualClock();
  const machine = { searches: 0, errorCode: null as string | null };
  const watch = new ExitWatch(clock, {
    async listFirstProcesses() {
      machine.searches++;
      return Object.entries(groups).map(([pid, cgroup]) => ({ pid, cgroup }));
    },
    readCgroup(pid) {
      const code = machine.errorCode ?? (pid in groups ? null : 'ENOENT');
      if (code !== null) throw Object.assign(new Error(code), { code });
      return groups[pid] as string;
    },
  });

  const exited: string[] = [];
  const watchContainer = (id: string): void =>
    void watch
      .wait(id, new AbortController().signal)
      .then((hasExited) => hasExited && exited.push(id));
  /** Lets a second pass, and returns the containers whose exit has been noticed so far. */
  const listExited = async (): Promise<string[]> => {
    await new Promise(setImmediate);
    await clock.advance(1000);
    await new Promise(setImmediate);
    return exited;
  };
  return { machine, watchContainer, listExited };
}

t.test('the end of a sandbox inside a container is not the exit of the container', async (t) => {
  // Process 20 is the container's first process, and 10 is the first process of its sandbox.
  const groups: Record<string, string> = { 10: '/docker/web', 20: '/docker/web' };
  const { watchContainer, listExited } = createMachine(groups);
  watchContainer('web');

  delete groups[10];
  t.same(await listExited(), []);

  // The container has ended, and another process has got its pid.
  groups[20] = '/a-later-process';
  t.same(await listExited(), ['web']);
});

t.test('neither an error nor an invisible process counts as an exit', async (t) => {
  const { machine, watchContainer, listExited } = createMachine({ 10: '/docker/web' });
  machine.errorCode = 'EMFILE';
  watchContainer('web');
  watchContainer('invisible');
  t.same(await listExited(), []);

  // Unlike EMFILE, this error says that the process is gone.
  machine.errorCode = 'ESRCH';
  t.same(await listExited(), ['web']);
});

t.test(
  'the containers of one outage share a search, and the next outage has its own',
  async (t) => {
    const { machine, watchContainer, listExited } = createMachine({
      10: '/docker/web',
      20: '/docker/db',
    });
    watchContainer('web');
    watchContainer('db');
    await listExited();
    t.equal(machine.searches, 1);

    watchContainer('web');
    t.equal(machine.searches, 2);
  },
);
