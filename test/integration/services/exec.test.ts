/**
 * The manager's and the worker's side of commands in instances, with a fake process.
 *
 * `createExec` only reserves a command. The first `continueExec` call (a "step") starts it. Each
 * step can send input and confirm output, both by byte offset, and renews the command's lease.
 */

import type { CallContext } from '../../../src/manager/api/api.ts';
import { HIDDEN } from '../../../src/model/access/credentials.ts';
import { EXEC_CHUNK_BYTES, EXEC_LEASE_MS, MAX_EXECS_PER_NODE } from '../../../src/protocol/exec.ts';
import type { ExecStep } from '../../../src/protocol/schemas/exec.ts';
import type { CommandOutput, CommandStarter } from '../../../src/worker/executors/command.ts';
import { ExecSessions } from '../../../src/worker/services/exec-sessions.ts';
import t from '../../support/exact-tap.ts';
import { callerOf, ServiceCluster } from '../../support/services/service-cluster.ts';

/** Deploys the service db, and connects the leader to a worker's real `ExecSessions`. */
async function open({ isAllowed = true } = {}) {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('db', {});

  /** The process. `calls` records what was done to it, and the test uses the rest to act for it. */
  const fake = {
    calls: [] as string[],
    output: {} as CommandOutput,
    drain() {},
    exit(_code: number) {},
  };
  const start: CommandStarter = async (_spec, output) => {
    fake.calls.push('start');
    fake.output = output;
    return {
      exited: new Promise((resolve) => {
        fake.exit = resolve;
      }),
      write(bytes, onDrained) {
        fake.calls.push(`write ${bytes}`);
        fake.drain = onDrained;
      },
      endInput: () => fake.calls.push('end'),
      resume() {},
      kill: () => fake.calls.push('kill'),
    };
  };

  const { questions, process } = cluster.sim.leader;
  const sessions = new ExecSessions({
    isAllowed,
    findTarget: () => ({ start, ended: new AbortController().signal }),
    nodeId: () => 'w1',
    clock: process.clock,
  });
  // Stands in for the connection on which the leader passes each request to the worker w1.
  questions.opened('w1', {
    async send(text) {
      const { requestId, exec } = JSON.parse(text);
      questions.onResponse(this, requestId, await sessions.handle(exec));
    },
    close() {},
  });

  /** Creates a command, and returns a function that makes the next `continueExec` call for it. */
  const create = async (context: Partial<CallContext> = {}, service = 'db', extra = {}) => {
    const body = { command: ['psql', '-c', 'secret'], ...extra };
    const { id, instanceId } = await cluster.call(
      'createExec',
      { params: { id: service }, body },
      context,
    );
    return (step: ExecStep, by = context) =>
      cluster.call('continueExec', { params: { id }, body: { instanceId, ...step } }, by);
  };

  return { cluster, fake, create };
}

t.test('repeated calls neither start a command nor write its input twice', async (t) => {
  const { cluster, fake, create } = await open();
  await create();
  const step = await create();
  t.same(fake.calls, [], 'a command whose id was lost never starts');

  const { revision } = cluster.state;
  const first = { stdin: { from: 0, data: btoa('ab') } };
  t.match(await step(first), { stdinBytes: 2 });
  const second = { stdin: { from: 0, data: btoa('abcd'), end: true } };
  t.match(await step(second), { stdinBytes: 2 }, 'input waits for the process');
  fake.drain();

  // Input with a gap before it, and input that is not base64.
  await t.rejects(step({ stdin: { from: 3, data: '', end: true } }), { code: 'invalidRequest' });
  await t.rejects(step({ stdin: { from: 2, data: 'a b' } }), { code: 'invalidRequest' });

  for (const input of [second, second, first]) {
    t.match(await step(input), { stdinBytes: 4 });
    fake.drain();
  }

  t.same(fake.calls, ['start', 'write ab', 'write cd', 'end']);
  t.equal(cluster.state.revision, revision, 'nothing passes through the log');
});

