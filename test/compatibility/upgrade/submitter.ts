/**
 * A client of this build that submits one task after the other, and therefore uses a submit socket.
 * It reads each task back, alone and in a shared request. The client lives through every change of release.
 */
import { QuorateClient } from '../../../src/client/index.ts';
import { SubmitTransport } from '../../../src/client/transport/submit-socket.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import type { Test } from '../../support/exact-tap.ts';
import type { LocalCluster } from '../../support/local-cluster.ts';
import { waitFor } from '../../support/wait.ts';
import type { Ledger } from './ledger.ts';
import { repeat } from './workload.ts';

const HOUR_MS = 3_600_000;

class ObservedTransport extends SubmitTransport {
  /** Where the latest submit went, and whether it used a socket. */
  lastSubmit = { address: '', usedSocket: false };

  protected override callWithoutHttp: SubmitTransport['callWithoutHttp'] = (address, ...rest) => {
    const call = super.callWithoutHttp(address, ...rest);
    if (rest[0] === 'submitTasks') this.lastSubmit = { address, usedSocket: call !== null };
    return call;
  };
}

export class Submitter {
  readonly #t: Test;
  readonly #ledger: Ledger;
  readonly #transport: ObservedTransport;
  readonly #client: QuorateClient;
  /** The transport's clock stands still, so even the submits of a slow machine count as frequent. */
  #nowMs = 0;
  #count = 0;

  constructor(t: Test, { addresses, credentials }: LocalCluster, ledger: Ledger) {
    const clock = { ...systemClock, nowMs: () => this.#nowMs };
    this.#t = t;
    this.#ledger = ledger;
    this.#transport = new ObservedTransport(credentials.token, clock);
    this.#client = new QuorateClient({ managers: addresses, transport: this.#transport });
    t.teardown(() => this.#client.close().then(() => this.#transport.close()));
  }

  /** The ledger will check that each of these tasks has run once. */
  async #submit(): Promise<void> {
    const id = `frequent-${++this.#count}`;
    await this.#client.submit('echo', id, { id, headers: { trace: id } });
    this.#ledger.expected.set(id, { value: [id, {}, id], effects: ['run'] });

    await this.#client.getTask(id);
    await Promise.all([id, id, id].map((same) => this.#client.getTask(same)));
  }

  async #submitLarge(): Promise<void> {
    const input = `large ${++this.#count} `.repeat(1000);
    const [echoed] = (await this.#client.run('echo', input)) as unknown[];
    if (echoed !== input) throw new Error('a large input has changed');
  }

  /** Keeps submitting while a manager restarts. The socket is open before. */
  async submitDuring(change: () => Promise<unknown>): Promise<void> {
    await this.checkSocket();

    const stop = repeat(this.#t, 50, () => this.#submit());
    const stopLarge = repeat(this.#t, 500, () => this.#submitLarge());
    await change();
    const { count, errors } = await stop();
    this.#t.same(errors, [], `${errors.length} of ${count} frequent submits have failed`);
    this.#t.same((await stopLarge()).errors, [], 'no large input has failed');
  }

  async checkSocket(): Promise<void> {
    // This ends the pause that follows if a manager has stopped while the socket was opening.
    this.#nowMs += HOUR_MS;
    const submitAndLook = async () => {
      await this.#submit();
      const { address, usedSocket } = this.#transport.lastSubmit;
      const { version } = await this.#client.cluster.getAt(address);
      return usedSocket && version;
    };
    const seen = await waitFor('a submit over a socket', submitAndLook);

    this.#t.pass(`a manager of ${seen} has offered a socket`);
  }
}
