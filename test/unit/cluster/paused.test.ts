/** Paused tasks are never started. Running attempts continue. */

import { MAX_PAUSES } from '../../../src/cluster/commands/pause.js';
import { longestWaitSinceMs } from '../../../src/cluster/state/walk.js';
import type { Command } from '../../../src/model/command.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import { explain } from '../../../src/scheduler/explain/explain.js';
import t from '../../exact-tap.js';
import { bare, Cluster } from './helpers.js';

const pause = (queue: string | null = null): Command => ({ type: 'pause', queue });
const resume = (queue: string | null = null): Command => ({ type: 'resume', queue });
const resize = { run: { type: 'handler', name: 'resize', input: null } } as const;

t.test('pausing a queue holds its tasks, and others still run', async (t) => {
  const c = new Cluster();
  c.register('n', { capacity: { slots: 9 } });
  c.submit('before', resize);
  c.place();
  c.one(pause('resize'), 'ok');
  const sinceMs = c.at;
  c.wait(5).one(pause('resize'), 'ok');
  t.same([...c.state.paused], [['resize', sinceMs]]);
  c.submit('a', resize);
  c.submit('b');
  t.same(c.place(), { b: 'n' });
  t.same(
    c.one({ type: 'assign', pairs: [{ taskId: taskId('a'), nodeId: nodeId('n') }] }, 'assigned')
      .epochs,
    [0],
  );
  t.match(explain(c.state, c.task('a')), {
    summary: /Its queue is paused since 1000000/,
    unblock: [/quorate queues resume resize/],
  });
  t.equal(
    longestWaitSinceMs(c.state.queues, c.state.paused),
    null,
    'a paused task does not count as waiting for a node',
  );
  c.report('before', 'succeeded');
  c.one(resume('resize'), 'ok');
  t.same(c.events, [{ type: 'placeable' }]);
  t.same(c.place(), { a: 'n' });
});

t.test(
  'pausing everything includes programs, and a queue paused by name stays paused',
  async (t) => {
    const c = new Cluster();
    c.register('n', { capacity: { slots: 9 } });
    c.submit('program', { run: { type: 'exec', argv: ['true'] } });
    c.submit('a', resize);
    c.apply(pause('resize'), pause());
    t.same(c.place(), {});
    t.match(explain(c.state, c.task('program')), {
      summary: /The whole cluster is paused/,
      unblock: [/quorate resume\./],
    });
    c.one(resume(), 'ok');
    t.same(c.place(), { program: 'n' });
    c.one(resume('resize'), 'ok');
    t.same(c.place(), { a: 'n' });
  },
);

t.test('a paused quarantined task is not retried', async (t) => {
  const c = new Cluster();
  const worker = (start: number) => c.register('n', { incarnation: `worker.${start}` });
  worker(1);
  c.submit('a');
  c.place();
  worker(2);
  c.place();
  worker(3);
  c.one(pause('work'), 'ok');
  t.same(c.place(), {});
  c.one(resume('work'), 'ok');
  t.same(c.place(), { a: 'n' });
});

t.test('at most 1000 queues can be paused', async (t) => {
  const { apply } = bare();
  apply(...Array.from({ length: MAX_PAUSES }, (_, at) => pause(`h${at}`)));
  t.match(apply(pause('one more'), pause('h0'), resume('h1'), pause('one more')).outcomes, [
    { code: 'tooManyPauses' },
    { code: 'ok' },
    { code: 'ok' },
    { code: 'ok' },
  ]);
});
