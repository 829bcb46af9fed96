/**
 * Settings, limits, order and counts of queues. Each operation runs on three replicas; one
 * restarts.
 *
 * Tasks are in the queue `work` unless they name another one. A *group* is a part of a queue, such
 * as the tasks of one customer.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned. `events` are those of
 * the latest batch, where `placeable` wakes the scheduler.
 */

import assert from 'node:assert/strict';
import type { SpecRequest } from '../../../../../src/cluster/commands/tasks/spec.ts';
import { queueView } from '../../../../../src/cluster/queries/queues/queues.ts';
import { findStartBlocker } from '../../../../../src/cluster/state/queues/start-blockers.ts';
import type { TaskEntry } from '../../../../../src/cluster/state/state.ts';
import { stateBytes } from '../../../../../src/cluster/state/usage.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import {
  MAX_QUEUES,
  QUEUE_SETTINGS,
  type QueuePatch,
  type RateBucket,
} from '../../../../../src/model/queue.ts';
import { chargeStart, rateOpensAt } from '../../../../../src/model/queues/rate-limit.ts';
import { createCauseContext } from '../../../../../src/scheduler/explain/pending-reason.ts';
import { nextDueMs } from '../../../../../src/scheduler/timers.ts';
import { bare, Cluster, submit } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const HOUR = 3_600_000;
/** `view` reports that no node could run a task of this many slots. */
const TOO_MANY_SLOTS = 99;
const upsert = (settings: QueuePatch, name = 'work', { merge = false } = {}): Command => ({
  type: 'upsertQueue',
  name,
  settings,
  merge,
});
const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });
const retry = (id: string): Command => ({ type: 'retry', taskId: taskId(id) });
const ids = (prefix: string, count: number) => Array.from({ length: count }, (_, n) => prefix + n);
/** Submits PREFIX0, PREFIX1 and so on. By default they are in the group PREFIX. */
const submitMany = (
  prefix: string,
  count: number,
  request: Partial<SpecRequest> = { group: prefix },
) => ids(prefix, count).map((id) => submit(id, request));
const rate = (max: number, per: number, burst = max) => ({ rateLimit: { max, per, burst } });

/** A cluster with one node of `slots` slots, to which `commands` have been applied. */
class QueueCluster extends Cluster {
  constructor(slots: number, ...commands: Command[]) {
    super();
    this.register('n', { capacity: { slots } });
    this.apply(...commands);
  }

  /** Returns the tasks that the scheduler starts. */
  start(): string[] {
    const isBeforeNextTimer = this.at < (nextDueMs(this.state) ?? this.at);
    const hasTimePassed = this.state.nowMs < this.at;
    if (hasTimePassed && !isBeforeNextTimer) this.apply({ type: 'tick' });
    return Object.keys(this.place());
  }

  /** Like `start`, for a node with free slots. Checks that `apply` rejects all other tasks. */
  startAll(): string[] {
    const started = this.start();
    const pairs = [...this.state.tasks.values()].map((task) => ({
      taskId: task.id,
      nodeId: nodeId('n'),
    }));
    assert.ok(
      this.one({ type: 'assign', pairs }, 'assigned').epochs.every((epoch) => epoch === 0),
      'apply starts nothing beyond the plan',
    );
    return started;
  }

  /** Starts tasks and lets them succeed, `rounds` times. Returns the starts of each round. */
  run(rounds: number): string[] {
    return Array.from({ length: rounds }, () => {
      const started = this.start();
      for (const id of started) this.report(id, 'succeeded');
      return started.join('+');
    });
  }

  view(name = 'work') {
    return queueView(createCauseContext(this.state, null, this.at), name);
  }
}

