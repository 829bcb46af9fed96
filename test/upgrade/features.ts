/**
 * Checks the table "From 0.7.0 to 0.8.0" of docs/operations/upgrade.md. At each stage of the upgrade,
 * a feature must be available if it has what the table says that it needs, and must not be otherwise.
 */
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { QuorateClient } from '../../src/client/index.js';
import { formatManagers, MANAGERS_VARIABLE } from '../../src/model/cluster-managers.js';
import type { QuorateError } from '../../src/protocol/errors.js';
import { sleep, systemClock } from '../../src/shared/clock.js';
import { startStore } from '../backups/stores.js';
import { waitFor } from '../e2e/cluster.js';
import { startReceiver } from '../e2e/monitoring/receiver.js';
import type { Test } from '../exact-tap.js';
import { type Deployment, SLOTS } from './deployment.js';
import type { Release } from './machine.js';
import type { Workload } from './workload.js';

export interface Stage {
  readonly managers: Release;
  /** The release of the worker w1, on which the checks run. */
  readonly worker: Release;
  readonly isFinished: boolean;
}

const ON_W1 = [{ label: 'node.id', operator: 'in' as const, values: ['w1'] }];
/** On a busy machine a handler may not count as quick, and a burst then prefetches nothing. */
const MAX_BURSTS = 20;

/** Resolves to 'accepted', or to the code of the call's error. */
const getOutcome = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'accepted',
    (error: QuorateError) => error.code,
  );

/** The outcome of a call that needs a finished upgrade. `unknown` is the answer of old managers. */
const expectOutcome = ({ managers, isFinished }: Stage, unknown: string): string =>
  isFinished ? 'accepted' : managers === 'new' ? 'upgradeUnfinished' : unknown;

const poll = <T>(what: string, look: () => Promise<T | false | null | undefined>): Promise<T> =>
  waitFor(what, () => sleep(systemClock, 250).then(look));

const withRoute = (route: { host: string; pathPrefix?: string }) => ({
  command: ['true'],
  replicas: 0,
  ports: ['http'],
  route,
});

export class Features {
  readonly #t: Test;
  readonly #deployment: Deployment;
  readonly #work: Workload;
  readonly #client: QuorateClient;
  #store!: Awaited<ReturnType<typeof startStore>>;
  #receiver!: Awaited<ReturnType<typeof startReceiver>>;
  /** The volume that was replaced while w1 was last down, and where its only file was. */
  #replaced: { readonly name: string; readonly path: string } | null = null;
  #count = 0;

  constructor(t: Test, deployment: Deployment, work: Workload) {
    this.#t = t;
    this.#deployment = deployment;
    this.#work = work;
    this.#client = deployment.clients.new;
  }

  /** Starts the other sides, and lets a service take over a site as only 0.7.0 allows. */
  async prepare(): Promise<void> {
    this.#store = await startStore(this.#t, 'minio');
    this.#receiver = await startReceiver(this.#t);
    const { services } = this.#deployment.clients.old;
    await services.upsert('first', withRoute({ host: 'taken.example' }));
    await services.upsert('taker', withRoute({ host: 'taken.example', pathPrefix: '/' }));
    await services.upsert('live', withRoute({ host: 'live.example' }));
  }

  async check(stage: Stage): Promise<void> {
    this.#t.comment(`the features with ${JSON.stringify(stage)}`);
    await this.#checkStore(stage);
    await this.#checkChannels(stage);
    await this.#checkVolumeBackups(stage);
    await this.#checkSetAside(stage);
    await this.#checkRootPrefix(stage);
    await this.#checkManagersVariable(stage);
    await this.#checkPrefetching(stage);
  }

