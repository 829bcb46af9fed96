/** The bookshop on its cluster: how it is set up by its README, and how the judge looks at it. */

import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { TaskView } from '../../../src/client/index.ts';
import { createRecoveryKey } from '../../../src/manager/keys/recovery-key.ts';
import { startStore } from '../../support/backups/stores.ts';
import { MailServer, PaymentApi } from '../../support/bookshop/providers.ts';
import { getScript, getScripts } from '../../support/bookshop/readme.ts';
import {
  type Ending,
  type Evidence,
  isComplete,
  MAX_RECOVERY_MS,
  type Mails,
  type MailTask,
  type Orders,
  type StatusOutput,
} from '../../support/bookshop/verdict.ts';
import type { Visit } from '../../support/bookshop/visitors.ts';
import {
  addImage,
  type Pebble,
  type Reply,
  startPebble,
  TRAEFIK_SCRIPT,
  writeApiCertificate,
} from '../../support/e2e/https.ts';
import { createWait } from '../../support/wait.ts';
import { Cluster, NODES, OUTSIDE, PROXY_NODE } from './cluster.ts';
import { READERS } from './plan.ts';
import { log } from './report.ts';

const SERVICES = ['db', 'web', 'mails', 'orders'];
const POLL_MS = 500;
/** This limit only catches hangs. */
const HANG_MS = 5 * 60_000;

/** Like `waitFor`, but light on the machine. An error counts as "not yet". */
export const poll = createWait({ withinMs: HANG_MS, everyMs: POLL_MS, ignoresErrors: true });

/** Works out from its handler and its arguments which mail a task sends. Returns null if it sends none. */
function toMailTask(
  { id, run, attempts }: TaskView,
  emails: ReadonlyMap<string, string>,
): MailTask | null {
  const { name = '', input } = run as { name?: string; input?: { args: string[] } };
  const [first = '', second = ''] = input?.args ?? [];
  // The names also show that the site uses its prefix.
  const mail = {
    'bookshop:bookshop.tasks.send_confirmation': ['Your order', emails.get(first)],
    'bookshop:bookshop.tasks.send_receipt': ['Your receipt', emails.get(first)],
    'bookshop:bookshop.tasks.send_newsletter': [`Newsletter ${first}`, second],
  }[name];
  const [subject, recipient] = mail ?? [];
  return subject && recipient ? { id, subject, recipient, attempts } : null;
}

export class Site {
  readonly cluster = new Cluster();
  /** The name of the release that should serve. */
  release = '1';
  /** What `quorate status` has printed during the outage of the payment API. */
  readonly statuses: StatusOutput[] = [];
  payments!: PaymentApi;
  mailServer!: MailServer;
  #pebble!: Pebble;

  async start(): Promise<void> {
    const { cluster } = this;
    await cluster.start();
    log('the cluster runs');

    this.payments = new PaymentApi(OUTSIDE);
    this.mailServer = new MailServer(OUTSIDE);
    writeFileSync(join(cluster.home, 'payment-key'), this.payments.key);
    await Promise.all([
      this.#startProxy(),
      cluster.run(getScript('Start the site').replace('https://pay.', 'http://pay.')),
    ]);

    // The store ends with this process.
    const { address, credentials } = await startStore({ teardown: () => {} }, 'minio', {
      host: OUTSIDE,
    });
    const recoveryKey = createRecoveryKey();
    writeFileSync(join(cluster.home, 'bookshop/recovery-key'), recoveryKey.text);
    await cluster.client.ca.setRecoveryKey(recoveryKey.publicKey);
    await cluster.client.backups.setStore({
      ...address,
      credentials,
      recoveryKey: recoveryKey.text,
    });

    // The judge has its own password, which is not rotated.
    await this.run(`quorate services exec bookshop.db -- sh -c 'psql -h "$QUORATE_VOLUME_DB" -v ON_ERROR_STOP=1' <<END
      create role judge login password 'judge' in role pg_read_all_data;
      insert into bookshop_reader select 'reader-' || n || '@mail.example' from generate_series(1, ${READERS}) n;\nEND`);
    await poll('the first page', async () => (await this.browse('/')).status === 200);
  }