/** The same limits can be set for a whole queue, or for each of its groups. */
const SCOPES = {
  queue: (limits: QueuePatch) => upsert(limits),
  group: (perGroup: QueuePatch) => upsert({ perGroup }),
};
for (const [scope, limit] of Object.entries(SCOPES)) {
  t.test(`${scope}: a cancelled or timed out attempt counts until it has stopped`, async (t) => {
    const cluster = new QueueCluster(
      9,
      limit({ concurrency: 1 }),
      ...submitMany('a', 3, { group: 'a', timeout: 10, maxAttempts: 1 }),
    );
    t.same(cluster.startAll(), ['a0']);

    cluster.apply(cancel('a0'));
    t.same(cluster.startAll(), []);

    cluster.report('a0', 'cancelled');
    t.same(cluster.startAll(), ['a1']);

    cluster.apply({
      type: 'timeoutAttempt',
      taskId: taskId('a1'),
      epoch: cluster.task('a1').status.epoch,
    });
    t.same(cluster.startAll(), []);

    cluster.apply({
      type: 'loseNode',
      nodeId: nodeId('n'),
      session: cluster.node('n').session,
      reason: '',
    });
    cluster.register('n');
    t.same(cluster.startAll(), ['a2'], 'or until its node is lost');
  });

  t.test(`retried tasks obey the concurrency of their ${scope}`, async (t) => {
    const cluster = new QueueCluster(9, limit({ concurrency: 1 }), ...submitMany('a', 4));
    cluster.register('m');
    t.same(cluster.startAll(), ['a0']);

    const rest = ids('a', 4).slice(1);
    cluster.apply(...rest.map(cancel), ...rest.map(retry));
    t.same(cluster.startAll(), []);

    cluster.report('a0', 'succeeded');
    t.same(cluster.run(3), rest);
  });

  t.test(`${scope}: a changed concurrency takes effect in the next pass`, async (t) => {
    const cluster = new QueueCluster(9, limit({ concurrency: 1 }), ...submitMany('a', 7));
    cluster.start();

    cluster.apply(limit({ concurrency: 5 }));
    t.same(cluster.events, [{ type: 'placeable' }]);
    t.equal(cluster.startAll().length, 4);

    cluster.apply(limit({ concurrency: 2 }));
    cluster.report('a0', 'succeeded');
    t.same(cluster.startAll(), []);
  });

  t.test(`${scope}: starts and retries stay charged, and rejected starts are free`, async (t) => {
    const cluster = new QueueCluster(
      9,
      limit(rate(2, 2 * HOUR)),
      submit('a', { group: 'g', backoff: { delay: 0 } }),
    );
    cluster.start();
    cluster.report('a', 'failed');
    t.same(cluster.start(), ['a']);

    cluster.apply(cancel('a'));
    cluster.report('a', 'cancelled');
    cluster.apply({ type: 'purge', upTo: 1 });
    cluster.apply(...submitMany('g', 2));
    t.same(cluster.startAll(), []);
    t.equal(nextDueMs(cluster.state), cluster.at + HOUR);

    t.same(cluster.wait(HOUR - 1).startAll(), []);
    t.same(cluster.wait(1).startAll(), ['g0']);
  });

  t.test(`${scope}: a new rate applies at once, and the same rate grants nothing`, async (t) => {
    const cluster = new QueueCluster(99, limit(rate(12, HOUR)), ...submitMany('a', 14));
    t.equal(cluster.startAll().length, 12);

    cluster.apply(limit(rate(12, HOUR)));
    t.same(cluster.startAll(), []);

    cluster.apply(limit(rate(10, 1000)));
    t.same(cluster.startAll(), []);
    t.same(cluster.wait(100).startAll(), ['a12']);
  });

  t.test(
    `${scope}: no more than the burst starts after a pause or at a period's end`,
    async (t) => {
      const cluster = new QueueCluster(
        99,
        limit(rate(4, 1000, 2)),
        submit('first', { group: 'a' }),
      );
      cluster.start();

      cluster.wait(999).apply(...submitMany('a', 8));
      t.same(
        // The burst of 2 starts at once. The next start comes 250 ms later, not at the full second.
        [0, 2, 248].map((ms) => cluster.wait(ms).startAll().length),
        [2, 0, 1],
      );

      cluster.apply({ type: 'pause', queue: 'work' }, limit(rate(4, 1000, 2)));
      t.same(cluster.wait(3000).startAll(), [], 'an upsert does not resume');

      cluster.apply({ type: 'resume', queue: 'work' });
      t.equal(cluster.startAll().length, 2);
    },
  );
}

t.test('the limits of a queue and of its groups both hold', async (t) => {
  const cluster = new QueueCluster(
    99,
    upsert({ ...rate(5, HOUR), perGroup: rate(1, HOUR) }),
    ...submitMany('a', 3),
    ...submitMany('b', 3),
    ...submitMany('x', 5, {}),
  );
  t.same(cluster.startAll(), ['a0', 'b0', 'x0', 'x1', 'x2']);
});

