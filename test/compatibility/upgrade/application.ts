/** The application whose services must keep serving throughout the upgrade. */
import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { MANAGERS_VARIABLE } from '../../../src/model/services/managers-variable.ts';
import { IMAGE } from '../../support/containers/private-engine.ts';

const SERVER = join(import.meta.dirname, 'server.ts');
// The image has no Node.js.
const MOUNTS = [...new Set(['/usr', '/lib', '/lib64', dirname(process.execPath)])]
  .filter((path) => existsSync(path))
  .map((path) => ({ source: path, target: path, readOnly: true }));

const container = (role: string) => ({
  image: IMAGE,
  user: 'worker',
  command: [process.execPath, '/server.mts', role],
  mounts: [...MOUNTS, { source: SERVER, target: '/server.mts', readOnly: true }],
  constraints: [{ label: 'node.id', operator: 'in', values: ['w1'] }],
});

const update = { minHealthyTime: '1s' };
const healthCheck = { http: '/healthz', timeout: '10s' };
const routed = (pathPrefix: string) => ({
  ports: ['http'],
  route: { pathPrefix },
  healthCheck,
  update,
});

/** `site` is a program. `web` counts visits in `db`, which has a volume and only a private port. */
export const describeApplication = (webVersion: number): object => ({
  name: 'shop',
  services: {
    site: { ...routed('/site'), command: [process.execPath, SERVER, 'site'], replicas: 2 },
    web: {
      ...routed('/web'),
      ...container('web'),
      dependsOn: ['db'],
      env: { VERSION: `${webVersion}` },
    },
    db: {
      ...container('db'),
      // The managers resolve this variable, and their restarts must not replace the container.
      env: { MANAGERS: MANAGERS_VARIABLE },
      volumes: [{ name: 'data', target: '/data' }],
      healthCheck: { ...healthCheck, port: 5432 },
      update,
    },
  },
});
