/**
 * The pages and cursors of task lists, also while tasks finish. Uses virtual time.
 *
 * A cursor is `TIMELINE:POSITION`. A timeline, written `NUMBER.NONCE`, is the history of a cluster
 * since its last restore or recovery. The clusters here have the timeline `2.test`.
 */
import type { Storage } from '../../../../../../storage/storage.ts';
import t from '../../../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../../../support/manager/virtual-cluster.ts';
import { slow } from '../../../../../support/slow.ts';

t.test(
  'lists: a page of large tasks ends after a few megabytes, and the next page continues',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const large = 'x'.repeat(900_000);
    const ids = Array.from({ length: 12 }, (_, index) => `l${index}`);
    for (const id of ids)
      await sim.wait(sim.submit(leader, { id, run: { type: 'handler', name: 'x', input: large } }));

    const listPages = async (query: Record<string, unknown>): Promise<string[][]> => {
      const seen: string[][] = [];
      let cursor: string | null = null;
      do {
        const page: { tasks: { id: string }[]; cursor: string | null } = await sim.wait(
          sim.call(leader, 'listTasks', {
            query: { limit: 1000, ...query, ...(cursor === null ? {} : { cursor }) },
          }),
        );
        seen.push(page.tasks.map(({ id }) => id));
        ({ cursor } = page);
      } while (cursor !== null);
      return seen;
    };

    const checkPages = async (
      query: Record<string, unknown>,
      expected: readonly string[],
    ): Promise<void> => {
      const seen = await listPages(query);
      t.same(seen.flat(), expected, JSON.stringify(query));
      t.same(
        seen.slice(0, 2).map((page) => page.length),
        [5, 5],
        'five are over 4 MiB',
      );
    };

    await checkPages({}, ids);

    // The same limit applies to assigned tasks, and then to finished tasks.
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 30 }));
    await sim.until(() => leader.replica.state.counts.assigned === 12, 'assigned');
    await checkPages({ state: 'assigned' }, ids);

    const assigned = [...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? [])];
    for (const task of assigned)
      await sim.wait(sim.report(leader, 'n1', session, [succeeded(task.id, task.status.epoch)]));
    await checkPages({ state: 'succeeded' }, assigned.map((task) => task.id as string).reverse());
    await checkPages({}, assigned.map((task) => task.id as string).reverse());
  },
);

t.test(
  'lists: unfinished tasks come in submission order, then finished ones newest first; filters apply, and results are current',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 30 }));
    const ids = Array.from({ length: 100 }, (_, index) => `t${String(index).padStart(3, '0')}`);
    await sim.wait(
      sim.call(leader, 'submitTasks', {
        body: [...ids].reverse().map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
      }),
    );
    await sim.until(() => leader.replica.state.counts.assigned === 30, 'assigned');

    const assigned = [...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? [])];
    const ended = assigned.slice(0, 12);
    for (const task of ended)
      await sim.wait(sim.report(leader, 'n1', session, [succeeded(task.id, task.status.epoch)]));

    const [follower] = sim.followers as [typeof leader];
    const listAll = async (
      query: Record<string, unknown>,
    ): Promise<{ ids: string[]; pages: number }> => {
      const seen: string[] = [];
      let cursor: string | null = null;
      let pageCount = 0;
      do {
        const page: { tasks: { id: string }[]; cursor: string | null } = await sim.wait(
          sim.call(follower, 'listTasks', {
            query: { ...query, ...(cursor === null ? {} : { cursor }) },
          }),
        );
        seen.push(...page.tasks.map(({ id }) => id));
        ({ cursor } = page);
        pageCount += 1;
      } while (cursor !== null);
      return { ids: seen, pages: pageCount };
    };

    const finishedIds = ended.map((task) => task.id as string);
    // Submitted in reverse.
    const unfinishedIds = [...ids].reverse().filter((id) => !finishedIds.includes(id));
    const everything = await listAll({ limit: 7 });
    t.same(everything.ids, [...unfinishedIds, ...[...finishedIds].reverse()]);
    t.same((await listAll({ limit: 5, state: 'succeeded' })).ids, [...finishedIds].reverse());
    t.same(
      (await listAll({ limit: 5, state: 'pending' })).ids,
      unfinishedIds.filter(
        (id) => leader.replica.state.tasks.get(id as never)?.status.state === 'pending',
      ),
    );
    t.same(
      (await listAll({ limit: 5, state: 'assigned' })).ids,
      unfinishedIds.filter(
        (id) => leader.replica.state.tasks.get(id as never)?.status.state === 'assigned',
      ),
    );
    // The node has 12 finished tasks, and 30 tasks in its slots.
    t.same((await listAll({ limit: 4, nodeId: 'n1' })).ids.length, 42);
    t.same((await listAll({ nodeId: 'n1', state: 'running' })).ids, []);
    t.equal(
      await sim.codeOf(sim.call(leader, 'listTasks', { query: { cursor: '2.test:garbage' } })),
      'invalidRequest',
    );

    await sim.wait(sim.submit(leader, { id: 'zzz' }));
    t.ok(
      (await listAll({ state: 'pending', limit: 1000 })).ids.includes('zzz'),
      'an acknowledged task is in the next list, on any manager',
    );
    t.match(await sim.wait(sim.call(leader, 'explainTask', { params: { id: 'zzz' } })), {
      state: 'pending',
    });
  },
);