  /** Creates a volume on w1. Call the result while w1 is down, to replace the volume on w2. */
  async prepareReplacement(): Promise<() => Promise<void>> {
    const { volumes } = this.#deployment.clients.old;
    const name = `spare-${++this.#count}`;
    await volumes.create(name, 'w1');
    const directory = join(this.#volumesDir, name, 'data');
    await poll(`the volume ${name}`, async () => existsSync(directory));
    await poll(`${name} to be ready`, async () => (await volumes.get(name)).state === 'ready');
    writeFileSync(join(directory, name), 'the only copy');
    return async () => {
      await volumes.delete(name);
      await volumes.create(name, 'w2');
      this.#replaced = { name, path: join(directory, name) };
    };
  }

  get #volumesDir(): string {
    return join(this.#deployment.folder, 'w1/data/volumes/w1');
  }

  async #checkStore(stage: Stage): Promise<void> {
    const { address, credentials } = this.#store;
    const recoveryKey = readFileSync(this.#deployment.cluster.recoveryKeyFile, 'utf8').trim();
    const outcome = await getOutcome(
      this.#client.backups.setStore({ ...address, credentials, recoveryKey }),
    );
    this.#t.equal(outcome, expectOutcome(stage, 'routeNotFound'), `a store: ${outcome}`);
    if (!stage.isFinished) return;
    const { id } = await this.#client.backups.create();
    const keys = await this.#store.listKeys();
    const has = (suffix: string): boolean => keys.some((key) => key.endsWith(id + suffix));
    this.#t.ok(has('.age') && has('.json'), 'the store has the data and the manifest of a backup');
  }

  async #checkChannels(stage: Stage): Promise<void> {
    const { channels } = this.#client;
    const path = `/${++this.#count}`;
    const channel = { name: 'ops', format: 'slack', url: this.#receiver.url(path) } as const;
    const outcome = await getOutcome(channels.upsert(channel));
    this.#t.equal(outcome, expectOutcome(stage, 'routeNotFound'), `a channel: ${outcome}`);
    if (!stage.isFinished) return;
    await channels.test('ops');
    this.#t.ok(this.#receiver.to(path).length > 0, 'the receiver has a message');
  }

  async #checkVolumeBackups(stage: Stage): Promise<void> {
    const [t, client] = [this.#t, this.#client];
    const outcome = await getOutcome(
      client.apply({
        name: 'vault',
        services: {
          keeper: { command: ['sleep', '1h'], volumes: [{ name: 'files' }], constraints: ON_W1 },
        },
        volumes: { files: { backup: { live: true } } },
      }),
    );
    t.equal(outcome, expectOutcome(stage, 'invalidRequest'), `a volume's backup: ${outcome}`);
    const traefik = await this.#deployment.applyTraefik('new').catch(String);
    const refusal = stage.managers === 'new' ? /\[upgradeUnfinished\]/ : /\[invalidRequest\]/;
    t.match(traefik, stage.isFinished ? /^= service traefik\.proxy /m : refusal, "Traefik's file");
    if (!stage.isFinished) return;
    const getBackup = async () => (await client.volumes.get('vault.files')).backup;
    if (stage.worker === 'new') {
      await poll('the backup of the volume', async () => (await getBackup())?.last);
      return void t.pass('an upgraded worker backs the volume up');
    }
    const taskId = await poll('the task of the backup', async () => (await getBackup())?.taskId);
    t.match(JSON.stringify(await client.explain(taskId)), /upgrade it to 0\.8\.0/, 'it waits');
  }

  async #checkSetAside(stage: Stage): Promise<void> {
    const replaced = this.#replaced;
    if (replaced === null) return;
    this.#replaced = null;
    const { name, path } = replaced;
    if (stage.managers === 'new' && stage.worker === 'old')
      return void this.#t.ok(existsSync(path), 'an old worker leaves replaced data where it is');
    await poll('the replaced data to leave its place', async () => !existsSync(path));
    const folder = join(this.#volumesDir, '.set-aside');
    const entry = existsSync(folder) && readdirSync(folder).find((each) => each.includes(name));
    this.#t.equal(
      typeof entry === 'string' && existsSync(join(folder, entry, 'data', name)),
      stage.managers === 'new',
      'upgraded managers and an upgraded worker set replaced data aside',
    );
    const isListed = async () =>
      (await this.#client.volumes.listSetAside()).some((each) => each.name === name);
    if (stage.isFinished) await poll('the data to be listed', isListed);
    else this.#t.equal(await isListed(), false, 'the data is not listed yet');
  }

  async #checkRootPrefix({ isFinished }: Stage): Promise<void> {
    const { services } = this.#client;
    const id = `late-${++this.#count}`;
    await services.upsert(id, withRoute({ host: 'live.example', pathPrefix: '/' }));
    const losers = (await services.list())
      .filter(({ warnings }) => warnings?.some(({ code }) => code === 'routeConflict'))
      .map((each) => each.id);
    this.#t.same(losers.sort(), isFinished ? ['first', id] : [], 'the prefix / takes no new site');
    await services.delete(id);
  }

  async #checkManagersVariable({ isFinished }: Stage): Promise<void> {
    const client = this.#client;
    const run = { type: 'exec' as const, argv: ['echo', MANAGERS_VARIABLE] };
    await client.schedules.upsert('managers', { every: '1d', task: { run, constraints: ON_W1 } });
    const { taskId: id } = await client.schedules.run('managers');
    const { result } = await client.waitFor(id);
    const expected = isFinished ? formatManagers(await client.managers.list()) : MANAGERS_VARIABLE;
    this.#t.equal(result?.output, `${expected}\n`, 'the leader fills in the managers');
  }

  async #checkPrefetching({ managers }: Stage): Promise<void> {
    const client = this.#client;
    const prefetches = async (bursts: number): Promise<boolean> => {
      for (let count = 0; count < bursts; count++)
        if ((await this.#work.runBurst(ON_W1)) > SLOTS) return true;
      return false;
    };
    const run = { type: 'exec' as const, argv: ['sleep', '1h'] };
    const id = `payment-${++this.#count}`;
    await client.submit({ id, run, maxAttempts: 1, constraints: ON_W1 });
    await poll(`${id} to run`, async () => (await client.getTask(id)).state === 'running');
    this.#t.equal(
      await prefetches(managers === 'old' ? MAX_BURSTS : 2),
      managers === 'old',
      'only old managers prefetch beside a job that runs at most once',
    );
    await client.cancel(id);
    await client.waitFor(id);
    await client.deleteTask(id);
    if (managers === 'new') this.#t.ok(await prefetches(MAX_BURSTS), 'prefetching resumes');
  }
}
