/**
 * The bookshop on the machines of a test bed (test/e2e/installer), with its operator and everything
 * outside of the cluster.
 */

import {
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { QuorateClient } from '../../../src/client/index.ts';
import type { Bed, Machine } from '../../e2e/installer/bed.ts';
import { editFile } from '../../e2e/installer/guide.ts';
import { startStore, type TestStore } from '../../support/backups/stores.ts';
import { INSTALLED } from '../../support/bookshop/install.ts';
import { MailServer, PaymentApi } from '../../support/bookshop/providers.ts';
import { getScript, getScripts, runScript } from '../../support/bookshop/readme.ts';
import type { Mails, Orders } from '../../support/bookshop/verdict.ts';
import { type Visit, Visitors } from '../../support/bookshop/visitors.ts';
import {
  ADD_TRAEFIK_SCRIPT,
  BUILD_IMAGE_SCRIPT,
  type Pebble,
  startPebble,
  TRAEFIK_SCRIPT,
  writeApiCertificate,
} from '../../support/e2e/https.ts';
import { startReceiver } from '../../support/e2e/receiver.ts';
import { PACKED_FILE, usePackedFile } from '../../support/own-package.ts';
import { createWait } from '../../support/wait.ts';
import type { Ledgers } from './losses.ts';
import { BUILT_RELEASE } from './software.ts';
import type { Message } from './verdict.ts';

/** The public address of this process, which plays the store, the receiver and the providers. */
const OUTSIDE = '192.0.2.254';
const DOMAIN = 'books.example';
/** This limit only catches hangs. The end of a problem is announced after five minutes. */
const HANG_MS = 10 * 60_000;

export const log = (text: string): void =>
  console.log(text.trimEnd().replace(/^/gm, `# ${process.uptime().toFixed().padStart(4)} s  `));

/** Prints an error with its cause. As the handler of a rejection, it lets the night continue. */
export function logError(error: unknown): null {
  log(inspect(error));
  return null;
}

/** Waits until `look` finds something. An error counts as "not yet". */
export const until = createWait({ withinMs: HANG_MS, everyMs: 1000, ignoresErrors: true });

/** The machines by their names in the bookshop's cluster.yaml. Traefik runs on n2. */
export type Machines = Readonly<Record<'m1' | 'n2' | 'n3', Machine>>;

export class Shop {
  readonly payments = new PaymentApi(OUTSIDE);
  readonly mailServer = new MailServer(OUTSIDE);
  /** Every command that the operator has typed through `type`. */
  readonly typed: string[] = [];
  /** The orders of the earlier steps that the database lacked at the end of their step. */
  readonly lostIds = new Set<string>();
  /** The backup of the cluster that step 3 has made, and that step 4 restores again. */
  clusterBackupId: string | undefined;
  /** When the current machines were rented, on the wall clock. */
  rentedAt = 0;
  /** The release in /srv/bookshop that should serve. */
  release = '1';
  /** The home folder on the operator's computer. */
  home: string;
  machines!: Machines;
  visitors!: Visitors;
  receiver!: Awaited<ReturnType<typeof startReceiver>>;
  /** Only the checks use this client, because the operator uses the command line. */
  client!: QuorateClient;
  readonly #bed: Bed;
  readonly #software: string;
  /** The DNS record of the shop. */
  readonly #record = { address: '' };
  readonly #stops: (() => unknown)[] = [];
  #store!: TestStore;
  #pebble!: Pebble;
  #token = '';

  constructor(bed: Bed, software: string) {
    this.#bed = bed;
    this.#software = software;
    this.home = bed.home;
  }

  /** Follows the bookshop's README from empty machines to the site, and lets the visitors come. */
  async start(): Promise<void> {
    const { home } = this;
    const owner = { teardown: (stop: () => unknown) => void this.#stops.push(stop) };
    this.#store = await startStore(owner, 'minio', { host: OUTSIDE });
    this.receiver = await startReceiver(owner, OUTSIDE);
    writeApiCertificate(home, OUTSIDE);
    this.#pebble = await startPebble(owner, this.#record, home, OUTSIDE);

    const [install = '', create = ''] = getScripts('Start a cluster');
    copyFileSync(join('/srv/home', PACKED_FILE), join(home, PACKED_FILE));
    await this.run(install.replace(/^npm install.*/, ''), '.');
    const { to, endpoint } = this.#store.address;
    this.editClusterFile((text) =>
      `node: ${process.execPath}\n${usePackedFile(text, '..')}`
        .replace('s3://my-bucket/bookshop', to)
        .replace('https://s3.example', endpoint)
        .replaceAll('.example', ''),
    );

    await this.rentMachines(['one', 'two', 'three']);
    await this.run(create, '.');
    log('the cluster runs');

    await this.run('cp ~/.config/quorate/recovery-keys/* recovery-key');
    const { current, contexts } = JSON.parse(
      readFileSync(join(home, '.config/quorate/contexts.json'), 'utf8'),
    );
    this.#token = contexts[current].token;
    await this.connect();

    // This computer's own disk may be nearly full, and all machines would report that.
    await this.run(`
      echo ${this.receiver.url('/ops')} | quorate channels add ops --format slack --exclude diskLow --exclude nodeDiskLow
      echo ${this.receiver.url('/watchdog')} | quorate channels add watchdog --format heartbeat`);

    await Promise.all([this.pointDomain(), this.pullTraefik(), this.installRelease()]);
    await this.run(`export ACME_SERVER=${this.#pebble.url}\n${TRAEFIK_SCRIPT}`);

    // The night needs the database on another machine than Traefik.
    await this.run('quorate volumes create bookshop.db n3');
    writeFileSync(join(home, 'payment-key'), this.payments.key);
    const script = getScript('Start the site')
      .replace('https://pay.example', `http://${OUTSIDE}`)
      .replace('mail.example', OUTSIDE);
    await this.run(script, '.');

    await until('the first page', async () => (await this.#browse('/')).status === 200);
    log('the shop is open');
    this.visitors = new Visitors((path, form) => this.#browse(path, form));
  }

  async stop(): Promise<void> {
    await this.visitors?.stop();
    await this.client?.close();
    for (const stop of this.#stops) await stop();
  }

  /** Boots three empty machines with these host names, and enters them into cluster.yaml. */
  async rentMachines(hosts: readonly [string, string, string]): Promise<void> {
    const add = (host: string) => this.#bed.add(host, this.#software);
    const [m1, n2, n3] = await Promise.all([add(hosts[0]), add(hosts[1]), add(hosts[2])]);
    this.machines = { m1, n2, n3 };
    this.rentedAt = Date.now();

    const [destinations, addresses] = [
      [m1.ssh, n2.ssh, n3.ssh],
      [m1.address, n2.address, n3.address],
    ];
    this.editClusterFile((text) =>
      text
        .replace(/root@\w+/g, () => `${destinations.shift()}`)
        .replace(/10\.0\.0\.\d+/g, () => `${addresses.shift()}`),
    );
  }

  editClusterFile(edit: (text: string) => string): void {
    editFile(join(this.home, 'bookshop/cluster.yaml'), edit);
  }

  /** Gives the operator a new computer, to which only these files are copied. */
  replaceComputer(files: readonly string[]): void {
    const home = join(this.#bed.home, 'new-computer');
    mkdirSync(home);
    for (const file of files) cpSync(join(this.home, file), join(home, file));
    for (const folder of ['.config', '.local', 'bookshop'])
      rmSync(join(this.home, folder), { recursive: true, force: true });
    this.home = home;
  }

  /** Points `client` at the current machines. It keeps the token that the first cluster has issued. */
  async connect(): Promise<void> {
    await this.client?.close();
    const managers = Object.values(this.machines).map(({ address }) => `https://${address}:7101`);
    this.client = new QuorateClient({ managers, token: this.#token });
  }

  async pointDomain(): Promise<void> {
    this.#record.address = this.machines.n2.publicAddress;
    await this.#pebble.setAddress(DOMAIN, null);
    await this.#pebble.setAddress(DOMAIN, this.#record.address);
  }

  /**
   * Stands in for the registry, from which the worker would pull the image by itself. A service
   * keeps the exact image that it has started with, so the image is built only once.
   */
  async pullTraefik(): Promise<void> {
    const { n2 } = this.machines;
    const { home } = this.#bed;
    if (existsSync(join(home, 'traefik.tar'))) {
      await this.run(`ssh ${n2.ssh} docker load < ${home}/traefik.tar`);
      await n2.run(ADD_TRAEFIK_SCRIPT);
      return;
    }

    await this.run(`ssh ${n2.ssh} 'cat > api.pem' < ${home}/api.pem`);
    await n2.run(`cd /root\n${BUILD_IMAGE_SCRIPT}`);
    await this.run(`ssh ${n2.ssh} docker save traefik > ${home}/traefik.tar`);
  }

  /** Stands in for the README's section "Install a release", which needs the internet. */
  async installRelease(nodes = [this.machines.n2, this.machines.n3]): Promise<void> {
    const script = `mkdir -p /srv/bookshop; cp -r ${BUILT_RELEASE} /srv/bookshop/${this.release}`;
    await Promise.all(nodes.map((node) => node.run(script)));
  }

  /** Runs a script on the operator's computer. Rejects with the output if it fails or hangs. */
  run(script: string, folder = 'bookshop'): Promise<string> {
    const env = { ...this.#bed.env, ...INSTALLED, ...this.#store.env, HOME: this.home };
    const quoted = `'${script.replaceAll("'", `'\\''`)}'`;
    const limited = `timeout --verbose -k 10 ${HANG_MS / 1000} bash -eo pipefail -c ${quoted}`;
    return runScript(limited, join(this.home, folder), env);
  }

  /** Like `run`, but the command is counted, and shown with its output. */
  async type(command: string): Promise<string> {
    this.typed.push(command);
    log(`$ ${command}`);
    const output = await this.run(command);
    log(output);
    return output;
  }

  /** The visits whose orders the site has acknowledged, in the order of their ends. */
  get acknowledged(): Visit[] {
    return this.visitors.ended.filter(({ failure }) => failure === null);
  }

  /** The messages that the operator has received, with their times on the wall clock. */
  get messages(): Message[] {
    return this.receiver.to('/ops').map(({ body, at }) => ({ text: JSON.parse(body).text, at }));
  }

  /** The times of the heartbeats on the wall clock. */
  get heartbeats(): number[] {
    return this.receiver.to('/watchdog').map(({ at }) => at);
  }

  /** Returns the rows from the live database. `sql` must contain no quotes. */
  query(sql: string): Promise<string> {
    return this.run(
      `quorate services exec bookshop.db -- sh -c 'psql -h "$QUORATE_VOLUME_DB" -qAtXc "${sql}"'`,
    );
  }

  async #readOrders(): Promise<Orders> {
    const rows = await this.query('select id, state from bookshop_order');
    return new Map([...rows.matchAll(/(.+)\|(.+)/g)].map(([, id = '', state = '']) => [id, state]));
  }

  /**
   * Waits until the site has accepted `count` new orders in a row, and has charged their cards and
   * sent their mails. Returns the value of `performance.now()` at the last of those mails.
   */
  async waitForOrders(count = 8): Promise<number> {
    const sinceMs = performance.now();
    return until(`${count} complete orders in a row`, () => {
      const { confirmations, receipts } = this.#mails;
      let times: number[] = [];
      for (const { startMs, failure, email, isDeclined } of this.visitors.ended) {
        if (startMs < sinceMs) continue;
        const confirmedMs = confirmations.get(email);
        const paidMs = isDeclined ? confirmedMs : receipts.get(email);
        if (failure !== null || confirmedMs === undefined || paidMs === undefined) times = [];
        else times.push(Math.max(confirmedMs, paidMs));
        if (times.length === count) return Math.max(...times);
      }
      return false;
    });
  }

  /**
   * Ends a step. Waits until the cluster has nothing left to do for these visits, adds their lost
   * orders to `lostIds`, and returns the records. The mails of an order that the database has lost
   * keep failing, so they are not awaited.
   */
  async settle(visits: readonly Visit[]): Promise<Ledgers> {
    const orders = await until('the tasks of the orders to end', async () => {
      const tasks = await this.client.listTasks({ state: 'unfinished' });
      const inputs = JSON.stringify(tasks.map(({ run }) => run));
      const orders = await this.#readOrders();
      const awaited = visits.find(({ id }) => inputs.includes(id) && orders.has(id));
      if (awaited !== undefined) throw new Error(`order ${awaited.id} has an unfinished task`);
      return orders;
    });

    for (const { id } of visits) {
      if (!orders.has(id)) this.lostIds.add(id);
    }
    return {
      ...this.#mails,
      orders,
      charges: this.payments.ledger,
      recognized: this.payments.recognized,
      repeatedMails: this.mailServer.repeats,
    };
  }

  get #mails(): Mails {
    return {
      confirmations: this.mailServer.getArrivals('Your order'),
      receipts: this.mailServer.getArrivals('Your receipt'),
    };
  }

  #browse(path: string, form?: URLSearchParams) {
    const headers = {
      'content-type': 'application/x-www-form-urlencoded',
      'content-length': `${form}`.length,
    };
    const options = form ? { method: 'POST', headers, body: `${form}` } : {};
    return this.#pebble.request(`https://${DOMAIN}${path}`, options);
  }
}