/** Registers the first node of a cluster, and waits until it holds a task. */
async function addBusyNode(sim: VirtualCluster, id: string): Promise<void> {
  await sim.wait(sim.register(sim.leader, id));
  await sim.wait(sim.submit(sim.leader));
  await sim.until(() => sim.leader.replica.state.counts.assigned === 1, 'the task is assigned');
}

t.test('a node can be drained and undrained through a follower', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  const [follower] = sim.followers as [typeof leader];
  await addBusyNode(sim, 'n1');

  t.match(await sim.wait(sim.call(follower, 'drainNode', { params: { id: 'n1' } })), {
    state: 'draining',
  });
  t.match(await sim.wait(sim.call(follower, 'undrainNode', { params: { id: 'n1' } })), {
    state: 'ready',
  });
  t.equal(
    await sim.codeOf(sim.call(leader, 'drainNode', { params: { id: 'nope' } })),
    'nodeNotFound',
  );
});

t.test('nodes are listed in pages, and a malformed cursor is rejected', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  const [follower] = sim.followers as [typeof leader];

  // Only n1 has a task, so an order by load would differ from the default order by id.
  await addBusyNode(sim, 'n1');
  for (let index = 2; index <= 9; index += 1) await sim.wait(sim.register(leader, `n${index}`));

  const first = await sim.wait(sim.call(follower, 'listNodes', { query: { limit: 5 } }));
  const second = await sim.wait(
    sim.call(follower, 'listNodes', { query: { limit: 5, cursor: first.cursor } }),
  );
  t.same(
    [...first.nodes, ...second.nodes].map(({ id }) => id),
    ['n1', 'n2', 'n3', 'n4', 'n5', 'n6', 'n7', 'n8', 'n9'],
  );
  t.equal(second.cursor, null);

  for (const cursor of ['zz', '', 'n:', '2.test:n:\u0000\u00ff', '2.test:a:5', '2.test'])
    t.equal(
      await sim.codeOf(sim.call(follower, 'listNodes', { query: { cursor } })),
      'invalidRequest',
      JSON.stringify(cursor),
    );
});

t.test('a cursor is valid for one timeline only', async (t) => {
  const sim = await VirtualCluster.open();
  const getCodes = async (position: string, name: 'listTasks' | 'listNodes'): Promise<string[]> => {
    const codes: string[] = [];
    // The current timeline, an earlier one, one with another nonce, and a later one.
    for (const timeline of ['2.test', '1.test', '2.other', '3.test'])
      codes.push(
        await sim.codeOf(
          sim.call(sim.leader, name, { query: { cursor: `${timeline}:${position}` } }),
        ),
      );
    return codes;
  };

  const expected = ['ok', 'cursorExpired', 'cursorExpired', 'staleTimeline'];

  // Both positions are arbitrary, but well-formed.
  t.same(await getCodes('a:7:7', 'listTasks'), expected);
  t.same(await getCodes('n0:n1', 'listNodes'), expected);
});

t.test(
  'a task that finishes during a listing appears exactly once, whether or not it has been persisted',
  async (t) => {
    let writes = 0;
    const sim = await VirtualCluster.open({
      managers: 3,
      // Uneven write times make the lists meet every stage of a write.
      writeMs: () => [1, 4, 2, 6, 3, 0.5, 0.25][writes++ % 7] as number,
    });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 40 }));
    const ids = Array.from({ length: 40 }, (_, index) => `t${index}`);
    await sim.wait(
      sim.call(leader, 'submitTasks', {
        body: ids.map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
      }),
    );
    await sim.until(() => leader.replica.state.counts.assigned === 40, 'assigned');

    const lists: ReturnType<typeof sim.call<'listTasks'>>[] = [];
    const assigned = [...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? [])];
    for (const task of assigned) {
      const { epoch } = task.status;
      void sim.report(leader, 'n1', session, [succeeded(task.id, epoch)]);
      for (const query of [{}, { nodeId: 'n1' }])
        lists.push(sim.call(leader, 'listTasks', { query }));
      await sim.elapse(1.3);
    }

    for (const list of lists)
      t.same((await sim.wait(list)).tasks.map(({ id }) => id).sort(), [...ids].sort());
    const finished = await sim.wait(
      sim.call(leader, 'listTasks', { query: { state: 'succeeded' } }),
    );
    t.equal(finished.tasks.length, 40);
  },
);

