/** Large results, kept chunks and irreversible steps, across an upgrade and a change of the leader. */

import { findFinished } from '../../../../src/cluster/state/tasks/finished.ts';
import { type Handler, type HandlerContext, NonRetryableError } from '../../../../src/index.ts';
import { taskId } from '../../../../src/model/ids.ts';
import type { ClusterVersion } from '../../../../src/model/versions.ts';
import { VERSION_10, VERSION_11 } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { type Fleet, openFleet } from '../../../support/probation/fleet.ts';

const page: Handler = () => 'x'.repeat(1_000_000);
const PAGES = Array.from({ length: 34 }, () => ({ name: 'page' }));

/** Each program, followed by the code with which it fails under the new rules. */
const PROGRAMS: Record<string, [(context: HandlerContext) => Promise<unknown>, string]> = {
  'collects large results': [({ runChildren }) => runChildren('pages', PAGES), 'resultsTooLarge'],
  'emits around a checkpoint': [
    ({ step, setCheckpoint }) =>
      step('speak', async ({ emit }) => {
        emit(1);
        await setCheckpoint('page', 1);
        emit(2);
      }),
    'invalidStep',
  ],
  'skips chunks in a retry': [
    ({ step, getCheckpoint, setCheckpoint }) =>
      step('speak', async ({ emit, attempt }) => {
        emit(getCheckpoint('page') ?? 0);
        await setCheckpoint('page', attempt);
        if (attempt === 1) throw new Error('cut off');
      }),
    'invalidStep',
  ],
  'ships without an undo': [
    ({ step }) => step('ship', () => {}, { irreversible: true }),
    'invalidStep',
  ],
};

for (const [what, [program, code]] of Object.entries(PROGRAMS))
  t.test(`a running task that ${what} keeps the old rule`, async (t) => {
    const order: Handler = async (_, context) => {
      await context.step('charge', () => {}, { undo: () => {} });
      await context.sleep('pack', '10s');
      await program(context);
    };
    const fleet = await openFleet(t, { v1: { order, page } });
    const { state } = fleet.cluster;
    const { version } = state;

    state.version = VERSION_10;
    const oldId = await fleet.submit('order');
    await fleet.elapse(2000);
    state.version = version;
    const newId = await fleet.submit('order');
    await fleet.elapse(30_000);

    t.equal((await fleet.getTask(oldId)).state, 'succeeded');
    const { undo, result } = await fleet.getTask(newId);
    t.same([result?.errors[0]?.code, undo], [code, 'outstanding']);
  });

/** Reads on from `cursor`, as a reader does that keeps one list of chunks. */
async function follow(fleet: Fleet, id: string, reader: { cursor?: string; chunks: unknown[] }) {
  const query = reader.cursor === undefined ? {} : { cursor: reader.cursor };
  const page = await fleet.cluster.call('getStream', { params: { id }, query });
  if (page.isRestarted) reader.chunks = [];
  for (const { type, values } of page.items)
    reader.chunks = type === 'reset' ? [] : [...reader.chunks, ...values];
  reader.cursor = page.cursor;
  return page.task?.state;
}

t.test('readers get each page once, although tries fail and leaders die', async (t) => {
  let failovers = 0;
  const translate: Handler = async (_, { emit, attempt, getCheckpoint, setCheckpoint }) => {
    for (let page = getCheckpoint<number>('page') ?? 0; page < 12; page++) {
      emit(page);
      await fleet.sleep(700);
      if (attempt < 3 && page === 4 * attempt) throw new Error('cut off');
      await setCheckpoint('page', page + 1, { keepChunks: true });
    }
  };
  const fleet = await openFleet(t, { v1: { translate } }, { managers: 3 });
  const id = await fleet.submit('translate');

  const live = { chunks: [] };
  while ((await follow(fleet, id, live)) === undefined) {
    await fleet.elapse(600);
    await fleet.failOver();
    failovers++;
  }

  const late = { chunks: [] };
  t.equal(await follow(fleet, id, late), 'succeeded');
  const pages = Array.from({ length: 12 }, (_, page) => page);
  t.same([live.chunks, late.chunks], [pages, pages]);
  t.ok(failovers > 2);
});

t.test('a step streams the results of children while the leader changes', async (t) => {
  let readCount = 0;
  const sum: Handler = async (_, { step, runChildren, streamResults }) => {
    await runChildren('pages', PAGES, { results: false });
    return step('sum', async () => {
      const ids = new Set<string>();
      for await (const { id } of streamResults('pages')) {
        ids.add(id);
        readCount++;
        await fleet.sleep(300);
      }
      return ids.size;
    });
  };
  const fleet = await openFleet(t, { v1: { sum, page } }, { managers: 3 });
  const id = await fleet.submit('sum');

  await fleet.until(() => readCount > 2);
  await fleet.failOver();
  await fleet.elapse(30_000);
  t.same([(await fleet.getTask(id)).state, readCount], ['succeeded', PAGES.length]);
});

t.test('a running task keeps the old order of its undos', async (t) => {
  const undone: string[] = [];
  const order: Handler = async (_, { step, sleep }) => {
    await sleep('pack', '10s');
    const ship = () => fleet.sleep(2000).then(() => Promise.reject(new NonRetryableError('lost')));
    await Promise.all([
      step('ship', ship, { irreversible: true, undo: () => undone.push('ship') }),
      step('price', () => fleet.sleep(1000)).then(() =>
        step('charge', () => {}, { undo: () => undone.push('charge') }),
      ),
    ]);
  };
  const fleet = await openFleet(t, { v1: { order } });
  const { state } = fleet.cluster;
  const { version } = state;

  state.version = VERSION_10;
  await fleet.submit('order');
  await fleet.elapse(2000);
  state.version = version;
  await fleet.elapse(30_000);
  t.same(undone.splice(0), ['charge', 'ship']);

  await fleet.submit('order');
  await fleet.elapse(30_000);
  t.same(undone, ['ship', 'charge']);
});

