/**
 * Applies deploy/kubernetes to a real API server and controller manager, and counts the pods. There
 * is no kubelet, so the pods are admitted but do not run; containers.ts runs them. Needs etcd,
 * kube-apiserver and kube-controller-manager on the PATH, or micromamba to install them from
 * conda-forge.
 */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { type RequestOptions, request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as delay } from 'node:timers/promises';
import { parseAllDocuments } from 'yaml';
import { readKeyring } from '../../../src/manager/keys/keyring.ts';
import { CANNOT_RUN } from '../../runner/checks/part.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { packageRoot } from '../../support/package-root.ts';
import { type EnvVar, resolveEnv } from './pod-env.ts';

interface Resource {
  readonly apiVersion: string;
  readonly kind: string;
  readonly [field: string]: unknown;
}
interface Pod {
  readonly metadata: { readonly name: string };
  readonly spec: { readonly containers: readonly [{ readonly env: readonly EnvVar[] }] };
}

const NAMESPACE = 'jobs';
const PODS = ['quorate-0', 'quorate-1', 'quorate-2', 'quorate-worker-0', 'quorate-worker-1'];
/** The totals that docs/operations/setup.md states. */
const QUOTA = {
  'requests.cpu': '1.25',
  'requests.memory': '3.5Gi',
  'limits.cpu': '8',
  'limits.memory': '14Gi',
};
const TIMEOUT_MS = 180_000;

const prefix = join(packageRoot(), '.out/kubernetes-server');
process.env['PATH'] += `:${join(prefix, 'bin')}`;
const isInstalled = (): boolean =>
  ['etcd', 'kube-apiserver', 'kube-controller-manager'].every(
    (name) => spawnSync(name, ['--version']).status === 0,
  );
if (!isInstalled())
  spawnSync(
    'micromamba',
    ['create', '-qy', '-p', prefix, '-c', 'conda-forge', 'kubernetes-server=1.34', 'etcd'],
    { stdio: 'inherit' },
  );
if (!isInstalled()) {
  process.stderr.write(
    "kube-apiserver, kube-controller-manager or etcd is not installed (conda-forge's kubernetes-server and etcd)\n",
  );
  process.exit(CANNOT_RUN);
}

const directory = mkdtempSync(join(tmpdir(), 'quorate-kubernetes-'));
const stops: (() => Promise<unknown>)[] = [];
const failure = new AbortController();
const token = randomUUID();
const apiServer = `https://127.0.0.1:${await freePort()}`;

function start(program: string, args: readonly string[], env: NodeJS.ProcessEnv = {}): void {
  const child = spawn(program, args, {
    cwd: directory,
    env: { ...process.env, ...env },
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  const exited = text(child.stderr).then((log) =>
    failure.abort(new Error(`${program} exited: ${log.slice(-2000)}`)),
  );
  stops.push(() => {
    child.kill('SIGKILL');
    return exited;
  });
}

/** Retries until `attempt` resolves, a server exits, or the time is up. */
async function eventually<Value>(attempt: () => Promise<Value>): Promise<Value> {
  const deadlineMs = performance.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (failure.signal.aborted || performance.now() > deadlineMs)
        throw new AggregateError([error, failure.signal.reason]);
      await delay(250);
    }
  }
}

/** Resolves to the body of a successful response. */
async function send(url: string, options: RequestOptions, body?: string): Promise<string> {
  const [response] = (await once(
    request(url, { ...options, agent: false }).end(body),
    'response',
  )) as [IncomingMessage];
  const content = await text(response);
  assert.ok(Number(response.statusCode) < 300, `${url}: ${content}`);
  return content;
}

const asAdmin = {
  rejectUnauthorized: false,
  headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
};
const list = async <Item>(what: string): Promise<Item[]> =>
  JSON.parse(await send(`${apiServer}/api/v1/namespaces/${NAMESPACE}/${what}`, asAdmin)).items;

/** Strict validation rejects unknown fields. */
function create(resource: Resource): Promise<string> {
  const { apiVersion, kind } = resource;
  const group = apiVersion === 'v1' ? 'api' : 'apis';
  const collection = kind === 'Namespace' ? '' : `/${NAMESPACE}/${kind.toLowerCase()}s`;
  const path = `${group}/${apiVersion}/namespaces${collection}`;
  return send(
    `${apiServer}/${path}?fieldValidation=Strict`,
    { ...asAdmin, method: 'POST' },
    JSON.stringify(resource),
  );
}

