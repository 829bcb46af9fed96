import type { Response } from '../../../../src/manager/notify/send.js';
import type { ChannelDefinition } from '../../../../src/protocol/schemas/channels.js';
import { ServiceCluster } from '../../services/helpers.js';
import { VirtualCluster } from '../helpers.js';

interface Received {
  readonly channel: string;
  readonly manager: number;
  readonly atMs: number;
  readonly body: string;
  readonly isAccepted: boolean;
}

/** A cluster on virtual time, whose channels lead to receivers that the test controls. */
export class NotifyingCluster {
  readonly requests: Received[] = [];
  /** How the receiver of a channel responds. The default is the status 200. */
  readonly responses = new Map<string, Response | 'hangs' | 'refuses'>();
  services!: ServiceCluster;

  static async open(managers = 1): Promise<NotifyingCluster> {
    const cluster = new NotifyingCluster();
    const sim = await VirtualCluster.open({
      managers,
      send: (manager) => (target, request, signal) =>
        cluster.#receive(manager, target.url, request.body, signal),
    });
    cluster.services = new ServiceCluster(sim);
    await cluster.add('ops');
    return cluster;
  }

  get sim(): VirtualCluster {
    return this.services.sim;
  }

  add(name: string, fields: Partial<ChannelDefinition> = {}) {
    const body = { name, format: 'ntfy', url: `https://example.com/hidden/${name}`, ...fields };
    return this.services.call('putChannel', { body });
  }

  elapse(seconds: number): Promise<void> {
    const { services } = this;
    return (services.workers.size > 0 ? services : services.sim).elapse(seconds * 1000);
  }

  to(channel: string): Received[] {
    return this.requests.filter((each) => each.channel === channel);
  }

  /** For each message that the receiver has accepted, its headings, such as `PROBLEM: node w1`. */
  headings(channel = 'ops'): string[][] {
    return this.to(channel)
      .filter(({ isAccepted }) => isAccepted)
      .map(({ body }) => [...(body.match(/^[A-Z ]+: [^,\n]+/gm) ?? [])].sort());
  }

  async #receive(manager: number, url: string, body: string, signal: AbortSignal) {
    const channel = url.split('/').at(-1) ?? '';
    const response = this.responses.get(channel) ?? { status: 200, retryAfter: null };
    const isAccepted = typeof response === 'object' && response.status === 200;
    this.requests.push({ channel, manager, atMs: this.services.nowMs, body, isAccepted });
    if (typeof response === 'object') return response;
    if (response === 'hangs')
      await new Promise((resolve) => signal.addEventListener('abort', resolve));
    throw Object.assign(new Error(`cannot connect to ${url}`), { code: 'ECONNREFUSED' });
  }
}
