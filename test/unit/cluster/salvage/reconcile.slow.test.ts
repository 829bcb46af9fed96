/**
 * Random states lose records or get old ones back, and a real manager then works on the result.
 *
 * `reconcile` repairs, in place, the records that were saved from a damaged disk, and reports what
 * is lost. A `Run` is one manager on virtual time, and a `Draw` makes up the arguments of its API
 * calls.
 */
import assert from 'node:assert/strict';
import { payloadKey, rangeOf } from '../../../../src/cluster/codec/records.ts';
import { applyBatch } from '../../../../src/cluster/commands/apply.ts';
import { EventTail } from '../../../../src/cluster/queries/events.ts';
import { findTask } from '../../../../src/cluster/queries/views.ts';
import { reconcile } from '../../../../src/cluster/salvage/reconcile.ts';
import { Records } from '../../../../src/cluster/salvage/records.ts';
import { takeChanges } from '../../../../src/cluster/state/dirty-set.ts';
import { readLogical } from '../../../../src/cluster/state/entities.ts';
import { replay } from '../../../../src/manager/bootstrap/replay.ts';
import { toStoredState } from '../../../../src/manager/bootstrap/salvage-state.ts';
import { revision } from '../../../../src/model/ids.ts';
import type { JsonRoute } from '../../../../src/protocol/routes.ts';
import type { Storage } from '../../../../storage/storage.ts';
import { CALLS, Draw } from '../../../simulation/restarts/calls.ts';
import { Run } from '../../../simulation/restarts/run.ts';
import t from '../../../support/exact-tap.ts';
import { checkInvariants, checkPayloads } from '../../../support/invariants/state.ts';
import { batch, OPTIONS } from '../../../support/storage/builders.ts';

t.setTimeout(0);

const SEEDS = Number(process.env['SEEDS'] ?? 10);
/** The range of all keys. */
const ALL = { gte: '', lt: '~', limit: 1e9, reverse: false };
const WEIGHTS = Object.fromEntries(
  Object.entries(CALLS).map(([name, { weight }]) => [name, weight]),
) as Record<JsonRoute, number>;

async function readRecords(storage: Storage): Promise<Records> {
  const records = new Records();
  for await (const [key, value] of storage.scanState(ALL)) records.set(key, value);
  return records;
}

/**
 * Loads a state. Throws if it breaks an invariant, or if its event log cannot be read to the end.
 */
async function loadAndCheck(records: Records, index: number) {
  const { state } = await replay(toStoredState(records, index), []);
  checkInvariants(state);
  checkPayloads(new Map(records.scan(ALL)));
  const tail = new EventTail(state.recorder.all, state.recorder.all.begin, {}, records.get);
  while (!tail.atEnd) tail.next(1000);
  return state;
}

/** Declares every node lost, as the first batch of a new timeline does. */
async function loseNodes(records: Records, index: number): Promise<void> {
  const { state } = await replay(toStoredState(records, index - 1), []);
  const commands = Array.from(
    state.nodes.values(),
    ({ id, session }) =>
      ({ type: 'loseNode', nodeId: id, session, reason: '', endsInstances: true }) as const,
  );
  applyBatch(state, { at: 0, commands }, revision(index), records.get);
  records.write(takeChanges(state).changes);
}

for (let seed = 1; seed <= SEEDS; seed++)
  t.test(`any mix of records becomes a state that works, seed ${seed}`, async (t) => {
    const run = await Run.open(seed);
    const { cluster, random } = run;
    const manager = cluster.manager(1);
    const draw = new Draw(run);
    // Earlier versions of the database. The first is empty, and stands for missing records.
    const history = [new Records()];
    /** Makes two registrations and then random calls. Adds to `history` after every 30 calls. */
    const makeRandomCalls = async (): Promise<void> => {
      for (let iteration = 1; iteration <= 150; iteration++) {
        await cluster.wait(
          run.call(iteration < 3 ? 'registerNode' : random.weighted(WEIGHTS), draw),
        );
        if (random.chance(0.1)) await cluster.elapse(random.pick([10, 300, 2000]));
        if (manager.fatal !== null) throw manager.fatal;
        if (iteration % 30 > 0) continue;

        await cluster.wait(manager.replica.flush());
        checkInvariants(manager.replica.state);
        history.push(await readRecords(manager.replica.storagePort));
      }
    };

    // Build a state, and crash the manager. Its disk needs the clock of a live process to be
    // opened.
    await makeRandomCalls();
    cluster.crash(manager);
    manager.process = cluster.scheduler.newProcess('m1', {
      clockRate: 1,
      clockStartMs: 0,
      wallStartMs: 1_700_000_000_000,
    });

    const storage = await cluster.wait(manager.disk.open({ ...OPTIONS, clusterId: 'virtual' }));
    const { applied } = storage.recovered;
    const intact = await readRecords(storage);
    const before = await loadAndCheck(intact, applied.index);

    // An intact state stays as it is.
    let records = new Records(new Map(intact.readers));
    t.same(reconcile(records, before.revision), { losses: [], returned: [], findings: [] });
    const describe = (source: Records) =>
      [...source.scan(ALL)].flatMap(
        ([key, value]) => readLogical(key, value, before.version.number) ?? [],
      );
    assert.deepEqual(describe(records), describe(intact));

    // If a pack of tasks is missing, its tasks fail and are reported as lost.
    // A pack is a record with several unfinished tasks, whose key begins with `t/`.
    for (const key of intact.keys({ gte: 't/', lt: 't0' })) {
      records = new Records(new Map(intact.readers));
      records.set(key, null);
      const { losses } = reconcile(records, revision(applied.index));
      const { state } = await replay(toStoredState(records, applied.index), []);
      for (const { id, options } of before.tasks.values()) {
        if (state.tasks.has(id) || options.kind === 'instance') continue;
        assert.equal(
          findTask(state, id, records.get)?.status.result?.errors[0]?.code,
          'recordLost',
          id,
        );
        assert.ok(
          losses.some((loss) => loss.id === id),
          id,
        );
      }
    }

    // If a record of a history is missing, only its task fails.
    for (const { id, status } of before.tasks.values()) {
      // Only a task that has recorded steps has such a history.
      if (status.history === null) continue;
      for (const key of intact.keys(rangeOf(payloadKey(status.history.id)))) {
        records = new Records(new Map(intact.readers));
        records.set(key, null);
        t.same(reconcile(records, before.revision).losses, [
          { id, isFailed: true, reason: 'its history is unreadable' },
        ]);
      }
    }

    // Any mix of current, older and missing records becomes a valid state.
    const keys = new Set([...history, intact].flatMap((source) => source.keys(ALL)));
    for (let round = 0; round < 20; round++) {
      records = new Records();
      const share = random.pick([0.05, 0.2, 0.5]);
      for (const key of keys) {
        const source = random.chance(share) ? random.pick(history) : intact;
        records.set(key, source.get(key) ?? null);
      }
      // Losing the nodes takes one revision, so begin one before the index that the storage has.
      reconcile(records, revision(applied.index - 1));
      await loseNodes(records, applied.index);
      await loadAndCheck(records, applied.index);
    }

    // A real manager works on the last of these states.
    const changes = [...new Set([...keys, ...records.keys(ALL)])].map((key) => ({
      key,
      value: records.get(key) ?? null,
    }));
    await cluster.wait(storage.write(batch({ state: changes, applied })));
    await run.restart(0);
    await makeRandomCalls();
    t.same(
      cluster.logged.filter(({ level }) => level === 'error').map(({ message }) => message),
      [],
    );
    cluster.crash(manager);
  });
