/** The part of the story that an application plays, so that the data is what the API really writes. */
import { EventEmitter, once } from 'node:events';
import { QuorateClient } from '../../../src/client/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import {
  defineHandlers,
  NonRetryableError,
  PostponeError,
  Worker,
} from '../../../src/worker/index.ts';
import { waitUntil } from '../../support/wait.ts';
import { playTaskRulesStory, taskRuleHandlers } from './task-rules-story.ts';

const LATER = '100d';
const DEPLOY_KEY = { key: 'deploy', onConflict: 'replace' } as const;

/** The new stack names no file of the machine on which the fixtures are made. */
const withFixedStack = (error: Error): Error =>
  Object.assign(error, { stack: `${error}\n    at run (/app/jobs.js:1:1)` });
const createError = (message: string): Error => withFixedStack(new Error(message));

/** Emits `started` when the step of `endQuietly` begins to wait for its cancel. */
const quietSteps = new EventEmitter();

let isUndoRetried = false;

const handlers = defineHandlers({
  copy: async (input: unknown) => input,
  async refuse() {
    throw createError('refused');
  },
  async book(_: null, { step, sleep, runChildren, waitForSignal, setCheckpoint, log }) {
    await step('charge', async () => ({ receipt: 7 }));
    await step('decline', () => Promise.reject(createError('declined'))).catch(() => null);
    await step('offers', () => ({ seats: 2n, error: createError('sold out'), pattern: /a/ }));
    await setCheckpoint('cursor', 3);
    await runChildren('tickets', [{ name: 'copy', input: 'ticket' }]);
    await waitForSignal('paid');
    log('booked');
    await Promise.all([sleep('reminder', LATER), sleep('trip', LATER)]);
  },
  async postpone(_: null, { step, sleep }) {
    // Without another open wait, the whole task would be postponed instead of the step.
    await Promise.all([
      sleep('beside', LATER),
      step('call', () => Promise.reject(withFixedStack(new PostponeError(LATER)))),
    ]);
  },
  /** The second try of its step replaces the chunk of the first try. */
  async talk(_: null, { step }) {
    await step(
      'answer',
      ({ emit, attempt }) => {
        emit(`chunk of try ${attempt}`);
        if (attempt === 1) throw createError('cut off');
      },
      { maxAttempts: 2, backoff: { delay: 1 } },
    );
  },
  /** Keeps the chunk before its checkpoint, and its retry withdraws the chunk after it. */
  async translate(_: null, { emit, attempt, setCheckpoint }) {
    emit(`kept in attempt ${attempt}`);
    await setCheckpoint('page', attempt, { keepChunks: true });
    emit(`not kept in attempt ${attempt}`);
    if (attempt === 1) throw createError('cut off');
  },
  /** After a cancel, its step returns without an error. */
  async endQuietly(_: null, { step }) {
    await step('answer', async ({ signal }) => {
      quietSteps.emit('started');
      await once(signal, 'abort');
      return 'half an answer';
    });
  },
  /** Passes an irreversible step, declares another undo, and waits. */
  async order(_: null, { step, waitForSignal }) {
    await step('charge', () => 7, { undo: () => {} });
    await step('ship', () => 'parcel', { irreversible: true, undo: () => {} });
    await step('insure', () => 'policy', { undo: () => {} });
    await waitForSignal('delivered');
  },
  /** Fails, and its undo fails too. After a retry, the undo asks for a much later try. */
  async reserve(_: null, { step }) {
    const refusal = withFixedStack(new NonRetryableError('refused'));
    await step('hold', () => Promise.reject(refusal), {
      undo: () =>
        Promise.reject(isUndoRetried ? withFixedStack(new PostponeError(LATER)) : refusal),
    });
  },
  async delegate(_: null, { runChildren }) {
    await runChildren('answers', [{ name: 'endQuietly', input: null }]);
  },
});
type Client = QuorateClient<typeof handlers>;

