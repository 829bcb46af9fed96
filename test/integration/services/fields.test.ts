/** No field of a service is dropped between a file, the stored record and the service's view. */
import { pickSettings } from '../../../src/cluster/commands/services/services.ts';
import { DEFAULT_UPDATE } from '../../../src/model/service.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

/** Each field has a value other than its default. A new field will not compile until it is here. */
const VALUES: Required<ServiceDefinition> = {
  image: 'web:2',
  env: { LEVEL: 'debug' },
  cwd: '/srv',
  stopSignal: 'SIGQUIT',
  stopScope: 'main',
  command: ['serve', '--fast'],
  entrypoint: ['tini'],
  mounts: [{ source: '/etc/ssl', target: '/ssl', readOnly: true }],
  user: '1000',
  network: 'host',
  hostname: 'front',
  pull: 'always',
  pullTimeout: 70_000,
  init: false,
  shmSizeMiB: 256,
  ulimits: { nofile: { soft: 1024, hard: 4096 } },
  extraHosts: ['mail:192.0.2.1'],
  tmpfs: ['/run'],
  capDrop: ['NET_RAW'],
  capAdd: ['NET_ADMIN'],
  devicePaths: ['/dev/fuse'],
  sysctls: { 'net.core.somaxconn': '1024' },
  groupAdd: ['video'],
  containerLabels: { team: 'shop' },
  privileged: true,
  stopTimeout: 45_000,
  logRetention: 3_600_000,
  constraints: [{ label: 'zone', operator: 'in', values: ['a'] }],
  devices: { gpu: 1 },
  secrets: ['password'],
  volumes: [{ name: 'data', target: '/data', readOnly: true }],
  exclusive: true,
  leaseDuration: 45_000,
  labels: { tier: 'front' },
  beforeRollout: { command: ['migrate'], timeout: 90_000 },
  update: { maxFailures: 7, probation: false, warmUp: 70_000 },
  healthCheck: { http: '/healthz' },
  shutdownDelay: 1234,
  files: [{ target: '/etc/web.conf', content: 'fast' }],
  replicas: 3,
  mode: 'global',
  resources: { cpu: 0.5, memory: '2GiB', slots: 2 },
  ports: [{ name: 'http', containerPort: 8080 }],
  dependsOn: ['shop.db'],
  disposable: ['/cache'],
  updateGroup: 'front',
  spreadBy: 'zone',
  route: { host: 'shop.example' },
  queue: 'front',
};

const CONTAINER = { image: 'web:1' };
const WITH_PORT = { ...CONTAINER, ports: [{ name: 'http', containerPort: 80 }] };

/** What a service needs before it may have the field. */
const BASES: Partial<Record<keyof ServiceDefinition, ServiceDefinition>> = {
  stopScope: { command: ['serve'] },
  leaseDuration: { ...CONTAINER, exclusive: true },
  healthCheck: WITH_PORT,
  route: WITH_PORT,
};

/** The view names a volume together with its application. */
const SHOWN: Record<string, unknown> = {
  volumes: [{ name: 'shop.data', target: '/data', readOnly: true }],
};

for (const [field, value] of Object.entries(VALUES))
  t.test(`apply stores the field ${field}`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(1);
    const base = BASES[field as keyof ServiceDefinition] ?? CONTAINER;
    const apply = async (web: ServiceDefinition) => {
      const body = { name: 'shop', services: { db: CONTAINER, web } };
      const { changes } = await cluster.call('apply', { body, query: {} });
      return changes.find(({ id }) => id === 'shop.web')?.action;
    };

    // The queue of a service cannot change, so that field is tested only on a new service.
    const isNew = field === 'queue';
    if (!isNew) await apply(base);
    t.equal(await apply({ ...base, [field]: value }), isNew ? 'create' : 'update');

    const { definition } = await cluster.call('getService', { params: { id: 'shop.web' } });
    t.match(definition, { [field]: SHOWN[field] ?? value });

    t.equal(await apply({ ...base, [field]: value }), 'none');
  });

t.test('the settings are stored with their fields in a fixed order', async (t) => {
  const required = { route: null, update: DEFAULT_UPDATE, spreadBy: null, replicas: 1 };
  // The closing brace is left out, so that `application` can follow.
  const stored = `{"id":"web","queue":"web","replicas":1,"spreadBy":null,"update":${JSON.stringify(DEFAULT_UPDATE)},"updateGroup":null,"route":null,"dependsOn":[]`;
  const settings = { ...required, queue: 'web', id: 'web' };

  t.equal(JSON.stringify(pickSettings(settings)), `${stored}}`);
  t.same(Object.keys(pickSettings({ application: '', ...settings })).at(-1), 'dependsOn');
  t.equal(
    JSON.stringify(pickSettings({ application: 'shop', ...settings })),
    `${stored},"application":"shop"}`,
  );
});