async function startControlPlane(): Promise<void> {
  const etcd = `http://127.0.0.1:${await freePort()}`;
  start('etcd', [
    `--listen-client-urls=${etcd}`,
    `--advertise-client-urls=${etcd}`,
    `--listen-peer-urls=http://127.0.0.1:${await freePort()}`,
  ]);

  writeFileSync(
    join(directory, 'key.pem'),
    generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({
      type: 'pkcs1',
      format: 'pem',
    }),
  );
  writeFileSync(join(directory, 'tokens.csv'), `${token},admin,1,system:masters\n`);
  start('kube-apiserver', [
    `--etcd-servers=${etcd}`,
    `--secure-port=${new URL(apiServer).port}`,
    '--bind-address=127.0.0.1',
    '--advertise-address=127.0.0.1',
    '--endpoint-reconciler-type=none',
    '--cert-dir=certificates',
    '--token-auth-file=tokens.csv',
    '--service-account-issuer=https://kubernetes.default.svc',
    '--service-account-key-file=key.pem',
    '--service-account-signing-key-file=key.pem',
  ]);
  await eventually(() => send(`${apiServer}/readyz`, asAdmin));

  const kubeconfig = {
    clusters: [{ name: 'test', cluster: { server: apiServer, 'insecure-skip-tls-verify': true } }],
    users: [{ name: 'test', user: { token } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
    'current-context': 'test',
  };
  writeFileSync(join(directory, 'kubeconfig'), JSON.stringify(kubeconfig));
  start('kube-controller-manager', [
    '--kubeconfig=kubeconfig',
    '--leader-elect=false',
    '--secure-port=0',
    '--controllers=statefulset,serviceaccount,resourcequota',
  ]);
}

/** Resolves when Pod Security and the quota have each rejected a pod. */
async function createStrictNamespace(): Promise<void> {
  await create({
    apiVersion: 'v1',
    kind: 'Namespace',
    metadata: { name: NAMESPACE, labels: { 'pod-security.kubernetes.io/enforce': 'restricted' } },
  });
  await create({
    apiVersion: 'v1',
    kind: 'ResourceQuota',
    metadata: { name: 'quota' },
    spec: { hard: QUOTA },
  });

  const probe = (securityContext: object): Promise<string> => {
    const pod = {
      metadata: { name: 'probe' },
      spec: { containers: [{ name: 'probe', image: 'quorate', securityContext }] },
    };
    return send(
      `${apiServer}/api/v1/namespaces/${NAMESPACE}/pods?dryRun=All`,
      { ...asAdmin, method: 'POST' },
      JSON.stringify(pod),
    );
  };
  const restricted = {
    runAsNonRoot: true,
    allowPrivilegeEscalation: false,
    capabilities: { drop: ['ALL'] },
    seccompProfile: { type: 'RuntimeDefault' },
  };

  await eventually(() => assert.rejects(probe({}), /violates PodSecurity/));
  await eventually(() => assert.rejects(probe(restricted), /failed quota/));
}

/**
 * Starts a manager with the pod's host names, and requests each name as a client that verifies
 * certificates.
 */
async function checkHostNames({ metadata, spec }: Pod): Promise<void> {
  const { QUORATE_ALLOW_HOST } = resolveEnv(spec.containers[0].env, {
    'metadata.name': metadata.name,
    'metadata.namespace': NAMESPACE,
  });

  const quorate = join(packageRoot(), 'dist/bin/quorate.js');
  const data = join(directory, 'manager');
  assert.equal(spawnSync(process.execPath, [quorate, 'init', '--data-dir', data]).status, 0);
  const ca = readKeyring(data)?.cas.map(({ certificate }) => certificate);
  const [api, peer] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  start(
    process.execPath,
    [
      quorate,
      'manager',
      '--name',
      metadata.name,
      '--data-dir',
      data,
      '--tls',
      '--listen',
      api,
      '--listen-peer',
      peer,
    ],
    {
      QUORATE_ALLOW_HOST,
    },
  );

  const get = (host: string): Promise<string> =>
    send(`https://${api}/v1/leader`, { ca, servername: host, headers: { host: `${host}:7101` } });
  await eventually(() => get('localhost'));
  const full = `quorate.${NAMESPACE}.svc.cluster.local`;
  for (const host of [
    'quorate',
    `quorate.${NAMESPACE}`,
    `quorate.${NAMESPACE}.svc`,
    full,
    `${full}.`,
    `${metadata.name}.${full}`,
  ])
    await get(host);

  // With TLS, the manager accepts any Host header, and only its certificate limits the names.
  await assert.rejects(get('quorate.example.com'), { code: 'ERR_TLS_CERT_ALTNAME_INVALID' });
}

for (const signal of ['SIGINT', 'SIGTERM'])
  process.on(signal, () => failure.abort(new Error(signal)));

try {
  await startControlPlane();
  await createStrictNamespace();
  for (const document of parseAllDocuments(
    readFileSync(join(packageRoot(), 'deploy/kubernetes/quorate.yaml'), 'utf8'),
  ))
    await create(document.toJS());

  const pods = await eventually(async () => {
    const found = await list<Pod>('pods');
    const warnings = (await list<{ message: string }>('events?fieldSelector=type=Warning')).map(
      ({ message }) => message,
    );
    assert.deepEqual(
      found.map(({ metadata }) => metadata.name),
      PODS,
      `${found.length} of ${PODS.length} pods\n${warnings.join('\n')}`,
    );
    return found;
  });

  await checkHostNames(pods[0] as Pod);
  process.stdout.write(
    `${pods.length} of ${PODS.length} pods were created, and a manager accepts the service's DNS names\n`,
  );
} finally {
  await Promise.all(stops.map((stop) => stop()));
  rmSync(directory, { recursive: true, force: true });
}
