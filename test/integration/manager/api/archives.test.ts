/** The life of an archive on the managers. The tests play the workers. */
import { randomBytes } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import { HIDDEN } from '../../../../src/model/access/credentials.ts';
import { nodeId, taskId } from '../../../../src/model/ids.ts';
import { MAX_ARCHIVE_BYTES } from '../../../../src/model/tasks/archive.ts';
import { RELEASE_MARK } from '../../../../src/model/worker-features.ts';
import type { ResponseOf } from '../../../../src/protocol/http.ts';
import type { JsonRoute } from '../../../../src/protocol/routes.ts';
import t from '../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const run = { type: 'exec', argv: ['./job.sh'] } as const;
const createArchive = (bytes = 100): string =>
  gzipSync(randomBytes(bytes), { level: 0 }).toString('base64');
const createCaller = (token: string, queues?: string[]) =>
  ({ name: token, role: 'execute', boundTo: null, token, authorization: null, queues }) as never;

async function open(options: Parameters<typeof VirtualCluster.open>[0] = {}) {
  const sim = await VirtualCluster.open({ timing: { leaseMs: 3_600_000 }, ...options });
  const sessions = new Map<string, number>();
  const getState = () => sim.leader.replica.state;
  const call = <Name extends JsonRoute>(name: Name, input: object, caller = null) =>
    sim.wait(sim.call(sim.leader, name, input, { caller }) as Promise<ResponseOf<Name>>);

  async function addWorker(id: string, features?: string[]): Promise<void> {
    const capabilities = features && { programs: true, containers: true, handlers: [], features };
    const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 10 };
    const body = { id, capacity, incarnation: 'i1', held: [], capabilities };
    sessions.set(id, (await call('registerNode', { body })).session);
    await serve(id);
  }

  async function serve(id: string): Promise<void> {
    const reader = await sim.watch(sim.leader, id, sessions.get(id) as number);
    void reader.drain().catch(() => {});
  }

  async function untilAssigned(id: string): Promise<number> {
    const find = () => getState().nodes.get(nodeId('new'))?.assigned.get(taskId(id));
    await sim.until(() => find() !== undefined, `${id} is assigned`);
    return find()?.status.epoch as number;
  }

  async function finish(id: string, state = 'succeeded'): Promise<void> {
    const item = { ...(succeeded(id, await untilAssigned(id)) as object), state };
    await sim.wait(sim.report(sim.leader, 'new', sessions.get('new') as number, [item]));
  }

  async function download(id: string, epoch?: number): Promise<string> {
    const query = { task: id, epoch: epoch ?? (await untilAssigned(id)) };
    let whole = '';
    for (let page = 0; ; page++) {
      const input = { params: { id: 'new' }, query: { ...query, page } };
      const { data, isLast } = await call('readArchive', input);
      whole += data;
      if (isLast) return whole;
    }
  }

  const submit = (id: string, fields: object, caller = null) =>
    call('submitTask', { body: { id, run, maxAttempts: 1, ...fields } }, caller);
  const listOwners = () => [...getState().archives.values()].map(({ id }) => id).sort();
  return { sim, call, addWorker, untilAssigned, finish, download, submit, listOwners, getState };
}

t.test('another caller can repeat the submit of an array', async (t) => {
  const { submit } = await open();
  const fields = { array: { inputs: ['a', 'b'] }, archive: createArchive() };

  t.match(await submit('sweep', { ...fields, callerId: 'first' }), { isCreator: true });
  t.match(await submit('sweep', { ...fields, callerId: 'second' }), {
    existing: true,
    isCreator: undefined,
  });
  await t.rejects(submit('sweep', { ...fields, archive: createArchive() }), {
    code: 'taskConflict',
  });
});

