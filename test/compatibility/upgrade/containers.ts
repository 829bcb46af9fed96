/** Checks that an upgrade leaves the containers of services, and their logs, as they are. */

import type { Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import type { Deployment } from './deployment.ts';

/** The only service that the test updates on purpose. */
const UPDATED = 'shop.web';
/** This service prints the numbers from 1 on, one in each line. */
const COUNTING = 'shop.db';

interface Container {
  readonly service: string;
  readonly id: string;
  readonly startedAt: string;
}

interface Inspected {
  readonly Id: string;
  readonly State: { readonly StartedAt: string };
  readonly Config: { readonly Labels: Readonly<Record<string, string>> };
}

/** Asks the engines, so that the answer does not depend on what the cluster believes. */
const listContainers = ({ nodes }: Deployment): Container[] =>
  nodes
    .flatMap(({ engine }): Inspected[] => {
      const ids = engine.docker('ps', '-q', '-f', 'name=[.]instance$').match(/\w+/g);
      return ids === null ? [] : JSON.parse(engine.docker('inspect', ...ids));
    })
    .map(({ Id, State, Config }) => ({
      service: JSON.parse(Config.Labels['quorate.assignment'] ?? '').instance.service as string,
      id: Id,
      startedAt: State.StartedAt,
    }))
    .sort((a, b) => a.service.localeCompare(b.service));

export class ContainerWatch {
  readonly #deployment: Deployment;
  #expected: Container[];

  constructor(t: Test, deployment: Deployment) {
    this.#deployment = deployment;
    this.#expected = listContainers(deployment);
    t.same(
      this.#expected.map(({ service }) => service),
      [COUNTING, UPDATED, 'traefik.proxy'],
    );
  }

  /** Expects a new container for the service that was updated, and for no other service. */
  async noteUpdate(): Promise<void> {
    const { instances } = await waitFor('the old instance to end', async () => {
      const service = await this.#deployment.clients.old.services.get(UPDATED);
      return service.instances.length === 1 && service;
    });

    const replacement = listContainers(this.#deployment).find(
      (container) => container.service === UPDATED,
    );
    if (replacement === undefined) throw new Error(`${instances[0]?.id} has no container`);
    this.#expected = this.#expected.map((container) =>
      container.service === UPDATED ? replacement : container,
    );
  }

  async check(t: Test, stage: string): Promise<void> {
    t.same(listContainers(this.#deployment), this.#expected, `the same containers run: ${stage}`);

    const { nodes, clients } = this.#deployment;
    const { id = '' } = this.#expected.find(({ service }) => service === COUNTING) ?? {};
    const printed = Number(nodes[0]?.engine.docker('logs', '--tail', '1', id));
    const [instance] = (await clients.old.services.get(COUNTING)).instances;

    // Both streams go into one text, so a mark for a gap would count as a wrong line.
    let text = '';
    const options = { follow: true, signal: AbortSignal.timeout(120_000) };
    for await (const { bytes } of clients.old.logs(instance?.id ?? '', options)) {
      text += Buffer.from(bytes).toString();
      if (text.includes(`\n${printed + 1}\n`)) break;
    }

    const lines = text.split('\n').slice(0, -1);
    const wrongAt = lines.findIndex((line, index) => line !== `${index + 1}`);
    t.same(
      {
        wrong: wrongAt < 0 ? [] : lines.slice(wrongAt, wrongAt + 3),
        isWhole: lines.length > printed,
      },
      { wrong: [], isWhole: true },
      `the log has each of its ${lines.length} lines once`,
    );
  }
}