t.test('output is kept until it is confirmed, and pauses the process', async (t) => {
  const { fake, create } = await open();
  const step = await create();
  await step({});

  const chunk = Buffer.alloc(EXEC_CHUNK_BYTES);
  // As with a stream, false asks the process to pause.
  t.same([fake.output.write('stdout', chunk), fake.output.write('stderr', chunk)], [true, false]);
  fake.exit(3);

  /** Returns the streams and lengths of the output from this offset on, or else the exit code. */
  const read = async (outputFrom: number) => {
    const { output, exitCode } = await step({ outputFrom });
    return exitCode ?? output.map(({ stream, data }) => `${stream} ${atob(data).length}`).join();
  };

  t.equal(await read(0), `stdout ${chunk.length}`);
  t.equal(await read(0), `stdout ${chunk.length}`);
  t.equal(await read(chunk.length - 1), `stdout 1,stderr ${chunk.length - 1}`);

  // Offset 0 was confirmed and dropped by the last read, and the other lies beyond the end.
  for (const offset of [0, 3 * chunk.length])
    await t.rejects(read(offset), { code: 'invalidRequest' });

  t.equal(await read(2 * chunk.length), 3);
});

t.test('the command of a silent caller is killed, and its stdin is never closed', async (t) => {
  const { cluster, fake, create } = await open();
  const step = await create();

  for (let round = 0; round < 2; round++) {
    await step({});
    await cluster.elapse(EXEC_LEASE_MS - 2000);
  }
  t.same(fake.calls, ['start']);

  await cluster.elapse(3000);
  await t.rejects(step({ stdin: { from: 0, data: '', end: true } }), { code: 'execInterrupted' });
  t.same(fake.calls, ['start', 'kill']);
});

t.test('a command ends when its token expires, long before its lease', async (t) => {
  const { cluster, fake, create } = await open();
  const { id } = await cluster.call('createToken', {
    body: { name: 'short', role: 'execute', ttl: '2s' },
  });
  const step = await create({
    caller: { name: 'short', role: 'execute', token: id, boundTo: null, authorization: null },
  });

  await step({});
  await cluster.elapse(3500);
  t.same(fake.calls, ['start', 'kill']);
});

t.test('a command needs the rights of an apply, and belongs to its token', async (t) => {
  const { cluster, create } = await open();
  const team = callerOf('execute', ['team']);
  await t.rejects(create(team), { code: 'serviceNotFound' });

  // These services are in the team's queue, but each uses something that the team could not apply.
  const foreign = {
    volume: { volumes: [{ name: 'other' }] },
    route: { ports: ['http'], route: { host: 'example.com' } },
    dependency: { dependsOn: ['db'] },
  };
  for (const [id, definition] of Object.entries(foreign)) {
    await cluster.deploy(id, { queue: 'team', ...definition });
    await t.rejects(create(team, id), { code: 'permissionDenied' }, id);
  }

  await cluster.apply('route', { queue: 'team', command: ['slow'] }, team);
  await t.rejects(create(team, 'route'), { code: 'permissionDenied' }, 'an older version');

  const services = { web: { command: ['serve'], queue: 'team' } };
  await cluster.call('apply', { body: { name: 'shop', services } });
  await t.rejects(create(team, 'shop.web'), { code: 'permissionDenied' }, 'an application');

  // In its own service, the team cannot name a foreign instance, and no other token can take over.
  await cluster.deploy('own', { queue: 'team' });
  const [instanceId] = await cluster.listed('db');
  await t.rejects(create(team, 'own', { instanceId }), { code: 'execUnavailable' });
  const step = await create(team, 'own');
  await t.rejects(step({}, callerOf('operate')), { code: 'execInterrupted' });

  // The audit log has the one accepted command, and hides its arguments from mere readers.
  const audit = async (context: Partial<CallContext>) =>
    (await cluster.call('listAuditEvents', { query: { action: 'exec', of: 'users' } }, context))
      .events;
  const event = { type: 'instance.exec', actor: 'execute', node: 'w1', before: null };
  for (const reader of [team, callerOf('admin')])
    t.match(await audit(reader), [{ ...event, command: ['psql', '-c', 'secret'] }]);
  t.match(await audit(callerOf('read')), [{ ...event, command: ['psql', HIDDEN] }]);
  t.same(await audit(callerOf('read', ['db'])), []);
});

t.test('a command is refused if it is forbidden, invalid or one too many', async (t) => {
  await t.rejects((await open({ isAllowed: false })).create(), { code: 'execNotAllowed' });

  const { create } = await open();
  for (const word of ['', 'a\0', 'a'.repeat(20_000)])
    await t.rejects(create({}, 'db', { command: [word] }), { code: 'invalidRequest' });

  for (let count = 0; count < MAX_EXECS_PER_NODE; count++) await create();
  await t.rejects(create(), { code: 'execUnavailable' });
});
