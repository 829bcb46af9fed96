/** Managers track the latest start of each other's disks, and share what they have seen. */
import t from 'tap';
import { type ServerId, serverId } from '../../../raft/ids.js';
import { type SeenStarts, type Start, Starts } from '../../../src/manager/peers/starts.js';

const C = serverId(3);
const start = (number: number, word = `w${number}`): Start => ({ number, word });
const told = (of: Start): SeenStarts => new Map([[C, of]]);

function manager(): { starts: Starts; outdated: ServerId[][]; saved: () => number } {
  let count = 0;
  const starts = new Starts({
    seen: new Map(),
    save: () => {
      count += 1;
    },
  });
  const outdated: ServerId[][] = [];
  starts.onChange((servers) => outdated.push([...servers]));
  return { starts, outdated, saved: () => count };
}

t.test('a manager that missed a later start refuses an old copy of the disk once a peer has told it', async (t) => {
  const { starts, outdated, saved } = manager();
  starts.record(C, start(3));
  const release = starts.trackConnection(C);
  starts.learn(told(start(2)));
  t.equal(saved(), 1, 'nothing new');
  starts.learn(told(start(5)));
  t.same(outdated, [[], [C]], 'the current connection must be closed');
  t.equal(starts.check(C, start(3)), 'older');
  t.equal(starts.check(C, start(5)), 'fine', 'the newest start need not wait for the previous connection to close');
  release();
  t.equal(starts.check(C, start(4)), 'older', 'the next start of the old copy is refused too');
  starts.learn(told(start(6)));
  t.same(outdated.at(-1), [], 'nobody is connected');
  t.equal(saved(), 3);
});

t.test('two copies of one disk that different managers admitted are both disconnected', async (t) => {
  const [a, b] = [manager(), manager()];
  a.starts.record(C, start(5, 'one'));
  b.starts.record(C, start(5, 'two'));
  b.starts.trackConnection(C);
  b.starts.learn(a.starts.seen);
  t.same(b.outdated.at(-1), [C]);
  a.starts.learn(b.starts.seen);
  b.starts.learn(a.starts.seen);
  for (const { starts, saved } of [a, b]) {
    t.equal(starts.check(C, start(5, 'one')), 'copied');
    t.equal(starts.check(C, start(5, 'two')), 'copied');
    t.equal(saved(), 2, 'nothing more is saved');
  }
  a.starts.learn(told(start(6)));
  t.equal(a.starts.check(C, start(6)), 'fine', 'the copy that an operator restarts is admitted');
});