t.test(
  'a delayed task waits for its time, and is overtaken unless the queue is ordered',
  async (t) => {
    const tasks = [
      submit('late', { group: 'a', delay: HOUR }),
      ...submitMany('a', 2, { group: 'a', priority: 5 }),
    ];
    const plain = new QueueCluster(9, upsert({ perGroup: { concurrency: 1 } }), ...tasks);
    t.same(plain.run(3), ['a0', 'a1', '']);

    const cluster = new QueueCluster(9, ...tasks, upsert({ ordered: true }));
    t.same(cluster.startAll(), []);
    t.match(findStartBlocker(cluster.state, cluster.task('a1') as TaskEntry, cluster.at), {
      limit: 'ordered',
      ahead: 'late',
    });

    t.same(cluster.wait(HOUR).startAll(), ['late']);
    cluster.report('late', 'failed');
    t.same(cluster.startAll(), [], 'the group waits for the backoff');

    cluster.apply(cancel('late'));
    t.ok(cluster.events.some(({ type }) => type === 'placeable'));
    cluster.apply(retry('late'));
    t.same(cluster.run(3), ['a0', 'a1', 'late'], 'a task that is retried on request goes last');
  },
);

t.test('an ordered group runs in the order of the array, whatever its tasks need', async (t) => {
  const tasks = ids('a', 20).map((id, n) =>
    submit(id, {
      group: 'a',
      priority: n % 3,
      resources: { memoryMiB: n % 4 },
      run: { type: 'handler', name: 'work', input: n === 2 ? 'x'.repeat(70_000) : null },
    }),
  );
  t.same(new QueueCluster(9, upsert({ ordered: true }), ...tasks).run(20), ids('a', 20));
});

t.test('a group is dropped only when it has no task and its whole burst', async (t) => {
  const cluster = new QueueCluster(9, upsert({ perGroup: { concurrency: 1, ...rate(1, 1000) } }));
  const emptyBytes = stateBytes(cluster.state);

  // The odd name, with a slash and half a surrogate pair, must survive being stored.
  cluster.submit('a', { group: 'ü/\ud800' });
  cluster.start();
  cluster.wait(100 * HOUR).apply({ type: 'tick' });
  cluster.submit('b', { group: 'ü/\ud800' });
  t.same(cluster.startAll(), []);

  cluster.report('a', 'succeeded');
  cluster.run(1);
  cluster.wait(999).apply({ type: 'tick' });
  t.equal(cluster.view().groups, 1);
  t.equal(nextDueMs(cluster.state), cluster.at + 1);

  cluster.wait(1).apply({ type: 'tick' });
  t.equal(stateBytes(cluster.state), emptyBytes);

  cluster.apply({ type: 'resetQueue', name: 'work' });
  t.equal(stateBytes(cluster.state), 0);
  t.same(
    [...cluster.restarted.records.keys()].filter((key) => key.startsWith('q')),
    [],
  );
});

t.test('priority comes before groups and queues', async (t) => {
  const tasks = [6, 7, 0, 4, 2, 3, 1, 8, 5].map((priority) =>
    submit(`p${priority}`, {
      priority,
      group: `g${priority}`,
      queue: priority % 3 ? 'work' : 'other',
    }),
  );
  t.same(
    new QueueCluster(1, upsert({ perGroup: { concurrency: 1 } }), ...tasks).run(9),
    ids('p', 9).reverse(),
  );
});

t.test('groups take turns', async (t) => {
  t.same(
    new QueueCluster(
      1,
      submit('a', { group: 'a' }),
      ...submitMany('b', 1),
      ...submitMany('a', 7),
    ).run(3),
    ['a', 'b0', 'a0'],
  );
});

t.test('groups take turns, however many sizes of tasks they have', async (t) => {
  const sizes = ids('a', 60).map((id, n) =>
    submit(id, { group: 'a', resources: { memoryMiB: n % 5 } }),
  );
  t.equal(
    new QueueCluster(1, ...sizes, ...submitMany('b', 6)).run(12).at(-1),
    'b5',
    'more kinds of tasks earn no more turns',
  );
});

t.test('one e-mail behind 250 transcodes gets the next free slot', async (t) => {
  for (const slots of [1, 4]) {
    const cluster = new QueueCluster(slots, ...submitMany('t', 250, {}));
    cluster.start();

    cluster.submit('mail', { run: { type: 'handler', name: 'mail' } });
    cluster.report('t0', 'succeeded');
    t.same(cluster.start(), ['mail']);
  }
});

