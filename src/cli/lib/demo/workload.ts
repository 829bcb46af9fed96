/** What the demo submits. demo.ts decides when. */
import { basename, dirname } from 'node:path';
import { isWindows } from '../../../../system/platform.ts';
import type { QuorateClient } from '../../../client/index.ts';
import type { Manifest, ServiceDefinition } from '../../../protocol/schemas/services.ts';
import type { TaskRequest } from '../../../protocol/schemas/task-requests.ts';
import { locateModule } from '../../../shared/package.ts';

const SERVER = locateModule('src/cli/lib/demo/server.ts');
const CUSTOMERS = ['acme', 'globex', 'initech', 'umbrella', 'hooli'];
const PEOPLE = ['ann', 'bo', 'carla', 'dev', 'emil', 'fatima', 'gus'];
const TEMPLATES = ['welcome', 'receipt', 'password-reset'];
const EVENTS = ['order.created', 'order.paid', 'refund.issued'];
/** The HTTP statuses with which the webhooks are answered, in turn. */
const STATUSES = [401, 200, 404, 200, 429, 200, 503, 200, ...Array<number>(15).fill(200)];

const pick = <T>(values: readonly T[], n: number): T => values[n % values.length] as T;
/** Three of 50 mails go to old.example, which rejects them. */
const pickMailDomain = (n: number): string =>
  [1, 4, 7].includes(n % 50) ? 'old' : pick(CUSTOMERS, n);
const handlerRun = (name: string, input: unknown = null) => ({
  type: 'handler' as const,
  name,
  input,
});
const retention = { succeeded: '30m', failed: '2h', cancelled: '2h' };

export const service = (version: string, env: Record<string, string> = {}): ServiceDefinition => ({
  command: [process.execPath, basename(SERVER)],
  cwd: dirname(SERVER),
  env: { RELEASE: version, ...env },
  replicas: 2,
  resources: { cpu: 0.25, memory: '256MiB' },
  ports: ['http'],
  healthCheck: { http: '/healthz', interval: '10s', timeout: '5s' },
  spreadBy: 'zone',
  update: { minHealthyTime: '1s' },
  shutdownDelay: 0,
});

export const CRASHING_CHECKOUT = service('2.4.0', { NEW_PAYMENTS: 'on' });

export const MANIFEST: Manifest = {
  // Workers on Windows run no programs.
  services: isWindows ? {} : { api: service('1.18.2'), checkout: service('2.3.1') },
  queues: {
    mail: { rateLimit: { max: 60, per: '1m', burst: 10 }, retention },
    images: { concurrency: 20, retention },
    reports: { concurrency: 2, retention },
    billing: { retention },
    webhooks: { perGroup: { concurrency: 2 }, retention },
    default: { retention },
  },
  schedules: {
    heartbeat: {
      every: '10s',
      overlap: 'skip',
      task: { run: handlerRun('heartbeat'), queue: 'default' },
    },
    'sync-crm': {
      every: '30s',
      overlap: 'skip',
      task: { run: handlerRun('syncCrm'), queue: 'default', maxAttempts: 1 },
    },
    'nightly-report': {
      cron: '30 2 * * *',
      timeZone: 'Europe/Berlin',
      overlap: 'skip',
      task: { run: handlerRun('renderReport', { report: 'nightly' }), queue: 'reports' },
    },
  },
};

/** An application, which owns its services and its schedule. */
export const STOREFRONT: Manifest = {
  name: 'storefront',
  services: isWindows
    ? {}
    : { web: { ...service('5.2.0'), replicas: 1 }, search: { ...service('0.9.4'), replicas: 1 } },
  schedules: {
    sitemap: {
      every: '1h',
      overlap: 'skip',
      task: { run: handlerRun('runScript', { script: 'sitemap', ms: 500 }), queue: 'default' },
    },
  },
};