t.test('an array stores its archive once, and serves it after a failover', async (t) => {
  const { sim, call, addWorker, untilAssigned, finish, download, submit, listOwners, getState } =
    await open({ managers: 3 });
  const archive = createArchive(1_000_000);
  const request = { archive, array: { from: 0, to: 1 } };
  await submit('sweep', request);
  t.match(await submit('sweep', request), { existing: true });
  await t.rejects(submit('sweep', { ...request, archive: createArchive() }), {
    code: 'taskConflict',
  });
  t.same(listOwners(), ['sweep']);
  t.equal(getState().archives.unfinishedBytes, Buffer.byteLength(archive, 'base64'));

  const old = sim.leader;
  sim.crash(old);
  await sim.until(() => sim.leading !== null, 'a new leader');
  await sim.wait(sim.boot(old));
  await addWorker('new', [RELEASE_MARK]);
  t.ok((await download('sweep:1')) === archive);
  const epoch = await untilAssigned('sweep:1');
  await t.rejects(download('sweep:1', epoch + 100), { code: 'taskNotFound' }, 'another epoch');

  await finish('sweep:0');
  await finish('sweep:1', 'failed');
  await t.rejects(download('sweep:1', epoch), { code: 'taskNotFound' }, 'a finished attempt');
  t.equal(getState().archives.unfinishedBytes, 0);

  await call('retryTask', { params: { id: 'sweep:1' }, body: {} });
  t.ok((await download('sweep:1')) === archive);
  t.equal(getState().archives.finishedBytes, 0, 'the bound cannot drop it now');
  await finish('sweep:1');
  await call('deleteTask', { params: { id: 'sweep' } });
  t.same(listOwners(), []);
  sim.checkAll();
});

t.test('only a worker that knows archives gets such a task', async (t) => {
  const { sim, call, addWorker, untilAssigned, submit, getState } = await open({ managers: 1 });
  await addWorker('third-party', []);
  await addWorker('silent');
  await submit('program', { archive: createArchive() });
  await submit('container', { archive: createArchive(), run: { type: 'container', image: 'x' } });
  await submit('plain', {});
  await submit('marked', { run: { ...run, stdin: 'unreadable' } });

  await sim.until(() => getState().counts.assigned === 2, 'the others are assigned');
  t.match(await call('explainTask', { params: { id: 'program' } }), { unblock: [/0\.15\.0/] });
  await addWorker('new', [RELEASE_MARK]);
  await untilAssigned('program');
  await untilAssigned('container');
});

t.test('the bound drops successes first, and then refuses a retry', async (t) => {
  const { call, addWorker, finish, download, submit, listOwners } = await open({ managers: 1 });
  // A sixteenth of this holds two archives of 400 kB.
  await call('updateSettings', { body: { maxPayloadStorageBytes: 16 << 20 } });
  await addWorker('new', [RELEASE_MARK]);
  const archive = createArchive(400_000);
  const runToEnd = (id: string, state: string) =>
    submit(id, { archive }).then(() => finish(id, state));

  await submit('array', { archive, array: { from: 0, to: 0 }, priority: 1 });
  await finish('array:0', 'failed');
  await runToEnd('success', 'succeeded');
  await runToEnd('b', 'failed');
  t.same(listOwners(), ['array', 'b']);
  await runToEnd('c', 'failed');
  t.same(listOwners(), ['b', 'c']);

  const message = /no longer kept/;
  for (const id of ['array', 'array:0'])
    await t.rejects(call('retryTask', { params: { id }, body: {} }), { message });
  await t.rejects(call('rerunTask', { params: { id: 'success' }, body: {} }), { message });

  await call('deleteTask', { params: { id: 'c' } });
  await call('retryTask', { params: { id: 'b' }, body: {} });
  await finish('b');
  await call('rerunTask', { params: { id: 'b' }, body: { id: 'copy' } });
  await call('deleteTask', { params: { id: 'b' } });
  t.ok((await download('copy')) === archive, 'a rerun has an archive of its own');

  await submit('large-1', { archive: createArchive(8_000_000) });
  await submit('large-2', { archive: createArchive(8_000_000) });
  await t.rejects(submit('large-3', { archive }), { code: 'stateFull' });
});

t.test('the members of a workflow and the runs of a schedule get the archive', async (t) => {
  const { sim, call, addWorker, download, listOwners } = await open({ managers: 3 });
  await addWorker('new', [RELEASE_MARK]);
  const archive = createArchive();
  const tasks = [
    { id: 'one', run },
    { id: 'many', run, array: { from: 0, to: 1 } },
    { id: 'handler', run: { type: 'handler', name: 'work' } },
  ];

  await call('submitWorkflow', { body: { id: 'flow', tasks, archive } });
  t.same([await download('flow:one'), await download('flow:many:1')], [archive, archive]);
  t.same(listOwners(), ['flow']);

  for (const [id, work, member] of [
    ['task', { task: { run, archive } }, ''],
    ['graph', { workflow: { tasks, archive } }, ':one'],
  ] as const) {
    await call('upsertSchedule', { body: { id, every: '1h', ...work } });
    const started = await call('triggerSchedule', { params: { id }, body: {} });
    await call('removeSchedule', { params: { id } });
    t.equal(await download(started.id + member), archive);
  }
  sim.checkAll();
});