t.test('a stream of new queues or groups does not starve an old one', async (t) => {
  // After a start, the old one waits for those that are waiting already: one more each time, as the
  // stream alone fills the slot. It also waits for the next new queue, or the next three new groups.
  for (const [option, lead] of Object.entries({ queue: 1, group: 3 })) {
    const cluster = new QueueCluster(1, ...submitMany('old', 9));
    const started = ids('new', 12).flatMap((id) => {
      cluster.submit(id, { [option]: id });
      return cluster.run(1);
    });

    const [first, second, third] = ids('old', 3).map((id) => started.indexOf(id)) as [
      number,
      number,
      number,
    ];
    t.same([first, second - first - 1, third - second - 1], [0, 1 + lead, 2 + lead], option);
  }
});

t.test('queues share the slots by weight', async (t) => {
  const cluster = new QueueCluster(
    16,
    upsert({ weight: 3 }),
    ...submitMany('big', 9, { queue: 'big', resources: { slots: 2 } }),
    ...submitMany('w', 16, {}),
  );
  cluster.start();
  // The weights 3 and 1 divide 16 slots into 12 and 4. Each big task takes two slots.
  t.same([cluster.view().counts.assigned, cluster.view('big').counts.assigned], [12, 2]);
});

t.test('maxPending rejects submits and retries, but not repeats or further attempts', async (t) => {
  const cluster = new QueueCluster(1, upsert({ maxPending: 2 }), submit('gone'), cancel('gone'));
  t.same(
    cluster
      .apply(...submitMany('a', 3), ...submitMany('a', 1), retry('gone'))
      .map(({ code }) => code),
    ['submitted', 'submitted', 'queueFull', 'existing', 'queueFull'],
  );

  cluster.start();
  cluster.submit('b');
  cluster.report('a0', 'failed');
  t.equal(cluster.view().counts.pending, 3);
});

t.test('the number of queues is bounded, and finished tasks do not count', async (t) => {
  const { apply } = bare();
  apply(submit('a'), ...ids('q', MAX_QUEUES - 1).map((name) => upsert({}, name)));
  const codes = () =>
    apply(submit('b', { queue: 'new' }), upsert({}, 'new'), upsert({}, 'q0')).outcomes.map(
      ({ code }) => code,
    );

  t.same(codes(), ['tooManyQueues', 'tooManyQueues', 'ok']);

  apply(cancel('a'));
  t.same(codes(), ['submitted', 'ok', 'ok']);
});

t.test(
  'defaults fill only omitted options, and a repeated submit survives their change',
  async (t) => {
    const tasks = [
      submit('open'),
      submit('own', { maxAttempts: 5 }),
      submit('builtIn', { maxAttempts: 3, timeout: 0 }),
    ];
    const cluster = new QueueCluster(
      1,
      submit('before'),
      upsert({ defaults: { maxAttempts: 8, timeout: 30 } }),
      ...tasks,
    );
    t.same(
      ['before', 'open', 'own', 'builtIn'].map(
        (id) => `${cluster.task(id).options.maxAttempts} ${cluster.task(id).options.timeout}`,
      ),
      ['3 0', '8 30', '5 30', '3 0'],
    );

    cluster.apply(upsert({ defaults: { maxAttempts: 2, priority: 1 } }), cancel('open'));
    for (const task of [...tasks, submit('before', { queue: 'work' })])
      cluster.one(task, 'existing');
    cluster.one(submit('own'), 'taskConflict');
    cluster.one(submit('open', { maxAttempts: 3 }), 'taskConflict');
  },
);

t.test('an update merges settings, and an upsert replaces them', async (t) => {
  const cluster = new QueueCluster(
    1,
    upsert({
      weight: 2,
      concurrency: 4,
      retention: { failed: 5 },
      defaults: { priority: 1, timeout: 2 },
    }),
  );

  cluster.apply(
    upsert({ weight: null, retention: { succeeded: 0 }, defaults: { priority: null } }, 'work', {
      merge: true,
    }),
  );
  t.strictSame(cluster.view().settings, {
    ...QUEUE_SETTINGS,
    concurrency: 4,
    retention: { succeeded: 0, failed: 5, cancelled: null },
    defaults: { timeout: 2 },
  });

  cluster.apply(upsert({ ordered: true }));
  t.strictSame(cluster.view().settings, { ...QUEUE_SETTINGS, ordered: true });
});