/** Ends with the cluster at rest, and its worker gone. `directory` is for that worker's volumes. */
export async function playSdkStory(address: string, directory: string): Promise<void> {
  const managers = [address];
  const client: Client = new QuorateClient({ managers });
  const worker = new Worker({
    nodeId: 'application',
    managers,
    handlers: { ...handlers, ...taskRuleHandlers },
    exec: false,
    containers: false,
    devices: { gpu: [] },
    capacity: { slots: 10, cpuMillis: 1000, memoryMiB: 1024 },
    dataDir: directory,
    logger: silentLogger,
  });
  await worker.start();

  try {
    await addPayloads(client);
    await addWorkflows(client);
    await addSteps(client);
    await addStream(client);
    await addAbortedSteps(client);
    await addSagas(client);
    await playTaskRulesStory(client as QuorateClient);
    await addVolumes(client);
    await addSecrets(client);
    await addDeployments(client);
    await addChannels(client);
  } finally {
    await worker.close();
    await client.close();
  }
}

const copy = (input: unknown) => ({ type: 'handler', name: 'copy', input }) as const;

async function addPayloads(client: Client): Promise<void> {
  const inputs = { bytes: Uint8Array.of(0, 255), compressed: 'many words '.repeat(1000) };
  for (const [id, input] of Object.entries(inputs)) {
    await client.submit({ id: `${id}-pending`, run: copy(input), delay: LATER });
    await client.submit({ id, run: copy(input) });
    await client.waitFor(id);
  }
}

async function addWorkflows(client: Client): Promise<void> {
  const refuse = { type: 'handler', name: 'refuse' } as const;
  await client.workflows.submit({
    id: 'failed-workflow',
    tasks: [
      { id: 'first', run: refuse, maxAttempts: 1 },
      { id: 'second', run: copy(1), dependsOn: ['first'] },
      { id: 'alarm', run: copy(2), dependsOn: [{ id: 'first', on: 'failed' }] },
    ],
  });
  await client.waitFor('failed-workflow');

  await client.workflows.submit({
    id: 'open-workflow',
    unique: { key: 'release' },
    tasks: [
      { id: 'done', run: { type: 'handler', name: 'copy' }, array: { inputs: ['a', 'b'] } },
      { id: 'late', run: copy(2), delay: LATER, dependsOn: ['done'] },
      { id: 'shards', run: copy(3), array: { from: 1, to: 3 }, dependsOn: ['late'] },
      { id: 'early', run: copy(4), dependsOn: ['late'] },
      { id: 'cleanup', run: copy(5), dependsOn: [{ id: 'early', on: 'always' }] },
      { id: 'deploy', run: copy(6), dependsOn: ['late'], unique: DEPLOY_KEY },
    ],
  });
  await client.waitFor('open-workflow:done');

  // A task that ends before its dependency, and a key that a blocked member will want, have records.
  await client.cancel('open-workflow:early');
  await client.submit({ id: 'later-deploy', run: copy(7), unique: DEPLOY_KEY });
  await client.waitFor('later-deploy');
}

async function addSteps(client: Client): Promise<void> {
  await client.submit({ id: 'suspended', run: { type: 'handler', name: 'book', input: null } });
  await client.signal('suspended', 'paid', { amount: 5 });
  const isAsleep = async (): Promise<boolean> =>
    (await client.listCheckpoints('suspended')).some(({ name }) => name === 'trip') &&
    (await client.getTask('suspended')).pendingReason === 'suspended';
  await waitUntil('the task sleeps', isAsleep);

  await client.wake('suspended', 'reminder');
  await waitUntil('the task sleeps on', isAsleep);

  const { id } = await client.submit('postpone', null, { id: 'postponed-step' });
  await waitUntil('the step is postponed', async () => {
    const { state, attempts } = await client.getTask(id);
    return state === 'pending' && attempts.length > 0;
  });
}

async function addStream(client: Client): Promise<void> {
  await client.submit('talk', null, { id: 'streamed' });
  await client.waitFor('streamed');
  await client.submit('translate', null, { id: 'rewound', backoff: { delay: 1 } });
  await client.waitFor('rewound');
}

/** A cancel aborts the step of a task, and the step of a child. Both retries then stay pending. */
async function addAbortedSteps(client: Client): Promise<void> {
  const names = ['endQuietly', 'delegate'] as const;
  for (const name of names) {
    const started = once(quietSteps, 'started');
    const { id } = await client.submit(name, null, { id: `aborted-${name}`, queue: 'aborted' });
    await started;
    await client.cancel(id);
    await client.waitFor(id);
  }

  await client.queues.pause('aborted');
  for (const name of names) await client.retry(`aborted-${name}`, { abortedSteps: 'repeat' });
}

