/**
 * The cluster of a small shop, for the picture that the demo cannot give: the demo is full of
 * problems from its start. The shop is busy and healthy.
 */
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Browser, Page } from 'playwright-core';
import { service } from '../../../../src/cli/lib/demo/workload.ts';
import type { QuorateClient } from '../../../../src/client/index.ts';
import type { TaskRequest } from '../../../../src/protocol/schemas/task-requests.ts';
import { temporary } from '../../../support/e2e/cluster.ts';
import type { Test } from '../../../support/exact-tap.ts';
import { LocalCluster } from '../../../support/local-cluster.ts';
import { waitFor } from '../../../support/wait.ts';
import { createAlice, openLoggedIn } from '../demo.ts';
import type { Work } from './handlers.ts';

const ROUND_MS = 1000;
/** The load rises and falls once in this many rounds, so that the charts are not flat. */
const ROUNDS_PER_WAVE = 400;

interface Load {
  readonly queue: string;
  readonly handler: string;
  /** The mean number of tasks in a round. */
  readonly perRound: number;
  readonly usualMs: number;
  readonly delay?: string;
}

const LOADS: readonly Load[] = [
  { queue: 'mail', handler: 'sendEmail', perRound: 6, usualMs: 400 },
  { queue: 'webhooks', handler: 'deliverWebhook', perRound: 4, usualMs: 700 },
  { queue: 'images', handler: 'resizeImage', perRound: 2, usualMs: 6000 },
  { queue: 'orders', handler: 'fulfilOrder', perRound: 1, usualMs: 900 },
  { queue: 'billing', handler: 'chargeInvoice', perRound: 0.7, usualMs: 1500, delay: '5m' },
  { queue: 'reports', handler: 'renderReport', perRound: 0.2, usualMs: 20_000 },
];

export interface Shop {
  /** Opens a path such as `/nodes` as a reader, whose tables are not crowded by buttons. */
  open(path: string): Promise<Page>;
}

export async function startShop(t: Test, browser: Browser): Promise<Shop> {
  const local = await LocalCluster.start({
    directory: temporary(t),
    managers: 3,
    // A busy machine must not lose nodes.
    managerArgs: ['--lease', '1m', '--tick', '100ms'],
    workers: ['worker-1', 'worker-2', 'worker-3', 'worker-4'],
    workerArgs: [
      ...['--handlers', join(import.meta.dirname, 'handlers.ts'), '--allow', 'exec'],
      ...['--cpu', '4', '--memory', '8GiB', '--slots', '16', '--label', 'zone=eu-west-1a'],
      ...['--drain-timeout', '0s'],
    ],
  });
  t.teardown(() => local.close());

  const { client } = await createAlice(t, local);
  const { token } = await client.tokens.create({ name: 'reader', role: 'read' });
  await client.cluster.updateSettings({ name: 'production' });
  await deploy(client, '5.1.0');

  const stop = new AbortController();
  const load = keepBusy(client, stop.signal);
  t.teardown(() => {
    stop.abort();
    return load;
  });

  return {
    open: (path) =>
      openLoggedIn(t, browser, { address: local.addressOf(1), as: 'read', token }, path),
  };
}

/** Waits until the deployment has ended, whether it has succeeded or failed. */
async function deploy(client: QuorateClient, release: string): Promise<void> {
  await client.apply({
    name: 'shop',
    services: { web: service(release), api: service(release) },
  });
  await waitFor(`the deployment of ${release} to end`, async () => {
    const [latest] = await client.applications.listDeployments('shop');
    return latest?.state === 'succeeded' || latest?.state === 'failed';
  });
}

async function keepBusy(client: QuorateClient, signal: AbortSignal): Promise<void> {
  for (let round = 0; !signal.aborted; round++) {
    const wave = 1 + 0.25 * Math.sin((2 * Math.PI * round) / ROUNDS_PER_WAVE);
    const tasks = LOADS.flatMap((load) => {
      // The random part rounds up or down, so that a mean below 1 also gives tasks.
      const length = Math.floor(load.perRound * wave + Math.random());
      return Array.from({ length }, () => createTask(load));
    });

    await Promise.all([client.submitMany(tasks), pause(ROUND_MS)]);
  }
}

function createTask({ queue, handler, usualMs, delay }: Load): TaskRequest {
  const input: Work = { ms: Math.round(usualMs * (0.5 + Math.random())) };
  return {
    queue,
    run: { type: 'handler', name: handler, input },
    placement: 'spread',
    ...(delay !== undefined && { delay }),
  };
}