t.test('a running saga and its later children keep the old order of their steps', async (t) => {
  const log: string[] = [];
  const parcel: Handler = (_, { step }) =>
    Promise.all([
      step('ship', () => log.push('ship'), { irreversible: true }),
      step('label', () => fleet.sleep(1000).then(() => log.push('label'))),
    ]);
  const order: Handler = async (_, { step, sleep, runChildren }) => {
    await step('charge', () => {}, { undo: () => log.push('refund') });
    await sleep('pack', '10s');
    await runChildren('parcels', [{ name: 'parcel' }]);
    throw new NonRetryableError('no invoice');
  };
  const fleet = await openFleet(t, { v1: { order, parcel } }, { managers: 3 });
  const setVersion = (version: ClusterVersion): void => {
    for (const { replica } of fleet.cluster.sim.managers) replica.state.version = version;
  };
  const { version } = fleet.cluster.state;

  setVersion(VERSION_11);
  await fleet.submit('order');
  await fleet.elapse(2000);
  setVersion(version);
  await fleet.elapse(15_000);
  t.same(log.splice(0), ['ship', 'label', 'refund']);

  const id = await fleet.submit('order');
  await fleet.until(() => log.includes('ship'));
  await fleet.failOver();
  await fleet.elapse(10_000);
  t.same([log, (await fleet.getTask(id)).undo], [['label', 'ship'], 'outstanding']);
});

t.test('the repeat of a cancel does not refund an order whose child has shipped', async (t) => {
  const parcel: Handler = (_, { step }) => step('ship', () => {}, { irreversible: true });
  const order: Handler = async (_, { runChildren, sleep }) => {
    await runChildren('parcels', [{ name: 'parcel' }], { undo: () => {} });
    await sleep('delivery', '1d');
  };
  const fleet = await openFleet(t, { v1: { order, parcel } });
  const id = await fleet.submit('order');
  const cancel = async (callId: string, tryNumber: number) => {
    await fleet.elapse(2000);
    const stamp = { term: null, call: { id: callId, tryNumber } };
    await fleet.cluster.call('cancelTask', { params: { id }, body: {} }, { stamp });
    await fleet.elapse(2000);
    return (await fleet.getTask(id)).undo;
  };

  t.equal(await cancel('first', 1), 'outstanding');
  t.equal(await cancel('first', 2), 'outstanding');
  t.equal(await cancel('second', 1), 'done');
});

t.test('an old parent and its later children keep getting dates as text', async (t) => {
  const row: Handler = () => new Date(0);
  const order: Handler = async (role, { sleep, runChildren }) => {
    await sleep('pack', '5s');
    const [date] = await runChildren('row', [{ name: 'row' }]);
    const below =
      role === 'child' ? [] : await runChildren('more', [{ name: 'order', input: 'child' }]);
    return [typeof date, ...below].join();
  };
  const fleet = await openFleet(t, { v1: { order, row } });
  const { state } = fleet.cluster;
  const { version } = state;

  state.version = VERSION_11;
  const oldId = await fleet.submit('order');
  await fleet.elapse(2000);
  state.version = version;
  const newId = await fleet.submit('order');
  await fleet.elapse(15_000);

  t.equal((await fleet.getTask(oldId)).result?.value, 'string,string');
  t.equal((await fleet.getTask(newId)).result?.value, 'object,object');
});

for (const use of ['its result', 'a stream', 'its undo'])
  t.test(`a parent whose child was deleted does not use the others for ${use}`, async (t) => {
    const log: unknown[] = [];
    let isRepaired = false;
    const order: Handler = async (_, { step, sleep, runChildren, streamResults }) => {
      const children = [{ name: 'one' }, { name: 'one' }];
      const undo = use === 'its undo' && { undo: () => log.push('undone') };
      const values = await runChildren('parts', children, {
        results: (use === 'its result') as true,
        ...undo,
      });
      // A name that is used twice fails the task without undoing it.
      if (!isRepaired) await sleep('parts', 1);
      if (use === 'its result') log.push(values);
      else await step('read', async () => log.push(await Array.fromAsync(streamResults('parts'))));
    };
    const childIds: string[] = [];
    const one: Handler = (_, context) => childIds.push(context.taskId);
    const fleet = await openFleet(t, { v1: { order, one } });
    // Once the upgrade is finished, a delete forbids the retry.
    fleet.cluster.state.version = VERSION_11;
    const id = await fleet.submit('order');
    await fleet.elapse(2000);

    // This is the first commit of a delete, after which the leader may be lost.
    const { sim } = fleet.cluster;
    const { replica } = sim.leader;
    const child = findFinished(replica.state.finished, taskId(childIds[0] ?? ''), replica.finished);
    const seqs = [child?.status.finishedSeq ?? 0];
    await sim.wait(replica.propose([{ type: 'purge', upTo: 0, seqs, rootId: taskId(id) }], 0));

    isRepaired = true;
    if (use === 'its undo') await fleet.cluster.call('cancelTask', { params: { id }, body: {} });
    else await fleet.cluster.call('retryTask', { params: { id }, query: {} });
    await fleet.elapse(30_000);

    const { state, undo, result } = await fleet.getTask(id);
    t.same([state, undo, log], ['failed', use === 'its undo' ? 'outstanding' : undefined, []]);
    t.match(result?.error, /was deleted/);
  });