t.test(
  'each pending task is counted under one reason, and only due ones are backlog',
  async (t) => {
    const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } as const;
    const cluster = new QueueCluster(
      3,
      upsert({ perGroup: { concurrency: 1 } }),
      submit('nextWeek', { delay: 168 * HOUR }),
    );
    cluster
      .wait(HOUR)
      .apply(
        ...submitMany('a', 3),
        submit('fails', { backoff: { delay: HOUR } }),
        submit('holder', { unique }),
      );

    cluster.start();
    cluster.report('fails', 'failed');
    cluster.report('a0', 'running');

    cluster
      .wait(2000)
      .apply(
        submit('successor', { unique }),
        submit('huge', { resources: { slots: TOO_MANY_SLOTS } }),
        submit('plain'),
        submit('gone'),
        cancel('gone'),
      );

    t.match(cluster.wait(500).view(), {
      counts: { pending: 7, assigned: 1, running: 1, cancelled: 1 },
      pendingReasons: {
        scheduled: 1, // nextWeek
        suspended: 0,
        backoff: 1, // fails
        paused: 0,
        limit: 2, // a1 and a2
        dependency: 1, // successor
        capacity: 1, // plain
        nodeSlowed: 0,
        noSuchNode: 1, // huge
      },
      backlog: 4, // a1, a2, plain and huge
      oldestDueAgeMs: 2500,
    });

    cluster.apply({ type: 'pause', queue: 'work' }, cancel('a1'), cancel('a2'));
    t.match(cluster.view(), {
      pendingReasons: { scheduled: 1, paused: 2, capacity: 0 },
      oldestDueAgeMs: 500,
    });
  },
);

t.test(
  'without a burst no period has more than max starts, and a backlog gets 94 % of them',
  async (t) => {
    for (const [max, per] of [
      [1, 1000],
      [100, 60_000],
      [100, 1000],
      [5000, 1000],
      [9999, 60_000],
    ] as const) {
      const limit = { max, per, burst: null };
      const starts: number[] = [];
      let bucket: RateBucket | null = null;
      // The leader acts only every 23 ms.
      for (let nowMs = 0; nowMs < 4 * per; nowMs += 23)
        while (rateOpensAt(bucket, limit) <= nowMs) {
          bucket = chargeStart(bucket, limit, nowMs);
          starts.push(nowMs);
        }

      t.ok(
        starts.slice(max).every((at, n) => at - (starts[n] as number) >= per),
        `at most ${max}`,
      );
      t.ok(starts.length >= 0.94 * 4 * max, `${starts.length} of ${4 * max}`);
    }
  },
);

t.test(
  'without a burst, four starts per second are 250 ms apart, and idle time earns no more',
  async (t) => {
    for (const limit of Object.values(SCOPES)) {
      const cluster = new QueueCluster(
        9,
        limit({ rateLimit: { max: 4, per: 1000, burst: null } }),
        ...submitMany('a', 8),
      );
      t.same(
        [0, 249, 1, HOUR].map((ms) => cluster.wait(ms).startAll().length),
        [1, 0, 1, 1],
      );
    }
  },
);

t.test('a change of the order applies to running and waiting tasks without a group', async (t) => {
  const cluster = new QueueCluster(9, ...submitMany('a', 2, {}));
  cluster.start();
  cluster.apply(...submitMany('b', 5, {}), upsert({ ordered: true, perGroup: rate(1, HOUR) }));

  cluster.report('a0', 'succeeded');
  t.same(cluster.startAll(), []);

  cluster.report('a1', 'succeeded');
  t.same([cluster.run(2), cluster.startAll()], [['b0', 'b1'], ['b2']]);

  cluster.apply(upsert({}));
  t.same([cluster.startAll(), cluster.view().groups], [['b3', 'b4'], 0]);
});

t.test('a replica that has restarted still knows which settings an update has set', async (t) => {
  const cluster = new Cluster();
  cluster.one(upsert({ concurrency: 5, weight: 2 }, 'work', { merge: true }), 'ok');

  const file = { type: 'upsertQueue', name: 'work', merge: false, keepsUpdates: true } as const;
  cluster.one({ ...file, settings: { weight: 2 } }, 'ok');
  cluster.one({ ...file, settings: {} }, 'ok');
  t.same(cluster.restarted.state.queues.byName.get('work')?.settings, {
    ...QUEUE_SETTINGS,
    concurrency: 5,
  });
});