/** The tasks that keep arriving in one queue. */
export interface QueueLoad {
  readonly queue: string;
  /** How many tasks the first round submits. No round leaves more than this pending. */
  readonly maxPending: number;
  /** How many tasks each later round submits. */
  readonly perRound: number;
  /** Returns the nth task. */
  readonly task: (n: number) => TaskRequest;
}

export const QUEUE_LOADS: readonly QueueLoad[] = [
  {
    queue: 'images',
    maxPending: 32,
    perRound: 1,
    task: (n) => ({
      run: handlerRun('resizeImage', {
        path: `uploads/photo-${4100 + n}.jpg`,
        widths: [320, 640, 1280, 2560],
        // The first ones are short, so that the cluster soon has evidence against the broken node.
        ms: n < 28 ? 400 : pick([9000, 14_000, 24_000], n),
      }),
      resources: { cpuMillis: 1000, memoryMiB: 1536 },
      placement: 'spread',
    }),
  },
  {
    queue: 'mail',
    maxPending: 400,
    perRound: 4,
    task: (n) => ({
      run: handlerRun('sendEmail', {
        to: `${pick(PEOPLE, n)}${n}@${pickMailDomain(n)}.example`,
        template: pick(TEMPLATES, n),
      }),
    }),
  },
  {
    queue: 'webhooks',
    maxPending: 2 * STATUSES.length,
    perRound: 1,
    task: (n) => ({
      run: handlerRun('deliverWebhook', { event: pick(EVENTS, n), respondWith: pick(STATUSES, n) }),
      group: pick(CUSTOMERS, n),
      maxAttempts: 2,
      backoff: { delay: 2000 },
    }),
  },
  {
    queue: 'reports',
    maxPending: 24,
    perRound: 1,
    task: (n) => ({ run: handlerRun('renderReport', { report: `usage-${pick(CUSTOMERS, n)}` }) }),
  },
  {
    queue: 'billing',
    maxPending: 3000,
    perRound: 20,
    task: (n) => ({
      run: handlerRun('chargeInvoice', {
        invoice: `INV-${20_000 + n}`,
        cents: 900 + 500 * (n % 9),
      }),
      delay: '3d',
    }),
  },
];

export const taskOf = ({ queue, task }: QueueLoad, n: number): TaskRequest => ({
  ...task(n),
  queue,
  labels: { customer: pick(CUSTOMERS, n) },
});

/** A handler with steps. It waits for a signal, which its page in the dashboard can send. */
export const ORDER = {
  id: 'order-1042',
  run: handlerRun('fulfilOrder', { order: '1042', cents: 4900 }),
  queue: 'default',
};

export type WorkflowDefinition = Omit<Parameters<QuorateClient['workflows']['submit']>[0], 'id'>;

const member = (id: string, ms: number, ...dependsOn: string[]) => ({
  id,
  run: handlerRun('runScript', { script: id, ms }),
  queue: 'default',
  dependsOn,
});

/** A diamond. `migrate` fails, so `deploy` never runs. */
export const release = (): WorkflowDefinition => ({
  labels: { team: 'platform' },
  tasks: [
    member('build', 1500),
    member('test', 3000, 'build'),
    member('migrate', 1500, 'build'),
    member('deploy', 2000, 'test', 'migrate'),
  ],
});

/** Import 1 ends at once. Later ones take minutes, and those with an even `n` have broken rows. */
export const importRows = (n: number): WorkflowDefinition => ({
  labels: { customer: pick(CUSTOMERS, n) },
  tasks: [
    member('download', 500),
    {
      id: 'rows',
      run: handlerRun('importRow', {
        ms: n === 1 ? 0 : 4000,
        brokenRows: n % 2 === 0 ? [2, 137] : [],
      }),
      queue: 'default',
      maxAttempts: 1,
      array: { from: 1, to: 500, maxParallel: n === 1 ? 50 : 2 },
      dependsOn: ['download'],
    },
    member('index', 500, 'rows'),
  ],
});
