/**
 * Real workers with limited tokens run the jobs and services of two teams. Again and again, a worker
 * is cut off, its token is revoked, and it returns with another token while it still holds its
 * instances. The oracle checks that no node ever holds an attempt outside its scope.
 */

import type { ApiHandlers } from '../../../src/manager/api/api.ts';
import { ANONYMOUS } from '../../../src/manager/shared/roles.ts';
import { nodeId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import t from '../../support/exact-tap.ts';
import { Scenario } from '../story.ts';
import type { SimWorker } from '../world/workers.ts';

const FIRST_SEED = Number(process.env['FIRST_SEED'] ?? 1);
const SEEDS = Number(process.env['TEAM_SEEDS'] ?? 3);
const ROUNDS = 5;
const TEAMS = ['a', 'b'];
/** The checkers recognize a service by the prefix `svc-`. */
const BOTH_TEAMS = ['svc-a-*', 'svc-b-*'];
const SCOPES = [['svc-a-*'], ['svc-b-*'], BOTH_TEAMS];
const CONTEXT = { forwarded: false, caller: null, signal: new AbortController().signal };

class Teams extends Scenario {
  /** How often a worker came back to a node that still had attempts, by what then happened. */
  readonly returns = { admitted: 0, refused: 0 };
  #tokens = 0;

  async call<Name extends keyof ApiHandlers>(name: Name, input: object) {
    const handlers = await this.until('a leader', () => this.leader?.server.handlers);
    const request = { params: {}, query: {}, body: null, ...input };
    return (await handlers[name](request as never, CONTEXT)) as Awaited<
      ReturnType<ApiHandlers[Name]>
    >;
  }

  findNode(worker: SimWorker) {
    return this.world.oracle.state.nodes.get(nodeId(worker.worker?.nodeId ?? worker.nodeId));
  }

  async giveToken(worker: SimWorker, scope: readonly string[]): Promise<void> {
    const name = `token-${++this.#tokens}`;
    const queues = [...scope, 'work'];
    const body = { name, role: 'worker', queues, secret: name.padEnd(40, 'x') };
    const { id } = await this.call('createToken', { body });
    worker.caller = { ...ANONYMOUS, name, role: 'worker', token: id, queues };
  }

  /** Each worker begins with the token of one team, and gets an instance of that team's service. */
  async open(): Promise<void> {
    const { workers } = this.world;
    for (const worker of workers) worker.crash();
    for (const [index, worker] of workers.entries()) {
      await this.giveToken(worker, [`svc-${TEAMS[index]}-*`]);
      worker.start();
    }

    for (const team of TEAMS) {
      const web = { command: ['serve', 'good'], labels: { fate: 'good' } };
      await this.call('apply', { body: { services: { [`svc-${team}-web`]: web } } });
    }
  }

  async submitJobs(): Promise<void> {
    for (const team of [...TEAMS, ...TEAMS]) {
      const input = { ms: this.random.between(10, 3000), fate: 'ok' };
      const run = { type: 'handler', name: 'work', input };
      await this.call('submitTask', { body: { run, queue: `svc-${team}-jobs` } });
    }
  }

  async replaceToken(worker: SimWorker): Promise<void> {
    const { network, managers } = this.world;
    const { token } = must(worker.caller, 'the worker has a token');
    for (const { endpoint } of managers) network.cutBoth(worker.nodeId, endpoint);
    await this.call('revokeToken', { params: { id: token } });

    // A worker has only one other name, so a second refusal would end it.
    const { id } = must(this.findNode(worker), 'the worker has a node');
    await this.giveToken(worker, id === worker.nodeId ? this.random.pick(SCOPES) : BOTH_TEAMS);
    await this.until('the loss of the node', () => this.findNode(worker)?.state === 'lost');
    const hasAttempts = (this.findNode(worker)?.assigned.size ?? 0) > 0;

    // A worker that is refused goes on under another name.
    network.heal();
    await this.until('the return', () => this.findNode(worker)?.state === 'ready');
    const isAdmitted = this.findNode(worker)?.id === id;
    if (hasAttempts) this.returns[isAdmitted ? 'admitted' : 'refused']++;
    if (!isAdmitted) await this.removeNode(id);
  }
}

t.test('no node holds an attempt outside the scope of its token', async (t) => {
  const returns = { admitted: 0, refused: 0 };
  for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
    const story = new Teams('teams', seed, { managers: 1, workers: TEAMS.length, services: true });
    const { world, random } = story;

    await story.run(async () => {
      await story.open();
      for (let round = 0; round < ROUNDS; round++) {
        await story.submitJobs();
        await world.scheduler.sleep(2000);
        await story.replaceToken(random.pick(world.workers));
      }
    });

    for (const worker of world.workers)
      t.same(story.findNode(worker)?.queues, worker.caller?.queues, `seed ${seed}`);
    returns.admitted += story.returns.admitted;
    returns.refused += story.returns.refused;
  }
  t.ok(returns.admitted > 0 && returns.refused > 0, JSON.stringify(returns));
});
