/** A real client and real managers on virtual time, between which one response can be lost. */
import { Caller } from '../../../../src/client/caller.ts';
import { Client } from '../../../../src/client/client.ts';
import type { CallContext } from '../../../../src/manager/api/api.ts';
import { problem, QuorateError, WrongTermError } from '../../../../src/protocol/errors.ts';
import type { JsonRoute, RouteName } from '../../../../src/protocol/routes.ts';
import type { UnaryTransport } from '../../../../src/protocol/transport.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { ServiceCluster } from '../../../support/services/service-cluster.ts';

interface Loss {
  readonly route: RouteName;
  /** The route's responses arrive until this returns true. */
  readonly when: () => boolean;
  readonly onLost: () => void;
  /** The client notices the loss when this promise resolves. */
  readonly noticed: Promise<void>;
}

export class LossyCluster extends ServiceCluster {
  readonly client: Client;
  /** Calls the routes for which the SDK has no method, with the SDK's retries. */
  readonly caller: Caller;
  /** The token with which the client calls. */
  identity: CallContext['caller'] = null;
  /** The revisions for which the leader has asked for a backup of the cluster. */
  readonly backupRequests: readonly number[];
  /** What a test must do again for each new leader. */
  onNewLeader = (): void => {};
  #loss: Loss | null = null;
  /** Keeps a client that has found a new leader from repeating its call before the test allows it. */
  #silence = Promise.resolve();

  constructor(sim: VirtualCluster, backupRequests: readonly number[]) {
    super(sim);
    this.backupRequests = backupRequests;
    const { clock } = sim.scheduler.newProcess('client');
    const call: UnaryTransport['call'] = (_address, route, input, { stamp }) =>
      this.#deliver(route, input, stamp);
    const transport = { call, close: async () => {} };
    const options = { managers: ['http://proxy'], transport, clock, requestTimeout: '10m' };
    this.client = new Client(options);
    this.caller = new Caller(options);
  }

  static async create(managers = 1): Promise<LossyCluster> {
    const requests: number[] = [];
    const request = (revision: number) => void requests.push(revision);
    const storeBackups = { request, poll: () => null, wake() {} } as never;
    return new LossyCluster(await VirtualCluster.open({ managers, storeBackups }), requests);
  }

  /**
   * Makes a call, and returns as soon as the leader has answered it and that response is lost. The
   * returned function lets the client repeat the call, and returns the call's result.
   */
  async loseResponse<Result>(
    route: RouteName,
    send: () => Promise<Result>,
    { when = (): boolean => true } = {},
  ) {
    let notice = (): void => {};
    const noticed = new Promise<void>((resolve) => {
      notice = resolve;
    });
    const lost = new Promise<void>((onLost) => {
      this.#loss = { route, when, onLost, noticed };
    });

    const result = send();
    await this.sim.wait(Promise.race([lost, result]));
    if (this.#loss !== null) throw new Error(`the call has ended without a request to ${route}`);

    return (): Promise<Result> => {
      notice();
      return this.sim.wait(result);
    };
  }

  /** Crashes the leader, and waits for the next leader, which remembers only what is in the log. */
  async failOver(): Promise<void> {
    await this.restartManager({ downMs: this.sim.managers.length > 1 ? 2000 : 0 });
    for (const worker of [...this.workers.values()]) await worker.rejoin();
    this.onNewLeader();
  }

  async #deliver(route: RouteName, input: object, stamp: CallContext['stamp']): Promise<never> {
    await this.#silence;
    const context = { stamp, caller: this.identity ?? null };
    const manager = this.sim.leading ?? this.sim.manager(1);
    const result = await this.sim.call(manager, route as JsonRoute, input, context).then(
      (response) => ({ kind: 'ok', response }),
      (error: unknown) => ({ kind: 'rejected', problem: toProblem(error) }),
    );

    const loss = this.#loss;
    if (loss?.route !== route || result.kind !== 'ok' || !loss.when()) return result as never;
    this.#loss = null;
    this.#silence = loss.noticed;
    loss.onLost();
    await loss.noticed;
    return { kind: 'unreachable', sent: true, reason: 'the response was lost' } as never;
  }
}

function toProblem(error: unknown) {
  if (!(error instanceof QuorateError)) throw error;
  const term = error instanceof WrongTermError && { term: error.term };
  return { ...problem(error.code, error.message), ...term };
}
