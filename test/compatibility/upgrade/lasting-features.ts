/**
 * Checks features that both releases have, and that must therefore work in every mix of the two.
 * Several checks continue with what the previous stage has stored, such as the backup of a volume.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { QuorateClient } from '../../../src/client/index.ts';
import { startStore } from '../../support/backups/stores.ts';
import { IMAGE } from '../../support/containers/private-engine.ts';
import { startReceiver } from '../../support/e2e/receiver.ts';
import type { Test } from '../../support/exact-tap.ts';
import type { Deployment } from './deployment.ts';
import { getOutcome, type Stage } from './stage.ts';
import { SweepJob } from './sweep-job.ts';
import { poll } from './workload.ts';

const onNode = (id: string) => [{ label: 'node.id', operator: 'in' as const, values: [id] }];
const ON_W1 = onNode('w1');

/** An application with one service, which mounts the volume `files`. */
const withVolume = (name: string, backup: object) => ({
  name,
  services: {
    keeper: {
      command: ['sleep', '1h'],
      volumes: [{ name: 'files' }],
      constraints: ON_W1,
    },
  },
  volumes: { files: { backup } },
});

const describeWiki = (version: string) => ({
  name: 'wiki',
  services: { web: { command: ['serve', version], replicas: 0 } },
});

export class LastingFeatures {
  readonly #t: Test;
  readonly #deployment: Deployment;
  readonly #client: QuorateClient;
  readonly #recoveryKey: string;
  #receiver!: Awaited<ReturnType<typeof startReceiver>>;
  /** What the newest backup of the volume `vault.files` contains. */
  #savedText = '';
  #count = 0;

  constructor(t: Test, deployment: Deployment) {
    this.#t = t;
    this.#deployment = deployment;
    this.#client = deployment.clients.new;
    this.#recoveryKey = readFileSync(deployment.cluster.recoveryKeyFile, 'utf8').trim();
  }

  /** Gives the old release a channel with an open problem, a deployment, and a volume's backup. */
  async prepare(): Promise<void> {
    const client = this.#deployment.clients.old;

    this.#receiver = await startReceiver(this.#t);
    await this.#moveChannel();
    await client.services.upsert('homeless', { command: ['true'], constraints: onNode('none') });

    await this.#deployment.apply(describeWiki('first'));

    const { address, credentials } = await startStore(this.#t, 'minio');
    await client.backups.setStore({ ...address, credentials, recoveryKey: this.#recoveryKey });
    await this.#deployment.apply(withVolume('vault', { live: true }));
    await this.#saveVolume();
  }

  async check(stage: Stage): Promise<void> {
    await Promise.all([this.#checkChannel(stage), this.#checkRestore()]);
    await this.#checkRollback();
    await this.#checkSharedTask();
    await this.#checkAbortedStep();
    await this.#checkStream();
    await this.#checkPipedCommand();
    await this.#checkSweep();
  }

  /** Ends the problem that `prepare` has caused. */
  async cleanUp(): Promise<void> {
    await this.#client.services.delete('homeless');
  }

  /** Gives the channel a new URL, and returns the path of that URL. */
  async #moveChannel(): Promise<string> {
    const path = `/${++this.#count}`;
    await this.#client.channels.upsert('ops', {
      format: 'alertmanager',
      url: this.#receiver.url(path),
      include: ['serviceBlocked'],
    });
    return path;
  }

  /** The channel must still announce its open problem after every change of release. */
  async #checkChannel(stage: Stage): Promise<void> {
    const path = await this.#moveChannel();
    // An announcement takes a while, so the stages with mixed releases do not wait for it.
    if (stage.managers !== stage.worker) return;
    await poll('the open problem to be announced at the new URL', async () =>
      this.#receiver.to(path).some(({ body }) => body.includes('homeless')),
    );
    this.#t.pass('the channel announces its open problem');
  }

  get #volumeFile(): string {
    return join(this.#deployment.folder, 'w1/data/volumes/w1/vault.files/data/file');
  }

  async #saveVolume(): Promise<void> {
    this.#savedText = `text ${++this.#count}`;
    writeFileSync(this.#volumeFile, this.#savedText);
    await this.#client.volumes.backup('vault.files');
  }

  /** Each stage restores the backup that the previous stage has made. */
  async #checkRestore(): Promise<void> {
    const { volumes, services } = this.#client;
    writeFileSync(this.#volumeFile, 'a mistake');

    await volumes.restore(await volumes.planRestore('vault.files'), {
      recoveryKeys: [this.#recoveryKey],
    });
    this.#t.equal(
      readFileSync(this.#volumeFile, 'utf8'),
      this.#savedText,
      'the volume is restored',
    );

    await services.waitFor('vault.keeper');
    await this.#saveVolume();
  }

  /** Each stage deploys a new version, and returns to the version that `prepare` has deployed. */
  async #checkRollback(): Promise<void> {
    const { applications, services } = this.#client;
    await this.#deployment.apply(describeWiki(`${++this.#count}`));
    await applications.rollback('wiki');
    await applications.waitFor('wiki');

    const { definition } = await services.get('wiki.web');
    this.#t.match(definition, { command: ['serve', 'first'] }, 'the application is rolled back');
  }

  async #checkSharedTask(): Promise<void> {
    const client = this.#client;
    const options = { id: `shared-${++this.#count}`, delay: '1d' };
    const first = new AbortController();
    const running = getOutcome(client.run('echo', null, { ...options, signal: first.signal }));
    await poll('the shared task', () => client.getTask(options.id).catch(() => null));

    await this.#deployment.clients.old.submit('echo', null, options);
    first.abort();
    await running;

    const { state } = await client.getTask(options.id);
    this.#t.equal(state, 'pending', `a shared task is ${state}`);
    await this.#remove(options.id);
  }

  async #checkAbortedStep(): Promise<void> {
    const client = this.#client;
    const { id } = await client.submit('endsQuietly', null, { constraints: ON_W1 });
    await poll('the step to run', async () => (await client.getTask(id)).progress);
    await client.cancel(id);
    await client.waitFor(id);

    const outcome = await getOutcome(client.retry(id));
    this.#t.equal(outcome, 'retryRejected', `the retry of an aborted step: ${outcome}`);
    await this.#remove(id);
  }

  async #checkStream(): Promise<void> {
    const client = this.#client;
    const { id } = await client.submit('emits', 'hello', { constraints: ON_W1, maxAttempts: 1 });
    await client.waitFor(id);

    const events = [];
    for await (const event of client.stream(id)) events.push(event);
    this.#t.match(events, [{ type: 'chunk', value: 'hello' }, { type: 'end' }], 'a stream');
    await this.#remove(id);
  }

  /** For a pipe, the command sends an option. */
  async #checkPipedCommand(): Promise<void> {
    const args = ['run', '--constraint', 'node.id=w1', '--', 'echo', 'piped'];
    this.#t.match(await this.#deployment.runRelease('new', ...args), {
      code: 0,
      stdout: 'piped\n',
    });
  }

  /** The elements run in containers. */
  async #checkSweep(): Promise<void> {
    const job = new SweepJob(this.#deployment.folder, `sweep-${++this.#count}`);
    const args = job.toArgs('--image', IMAGE, ...job.toOutputFlags());
    this.#t.match(await this.#deployment.runRelease('new', 'run', ...args), { code: 0 });
    job.checkOutput(this.#t);
  }

  /** The ledger would take a task that has not succeeded for a fault. */
  async #remove(id: string): Promise<void> {
    await getOutcome(this.#client.cancel(id));
    await this.#client.waitFor(id);
    await this.#client.deleteTask(id);
  }
}