  async #startProxy(): Promise<void> {
    const { home, machines } = this.cluster;
    writeApiCertificate(home, OUTSIDE);
    const socket = join(machines.getFolder(PROXY_NODE, 'home'), 'docker.sock');
    await addImage({ ...process.env, DOCKER_HOST: `unix://${socket}` }, home);
    // Pebble ends with the namespace of this process.
    this.#pebble = await startPebble(
      { teardown: () => {} },
      { address: PROXY_NODE },
      home,
      OUTSIDE,
    );
    await this.cluster.run(`export ACME_SERVER=${this.#pebble.url}\n${TRAEFIK_SCRIPT}`);
  }

  /** Sends a GET over HTTPS, or a POST if it has a form. */
  browse(path: string, form?: URLSearchParams): Promise<Reply> {
    const headers = {
      'content-type': 'application/x-www-form-urlencoded',
      'content-length': `${form}`.length,
    };
    const options = form ? { method: 'POST', headers, body: `${form}` } : {};
    return this.#pebble.request(`https://books.example${path}`, options);
  }

  /** Runs commands of the operator in the site's folder. */
  run(script: string): Promise<string> {
    return this.cluster.run(script, 'bookshop');
  }

  get mails(): Mails {
    return {
      confirmations: this.mailServer.getArrivals('Your order'),
      receipts: this.mailServer.getArrivals('Your receipt'),
    };
  }

  async readOrders(database = 'postgres'): Promise<Orders> {
    const url = `postgres://judge:judge@${NODES.join()}/${database}?connect_timeout=5`;
    const args = [url, '-qAtXc', 'select id, state from bookshop_order'];
    const { stdout } = await promisify(execFile)('psql', args);
    return new Map(
      [...stdout.matchAll(/(.+)\|(.+)/g)].map(([, id = '', state = '']) => [id, state]),
    );
  }

  /** Gives the last orders time to complete. The verdict names those that do not. */
  async readFinalOrders(visits: readonly Visit[]): Promise<Orders> {
    const untilMs = performance.now() + MAX_RECOVERY_MS;
    return poll('the orders', async () => {
      const orders = await this.readOrders();
      const isDone = visits.every(
        (visit) => visit.failure || isComplete(visit, orders, this.mails),
      );
      return (isDone || performance.now() > untilMs) && orders;
    });
  }

  async recordStatus(): Promise<void> {
    const startMs = performance.now();
    const text = await this.run('quorate status').catch(({ message }: Error) => message);
    this.statuses.push({ startMs, endMs: performance.now(), text });
  }

  /** Gives the cluster time to come to rest. The verdict names what is left after that time. */
  async readEnding(isAtRest: (ending: Ending) => boolean): Promise<Ending> {
    const { client } = this.cluster;
    const untilMs = performance.now() + MAX_RECOVERY_MS;
    const readJson = async (command: string) =>
      JSON.parse(await this.run(`quorate ${command} --json 2> /dev/null || true`));

    return poll('the status', async () => {
      const unfinished = await client.listTasks({ state: 'unfinished', kind: 'all' });
      const ending: Ending = {
        alerts: (await readJson('status')).alerts,
        unfinishedTasks: unfinished.flatMap(({ id, kind }) => (kind === 'instance' ? [] : id)),
        failedJobs: (await client.listTasks({ state: 'failed' })).map(({ id }) => id),
        verification: (await readJson('verify --wait 1m')).outcome,
      };
      return (isAtRest(ending) || performance.now() > untilMs) && ending;
    });
  }

  async readMailTasks(visits: readonly Visit[]): Promise<MailTask[]> {
    const emails = new Map(visits.map(({ id, email }) => [id, email]));
    const tasks = await this.cluster.client.listTasks({ queue: 'default' });
    return tasks.flatMap((task) => toMailTask(task, emails) ?? []);
  }

  /** Waits until each service has its healthy instances, and no others. */
  async settle(): Promise<void> {
    for (const name of SERVICES)
      await poll(`bookshop.${name} to settle`, async () => {
        const { counts, instances } = await this.cluster.client.services.get(`bookshop.${name}`);
        if (counts.healthy === counts.desired && instances.length === counts.desired) return true;
        throw new Error(JSON.stringify(instances));
      });
  }

  /** Makes a backup now, and loads its dump into another database. */
  async tryBackup(): Promise<Evidence['backup']> {
    const [backUp = '', restore = ''] = getScripts('Back up');
    const startMs = performance.now();
    await this.run(backUp);
    await this.run(restore);
    return { startMs, orders: await this.readOrders('drill') };
  }
}
