/** A descendant's irreversible work keeps its ancestors from being undone by themselves. */
import { findUndoHolder, getUndoState } from '../../../src/model/steps/undo.ts';
import { RULES } from '../../../src/model/versions.ts';
import { RetryStory, startChildren } from '../../support/cluster/retry-story.ts';
import {
  cancel,
  children,
  deleteTask,
  type Entry,
  job,
  retry,
} from '../../support/cluster/story.ts';
import t from '../../support/exact-tap.ts';

const CHARGE: Entry = { kind: 'undoable', name: 'charge' };
const SHIPPED: Entry = { kind: 'irreversibleDone', name: 'ship' };
const NEW_RULES = { rulesVersion: RULES.undoHeldByDescendants };
const ALLOWED = job(':0', { allowFailure: true });

class Order extends RetryStory {
  begin(id: string, ...entries: Entry[]): this {
    this.write(id, entries, NEW_RULES);
    return this;
  }

  undoOf(id: string) {
    return [getUndoState(this.task(id)), findUndoHolder(this.task(id))];
  }
}

/** The order `a` has charged, and its child `w:0` is running. */
const startOrder = (child = job(':0')) =>
  new Order()
    .start('a')
    .begin('a', CHARGE, children('a', 'w', child))
    .run('w:0');
const ship = (order: Order, id: string) => order.begin(id, SHIPPED).end(id, 'succeeded');
const RUNNING = ['running', undefined];

t.test('only a cancel of the finished parent undoes it, and no retry does', async (t) => {
  const order = new Order().start('a');
  order.begin('a', CHARGE, startChildren('a', 'w', job(':0'), job(':1')));
  ship(order.run('w:0').run('w:1'), 'w:0').end('w:1', 'failed').end('a', 'failed');
  t.same(order.undoOf('a'), ['outstanding', 'w:0']);

  order.accepts(retry('a')).run('a').run('w:1').end('w:1', 'failed').end('a', 'failed');
  t.same(order.undoOf('a'), ['outstanding', 'w:0']);
  order.refuses({ ...retry('a'), fresh: true }, { code: 'retryRejected' });
  order.refuses({ ...cancel('a'), unlessJoined: true }, { code: 'taskFinished' });

  t.same(order.accepts(cancel('a')).undoOf('a'), RUNNING);
});

t.test(
  'a cancel of the running parent is no decision, even if the child ships later',
  async (t) => {
    const order = ship(
      startOrder().begin('w:0', { kind: 'irreversible', name: 'ship' }).accepts(cancel('a')),
      'w:0',
    );
    t.same(order.undoOf('a'), [null, undefined]);
    t.same(order.end('a', 'cancelled').undoOf('a'), ['outstanding', 'w:0']);
  },
);

t.test('the mark reaches every ancestor, and outlasts the descendant', async (t) => {
  const order = startOrder().begin('w:0', CHARGE, children('w:0', 'x')).run('x:0');
  ship(order, 'x:0').end('w:0', 'succeeded').accepts(deleteTask('x:0'));
  t.same(order.end('a', 'failed').undoOf('a'), ['outstanding', 'x:0']);
});

t.test('a child holds its parent only if its own undoing is outstanding', async (t) => {
  const undoChild = () => startOrder().begin('w:0', CHARGE).end('w:0', 'failed').run('w:0');

  const failed = undoChild().end('w:0', 'failed');
  t.same(failed.end('a', 'failed').undoOf('a'), ['outstanding', 'w:0']);

  const undone = undoChild().append('w:0', { kind: 'undone', name: '' }).end('w:0', 'cancelled');
  t.same(undone.end('a', 'failed').undoOf('a'), RUNNING);
});

t.test('a failed irreversible step holds the parent, unless it has an undo', async (t) => {
  const SHIPPING: Entry = { kind: 'irreversible', name: 'ship' };
  for (const ending of ['failed', 'succeeded'] as const) {
    const order = startOrder().begin('w:0', SHIPPING).end('w:0', ending);
    t.same(order.end('a', 'failed').undoOf('a'), ['outstanding', 'w:0']);
  }

  const checked = startOrder().begin('w:0', SHIPPING, { kind: 'undoable', name: 'ship' });
  checked.end('w:0', 'failed').run('w:0').append('w:0', { kind: 'undone', name: '' });
  t.same(checked.end('w:0', 'cancelled').end('a', 'failed').undoOf('a'), RUNNING);
});

t.test("after the parent's own irreversible step, its later steps are undone", async (t) => {
  const order = ship(startOrder(), 'w:0').append('a', SHIPPED, { ...CHARGE, name: 'insure' });
  t.same(order.end('a', 'failed').undoOf('a'), RUNNING);
});

t.test('a child that ships while its parent is finished holds the retried parent', async (t) => {
  const order = new Order().start('a').begin('a', children('a', 'w'));
  order.run('w:0').end('w:0', 'failed').end('a', 'failed');
  ship(order.accepts(retry('w:0')).run('w:0'), 'w:0');

  order.accepts(retry('a')).run('a').append('a', CHARGE);
  t.same(order.end('a', 'failed').undoOf('a'), ['outstanding', 'w:0']);
});

t.test('the mark passes an ancestor that has succeeded', async (t) => {
  const order = startOrder().begin('w:0', children('w:0', 'x', ALLOWED));
  order.run('x:0').end('x:0', 'failed').end('w:0', 'succeeded');
  ship(order.accepts(retry('x:0')).run('x:0'), 'x:0');
  t.same(order.end('a', 'failed').undoOf('a'), ['outstanding', 'x:0']);
});

t.test('a parent that began under the rules of 0.14.0 is undone', async (t) => {
  const order = new Order().start('a');
  order.write('a', [CHARGE, children('a', 'w')], { rulesVersion: 11 });
  t.same(ship(order.run('w:0'), 'w:0').end('a', 'failed').undoOf('a'), RUNNING);
});