/** Leaves a saga that waits, a saga that is outstanding, and a saga that is being undone. */
async function addSagas(client: Client): Promise<void> {
  const untilPending = (id: string, reason: string) =>
    waitUntil(`${id} waits`, async () => (await client.getTask(id)).pendingReason === reason);

  await client.submit('order', null, { id: 'shipped' });
  await untilPending('shipped', 'suspended');

  isUndoRetried = false;
  await client.submit({ id: 'before-sagas', run: copy(1) });
  for (const id of ['outstanding', 'being-undone']) {
    await client.submit('reserve', null, { id, dependsOn: ['before-sagas'] });
    await client.waitFor(id);
  }

  // Without its dependency, the retried task gets the link `skipsDependencies`.
  isUndoRetried = true;
  await client.deleteTask('before-sagas');
  await client.retry('being-undone');
  await untilPending('being-undone', 'backoff');

  // The delayed alarm keeps the workflow, and so its stop with `runsRollbacks`, in the state.
  await client.workflows.submit({
    id: 'failing-fast',
    failFast: true,
    tasks: [
      { id: 'first', run: { type: 'handler', name: 'refuse' }, maxAttempts: 1 },
      { id: 'alarm', run: copy(1), delay: LATER, dependsOn: [{ id: 'first', on: 'failed' }] },
    ],
  });
  await client.waitFor('failing-fast:first');
}

async function addVolumes(client: Client): Promise<void> {
  for (const name of ['uploads', 'scratch']) {
    await client.submit({ id: `fill-${name}`, run: copy(1), volumes: [{ name }] });
    await client.waitFor(`fill-${name}`);
  }
  await client.volumes.move('uploads', 'application');
  await client.volumes.delete('scratch');

  await client.apply({
    services: {
      db: {
        image: 'postgres:17',
        disposable: ['/var/cache'],
        replicas: 0,
        ports: [{ name: 'sql', containerPort: 5432, static: 5432, bind: 'advertised' }],
        env: { POSTGRES_PASSWORD: { secret: 'db' } },
        files: [
          { target: '/etc/motd', content: 'hello' },
          { target: '/etc/server.key', content: 'key', mode: '0600', owner: 'postgres' },
        ],
        volumes: [{ name: 'uploads', target: '/data' }],
      },
      shop: {
        image: 'shop:1',
        replicas: 0,
        env: { DATABASE: '${services.db.sql}' },
        ports: [{ name: 'http', containerPort: 8000 }],
        route: { hosts: ['shop.example', 'www.shop.example'] },
        dependsOn: ['db'],
        beforeRollout: { command: ['migrate'] },
      },
      cache: { command: ['cache', '${volumes.cache}'], replicas: 0, volumes: [{ name: 'cache' }] },
      migrated: { command: ['serve'], replicas: 0, beforeRollout: { command: ['migrate'] } },
    },
  });
}

async function addChannels({ channels }: Client): Promise<void> {
  await channels.mute('30d');
  for (const name of ['ops', 'gone'])
    await channels.upsert(name, {
      format: 'slack',
      url: 'http://127.0.0.1:1',
      include: ['tasksFailed'],
    });
  await channels.delete('gone');
}

async function addSecrets(client: Client): Promise<void> {
  await client.secrets.set('blog', { KEY: 'first', LOGIN: 'login', GONE: 'gone' });
  await client.secrets.set('blog', { KEY: 'second' });
  await client.apply({
    name: 'blog',
    secrets: ['KEY', 'LOGIN'],
    registries: { 'registry.example': { username: 'blog', password: { secret: 'LOGIN' } } },
    services: { site: { image: 'registry.example/site', replicas: 0, secrets: ['KEY'] } },
  });
  await client.secrets.revert('blog', 'KEY');
  await client.secrets.delete('blog', 'GONE');
}

/** Deploys two versions of an application, and goes back to the first. */
async function addDeployments(client: Client): Promise<void> {
  const route = { host: 'wiki.example', sticky: true };
  for (const version of ['1', '2']) {
    await client.apply({
      name: 'wiki',
      services: {
        web: { command: ['serve', version], replicas: 0, ports: [{ name: 'http' }], route },
      },
    });
    await client.applications.waitFor('wiki');
  }

  await client.applications.rollback('wiki');
  await client.applications.waitFor('wiki');
}