t.test('missed runs get their copies in separate commands', async (t) => {
  const { sim, call, getState } = await open({ managers: 1 });
  const task = { run, archive: createArchive() };
  await call('upsertSchedule', { body: { id: 's', every: '1m', catchUp: 'all', task } });
  const manager = sim.leader;
  sim.crash(manager);
  await sim.elapse(190_000);
  await sim.wait(sim.boot(manager));

  await sim.until(() => sim.leading !== null && getState().tasks.size >= 3, 'three runs');
  const revisions = [...getState().tasks.values()].map(({ submitted }) => submitted.revision);
  t.equal(new Set(revisions).size, revisions.length);
});

t.test('the copy of an element, and an edited copy, keep the files', async (t) => {
  const { call, addWorker, submit, finish, download } = await open();
  await addWorker('new', [RELEASE_MARK]);
  const archive = createArchive();
  await submit('sweep', { archive, array: { from: 0, to: 0 } });
  await finish('sweep:0');

  const edit = { run: { ...run, argv: ['./other.sh'] } };
  for (const body of [{ id: 'copy' }, { id: 'edited', edit }]) {
    await call('rerunTask', { params: { id: 'sweep:0' }, body });
    t.ok((await download(body.id)) === archive, body.id);
  }
});

t.test('only the submitter and admins see the hash, or can rerun the task', async (t) => {
  const { call, addWorker, finish, submit } = await open({ managers: 1 });
  await addWorker('new', [RELEASE_MARK]);
  const [owner, other] = [createCaller('owner', ['team']), createCaller('other', ['team'])];
  await submit('a', { archive: createArchive(), queue: 'team' }, owner);
  await finish('a');

  const input = { params: { id: 'a' }, body: {} };
  t.match(await call('getTask', input, owner), { run: { archiveSha256: /^.{43}=$/ } });
  t.match(await call('getTask', input, other), { run: { archiveSha256: HIDDEN } });
  await t.rejects(call('rerunTask', input, other), { code: 'permissionDenied' });
  await t.resolves(call('rerunTask', input, owner));
});

t.test('mistakes are refused at the submit', async (t) => {
  const { submit, listOwners } = await open({ managers: 1 });
  const archive = createArchive();
  const cases: [object, RegExp][] = [
    [{ archive: '.' }, /expected a tar\.gz/],
    [{ archive: createArchive(MAX_ARCHIVE_BYTES) }, /at most 8388608/],
    [{ archive, run: { type: 'handler', name: 'work' } }, /only programs and containers/],
    [{ archive, run: { ...run, cwd: '/srv' } }, /run\.cwd/],
    [{ archive, run: { ...run, cwd: 'a/../..' } }, /run\.cwd/],
    [{ run: { ...run, archiveSha256: 'x' } }, /send them again/],
    [{ run: { ...run, stdin: 'sent' } }, /needs an archive/],
  ];
  for (const [fields, message] of cases) await t.rejects(submit('a', fields), { message });
  t.same(listOwners(), []);
  await t.resolves(submit('a', { archive, run: { ...run, cwd: '/srv', stdin: 'sentAlone' } }));
});

t.test('an unreadable stdin does not tell two submits apart', async (t) => {
  const { call, addWorker, finish, submit } = await open({ managers: 1 });
  await addWorker('new', [RELEASE_MARK]);
  const marked = { run: { ...run, stdin: 'unreadable' } };
  const array = { from: 0, to: 0 };
  await submit('one', marked);
  await submit('many', { array });
  t.match(await submit('one', {}), { existing: true });
  t.match(await submit('many', { array, ...marked }), { existing: true });

  await finish('one');
  await call('deleteTask', { params: { id: 'one' } });
  t.match(await submit('one', {}), { existing: true });
});

t.test('nothing is sent before the upgrade is finished', async (t) => {
  const version = { number: 11, release: '0.14.0', next: null };
  const { call, submit } = await open({ managers: 1, version });
  const archive = createArchive();
  const expected = { code: 'upgradeUnfinished' };

  await t.rejects(submit('a', { archive }), expected);
  await t.rejects(submit('a', { run: { ...run, stdin: 'unreadable' } }), expected);
  const workflow = { archive, tasks: [{ id: 'a', run }] };
  await t.rejects(call('submitWorkflow', { body: workflow }), expected);
  await t.rejects(call('upsertSchedule', { body: { id: 's', every: '1h', workflow } }), expected);
});
