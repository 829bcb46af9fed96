/** Checks the files for Kubernetes and containers in deploy/, without starting a container. */

import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseAllDocuments } from 'yaml';
import { parseManagerOptions } from '../../../src/manager/options.ts';
import { computeHeapCapacity } from '../../../src/manager/shared/heap-capacity.ts';
import { resolveEnv } from '../../e2e/deploy/pod-env.ts';
import { CLI } from '../../support/command.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const read = (path: string): string => readFileSync(join(packageRoot(), path), 'utf8');
const readManifest = () =>
  parseAllDocuments(read('deploy/kubernetes/quorate.yaml')).map((document) => document.toJS());

t.test('workers in Kubernetes run programs only after an opt-in', async (t) => {
  const workers = readManifest().find(({ metadata }) => metadata.name === 'quorate-worker');
  const [{ args, env }] = workers.spec.template.spec.containers;
  t.same(args, ['worker', '--token-file', '/etc/quorate/token/worker']);

  const shipped = resolveEnv(env, { 'metadata.namespace': 'default', 'status.podIP': '127.0.0.1' });
  const check = (env: NodeJS.ProcessEnv): string =>
    execFileSync(process.execPath, [CLI, 'config', 'check', '--for', 'worker'], {
      env,
      encoding: 'utf8',
    });

  t.match(check(shipped), /runs nothing/);
  t.match(check({ ...shipped, QUORATE_ALLOW: 'exec' }), /runs programs/);
});

t.test('managers in Kubernetes have the memory for the default limit of the state', async (t) => {
  const managers = readManifest().find(
    ({ kind, metadata }) => kind === 'StatefulSet' && metadata.name === 'quorate',
  );
  const [{ env, resources }] = managers.spec.template.spec.containers;

  const options = env.find(({ name }: { name: string }) => name === 'NODE_OPTIONS')?.value;
  const heapMiB = Number(/^--max-old-space-size=(\d+)$/.exec(options)?.[1]);
  // The default limit of the state is 1 GiB.
  t.equal(computeHeapCapacity(heapMiB * 2 ** 20), 2 ** 30);

  const limitMiB = Number(/^(\d+)Gi$/.exec(resources.limits.memory)?.[1]) * 1024;
  t.ok(limitMiB >= heapMiB + 1024, 'with room for buffers and LevelDB');
});

t.test('the variables of the managers also suit a fifth pod, but only with TLS', async (t) => {
  const [, managers] = readManifest();
  const [{ env }] = managers.spec.template.spec.containers;

  const variables = resolveEnv(env, { 'metadata.name': 'quorate-4', 'metadata.namespace': 'jobs' });
  const flags = {
    name: 'quorate-4',
    dataDir: '/data',
    listen: '0.0.0.0:7101',
    initialCluster: variables['QUORATE_INITIAL_CLUSTER'] as string,
    advertise: variables['QUORATE_ADVERTISE'] as string,
  };

  t.same(parseManagerOptions(flags).settings.at, {
    api: 'https://quorate-4.quorate.jobs.svc:7101',
    peer: 'quorate-4.quorate.jobs.svc:7201',
  });
  t.throws(() => parseManagerOptions({ ...flags, insecure: true }), /is not in --initial-cluster/);
});

t.test('the compose file is marked for development, and published only on loopback', async (t) => {
  const text = read('deploy/container/compose.yaml');
  t.match(text, /^# FOR DEVELOPMENT ONLY/);
  t.same(text.match(/ports:.*/g), ["ports: ['127.0.0.1:7101:7101']"]);
});

t.test('the image tunes the allocator only for a manager, unless the user has', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-entrypoint-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  // This stand-in for quorate prints the allocator's setting and its arguments, with commas.
  writeFileSync(join(folder, 'quorate'), '#!/bin/sh\nprintf %s, "$MALLOC_ARENA_MAX" "$@"', {
    mode: 0o755,
  });

  const entrypoint = /^ENTRYPOINT (.*)/m.exec(read('deploy/container/Dockerfile'))?.[1] as string;
  const [program, ...args] = JSON.parse(entrypoint).slice(['tini', '--'].length);
  const run = (command: string, env = {}): string =>
    execFileSync(program, [...args, command, 'a b'], {
      env: { PATH: `${folder}:${process.env['PATH']}`, ...env },
      stdio: ['ignore', 'pipe', 'inherit'],
      encoding: 'utf8',
    });

  t.same(
    [run('manager'), run('manager', { MALLOC_ARENA_MAX: '4' }), run('worker'), run('agent')],
    ['1,manager,a b,', '4,manager,a b,', ',worker,a b,', ',agent,a b,'],
  );
});