t.test(
  'a task listed as alive is not listed again if it finishes during the same page',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 40 }));
    const ids = Array.from({ length: 40 }, (_, index) => `t${index}`);
    await sim.wait(
      sim.call(leader, 'submitTasks', {
        body: ids.map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
      }),
    );
    await sim.until(() => leader.replica.state.counts.assigned === 40, 'assigned');
    await sim.wait(leader.replica.flush());

    // Hold the listing after its first scan.
    const storage: Storage = leader.replica.storagePort;
    const scan = storage.scanState.bind(storage);
    let scans = 0;
    let resume = (): void => {};
    const held = new Promise<void>((resolve) => {
      resume = resolve;
    });
    storage.scanState = async function* (range) {
      yield* scan(range);
      // The unfinished tasks have been read, and all but those of the last record listed.
      if (++scans === 1) await held;
    };

    const list = sim.call(leader, 'listTasks', { query: { consistency: 'stale' } });
    await sim.until(() => scans === 1, 'the alive ones were read');

    const [first] = [...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? [])];
    if (first === undefined) throw new Error('nothing is assigned');
    await sim.wait(sim.report(leader, 'n1', session, [succeeded(first.id, first.status.epoch)]));
    t.equal(leader.replica.state.counts.succeeded, 1);

    resume();
    const { tasks } = await sim.wait(list);
    t.same(tasks.map(({ id }) => id).sort(), [...ids].sort());
    t.match(
      tasks.find(({ id }) => id === first.id),
      { state: 'assigned' },
      'it has the state in which it was listed',
    );
  },
);

t.test('large arrays and long lists are split into bounded pieces', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  await sim.wait(sim.register(leader, 'n1', { slots: 1100 }));

  // A large batch becomes several log entries.
  const before = leader.replica.status().lastIndex;
  const big = Array.from({ length: 60 }, (_, index) => ({
    id: `b${index}`,
    run: { type: 'handler', name: 'x', input: 'x'.repeat(100_000) },
  }));
  await sim.wait(sim.call(leader, 'submitTasks', { body: big }));
  const entries = leader.replica.status().lastIndex - before;
  t.ok(entries >= 6, `6 MB in ${entries} entries`);

  // Fill the rest of the 1,100 slots, so that only y and z stay pending.
  await sim.wait(
    sim.call(leader, 'submitTasks', {
      body: Array.from({ length: 1040 }, (_, index) => ({
        id: `k${index}`,
        run: { type: 'handler', name: 'x' },
      })),
    }),
  );
  await sim.until(() => leader.replica.state.counts.assigned === 1100, 'all assigned');
  await sim.wait(
    sim.call(leader, 'submitTasks', {
      body: ['y', 'z'].map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
    }),
  );

  const page = await sim.wait(sim.call(leader, 'listTasks', { query: { state: 'pending' } }));
  t.same(
    page.tasks.map(({ id }) => id),
    ['y', 'z'],
    'a filter finds a match after a thousand other tasks',
  );
});

slow.test(
  'a stale list makes progress through thousands of records whose tasks have finished since they were written',
  async (t) => {
    const sim = await VirtualCluster.open({ timing: { flushIntervalMs: 3_600_000 } });
    const { leader } = sim;
    const ids = Array.from({ length: 4200 }, (_, index) => `t${index}`);
    const submit = (batch: readonly string[]) =>
      sim.wait(
        sim.call(leader, 'submitTasks', {
          body: batch.map((id) => ({ id, run: { type: 'handler' as const, name: 'x' } })),
        }),
      );
    for (let index = 0; index < ids.length; index += 1000)
      await submit(ids.slice(index, index + 1000));
    await submit(['last']);
    await sim.wait(leader.replica.flush());

    // The state is not flushed again, so the records on disk still show these tasks as unfinished.
    const cancelled = ids.map((id) => sim.call(leader, 'cancelTask', { params: { id }, body: {} }));
    for (const call of cancelled) await sim.wait(call);

    const found: string[] = [];
    let cursor: string | null = null;
    let pageCount = 0;
    do {
      const page: {
        readonly tasks: readonly { readonly id: string }[];
        readonly cursor: string | null;
      } = await sim.wait(
        sim.call(leader, 'listTasks', {
          query: { consistency: 'stale', ...(cursor === null ? {} : { cursor }) },
        }),
      );
      t.not(page.cursor, cursor, 'every page advances the cursor');
      cursor = page.cursor;
      found.push(...page.tasks.map(({ id }) => id));
      pageCount += 1;
    } while (cursor !== null && pageCount < 100);

    t.same(found.sort(), [...ids, 'last'].sort());
  },
);
