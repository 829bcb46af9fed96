/**
 * `make check ONLY=kubernetes-kubelet`: builds the image, starts a real cluster of one node (kubelet-node.sh), and
 * follows docs/operations/setup.md on it (kubelet-cases.ts).
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { CANNOT_RUN } from '../../runner/checks/part.ts';
import { packageRoot } from '../../support/package-root.ts';
import { Engine, must } from './engine.ts';

const root = packageRoot();
const PROGRAMS = {
  kubelet: "conda-forge's kubernetes-server=1.34",
  kubectl: "conda-forge's kubernetes-client",
  etcd: "conda-forge's etcd",
  coredns: "conda-forge's coredns",
  containerd: "Debian's containerd",
  '/usr/lib/cni/bridge': "Debian's containernetworking-plugins",
};

const HANDLERS = `import { setTimeout as delay } from 'node:timers/promises';
export default { wait: (ms, { signal }) => delay(ms, null, { signal }) };`;
/** Submits tasks until its input ends. Then it prints their number, if all have succeeded. */
const LOAD = `import { setTimeout as delay } from 'node:timers/promises';
import { QuorateClient } from 'quorate-cluster';
const client = new QuorateClient({ managers: [process.argv[2]], token: process.argv[3] });
const ids = [];
for (process.stdin.resume(); !process.stdin.readableEnded; await delay(500))
  ids.push((await client.submit('wait', 1000)).id);
for (const id of ids) {
  const task = await client.waitFor(id);
  if (task.state !== 'succeeded') throw new Error(JSON.stringify(task));
}
console.log(ids.length);
await client.close();`;

function findMissing(): string | null {
  if (!existsSync('/sys/fs/cgroup/memory')) return 'the node needs cgroup v1';
  const missing = Object.entries(PROGRAMS)
    .filter(([program]) => spawnSync('sh', ['-c', `command -v ${program}`]).status !== 0)
    .map(([program, from]) => `${program} (${from})`);
  return missing.length > 0 ? `not on the PATH: ${missing.join(', ')}` : Engine.missing();
}

/** The shipped image with a user's files added, and the image that holds a pod's namespaces. */
async function buildImages(file: string): Promise<void> {
  const engine = new Engine();
  try {
    await engine.started();
    engine.importBase('node:26-bookworm-slim');

    const cwd = join(engine.folder, 'work');
    const docker = (...args: string[]) => must('docker', args, { cwd, env: engine.env });
    cpSync(join(root, 'deploy/container'), cwd, { recursive: true });
    must('sh', [join(root, 'test/e2e/deploy/pack-offline.sh'), 'npm', root], { cwd });
    docker('build', '--tag', 'quorate', '.');

    writeFileSync(join(cwd, 'handlers.mjs'), HANDLERS);
    writeFileSync(join(cwd, 'load.mjs'), LOAD);
    for (const [tag, lines] of Object.entries({
      'quorate:test':
        'COPY *.mjs /usr/local/lib/\nENV QUORATE_HANDLERS=/usr/local/lib/handlers.mjs',
      'sandbox:test': 'ENTRYPOINT ["sleep", "infinity"]',
    })) {
      writeFileSync(join(cwd, 'Dockerfile'), `FROM quorate\n${lines}\n`);
      docker('build', '--tag', tag, '.');
    }

    docker('save', '--output', file, 'quorate:test', 'sandbox:test');
  } finally {
    engine.close();
  }
}

const missing = findMissing();
if (missing !== null) {
  process.stderr.write(`${missing}\n`);
  process.exit(CANNOT_RUN);
}

const cwd = mkdtempSync(join(tmpdir(), 'quorate-kubelet-'));
process.once('exit', () => rmSync(cwd, { recursive: true, force: true, maxRetries: 5 }));
await buildImages(join(cwd, 'images.tar'));

mkdirSync(join(cwd, 'bin'));
const command = `#!/bin/sh\nexec '${process.execPath}' '${root}/dist/bin/quorate.js' "$@"\n`;
writeFileSync(join(cwd, 'bin/quorate'), command, { mode: 0o755 });

const cases = join(import.meta.dirname, 'kubelet-cases.ts');
const node = spawn(
  'bash',
  [join(root, 'test/e2e/deploy/kubelet-node.sh'), process.execPath, cases],
  {
    cwd,
    env: { ...process.env, PATH: `${cwd}/bin:${process.env['PATH']}` },
    stdio: 'inherit',
  },
);
// The engine's listeners would exit before the node has cleaned up.
for (const signal of ['SIGINT', 'SIGTERM'])
  process.removeAllListeners(signal).on(signal, () => node.kill());
process.exitCode = (await once(node, 'exit'))[0] ?? 1;
