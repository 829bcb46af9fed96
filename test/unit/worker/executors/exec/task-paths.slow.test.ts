/**
 * A task reaches nothing through the worker: neither its descriptors nor its rights on files.
 *
 * The *isolation* is how a worker finds all processes of an attempt: through a PID `namespace`,
 * through the process `tree` below a supervisor, or through a process `group`.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, closeSync, mkdirSync, openSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import {
  ISOLATION_MODES,
  type Isolation,
} from '../../../../../src/worker/executors/exec/launcher.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { folder } from '../../../../support/worker/programs.ts';
import type { HostedRun } from './run-host.ts';

t.setTimeout(300_000);

const isRoot = process.getuid?.() === 0;
const INHERITED_DESCRIPTORS = [7, 17, 63, 300];

/**
 * Returns the error or else the output of each run, from a worker that is started in `cwd` with
 * extra descriptors. Returns null, and reports a skip, if there are no namespaces here.
 */
async function runAll(
  t: Test,
  isolation: Isolation,
  { user = '', cwd = '/' },
  runs: readonly HostedRun[],
): Promise<string[] | null> {
  const descriptor = openSync(import.meta.filename, 'r');
  // The entries of `stdio` from descriptor 3 on.
  const extra = Array.from({ length: Math.max(...INHERITED_DESCRIPTORS) - 2 }, (_, i) =>
    INHERITED_DESCRIPTORS.includes(i + 3) ? descriptor : ('ignore' as const),
  );

  const host = spawn(
    process.execPath,
    [join(import.meta.dirname, 'run-host.ts'), isolation, user, JSON.stringify(runs)],
    // A worker that blocks is killed, and has printed nothing.
    { cwd, stdio: ['ignore', 'pipe', 'inherit', ...extra], timeout: 60_000, killSignal: 'SIGKILL' },
  );
  closeSync(descriptor);
  const [printed] = await Promise.all([text(host.stdout as never), once(host, 'exit')]);

  const results = JSON.parse(printed || '["the worker is blocked"]') as string[] | null;
  if (results !== null || isolation !== 'namespace') return results ?? [];
  t.pass('namespace', { skip: 'there are no namespaces here' });
  return null;
}

t.test('a program that no shell has started has its directory in PWD', async (t) => {
  const argv = ['printenv', 'PWD'];
  const results = await runAll(t, 'tree', { cwd: '/usr' }, [
    { argv },
    { argv, cwd: '/etc' },
    { argv, cwd: './lib/' },
    { argv, env: { PWD: '/own' } },
  ]);
  t.same(
    results?.map((output) => output.trim()),
    ['/usr', '/etc', '/usr/lib', '/own'],
  );
});

for (const isolation of ISOLATION_MODES) {
  t.test(
    `${isolation}: a program has three descriptors, and cannot block the worker`,
    async (t) => {
      const dir = folder(t);
      // Whoever opens this FIFO blocks, because it has no writer.
      execFileSync('mkfifo', ['-m', '777', `${dir}/fifo`]);
      writeFileSync(`${dir}/script`, `#!${dir}/fifo\n`, { mode: 0o755 });

      const results = await runAll(t, isolation, {}, [
        { argv: ['sh', '-c', 'ls /proc/$$/fd; true'] },
        // A shell that starts the program would run this file first.
        { argv: ['printenv', 'a.b'], env: { 'a.b': 'c', BASH_ENV: `${dir}/fifo`, LC_ALL: 'xx' } },
        { argv: ['/dev/fd/63'] },
        { argv: ['/dev/fd/11'] },
        { argv: [`${dir}/fifo`] },
        { argv: ['fifo'], env: { PATH: dir } },
        { argv: [`${dir}/script`] },
        { argv: ['/dev/zero'] },
        { argv: ['true'], cwd: `${dir}/fifo` },
      ]);
      if (results === null) return;

      const denied = 'not allowed, or not executable (EACCES)';
      t.strictSame(results, [
        '0\n1\n2\n',
        'c\n',
        'cannot start /dev/fd/63: not found on this node (ENOENT)',
        'cannot start /dev/fd/11: not found on this node (ENOENT)',
        `cannot start ${dir}/fifo: ${denied}`,
        `cannot start fifo: ${denied}`,
        `cannot start ${dir}/script: ${denied}`,
        `cannot start /dev/zero: ${denied}`,
        `cannot start true: the working directory ${dir}/fifo is not a directory (ENOTDIR)`,
      ]);
    },
  );

  t.test(
    `${isolation}: a task learns nothing about files that its user cannot see`,
    { skip: isRoot ? false : 'needs root' },
    async (t) => {
      const hidden = folder(t);
      // The worker's directory is open to everybody, but the one above it is not.
      const cwd = `${hidden}/open`;
      mkdirSync(`${cwd}/subtree`, { recursive: true });
      for (const path of [cwd, `${cwd}/subtree`]) chmodSync(path, 0o755);
      writeFileSync(`${cwd}/script`, '#!/secret\n', { mode: 0o755 });

      const probes = (name: string): HostedRun[] => [
        { argv: ['true'], cwd: `${cwd}/${name}` },
        { argv: ['true'], cwd: name },
        { argv: [`${cwd}/${name}`] },
        { argv: [`/proc/self/cwd/${name}`] },
        { argv: [name], env: { PATH: cwd } },
        { argv: ['ls', name], cwd: '/proc/self/cwd' },
      ];
      const names = ['absent', 'subtree', 'script'];
      const results = await runAll(t, isolation, { user: '54321', cwd }, names.flatMap(probes));
      if (results === null) return;

      // Apart from the name, the answers about existing files must equal those about a missing
      // file.
      const [absent = [], ...others] = names.map((name) =>
        results.splice(0, probes(name).length).map((result) => result.replaceAll(name, 'X')),
      );
      t.equal(
        absent[0],
        `cannot start true: the working directory ${cwd}/X cannot be used (EACCES)`,
      );
      t.strictSame(others, [absent, absent]);
    },
  );
}

for (const isolation of ISOLATION_MODES)
  t.test(
    `${isolation}: a program of another user gains no privileges from files`,
    { skip: !isRoot && 'needs root' },
    async (t) => {
      const results = await runAll(t, isolation, { user: '65534' }, [
        { argv: ['grep', 'NoNewPrivs', '/proc/self/status'] },
        { argv: ['printenv', 'LD_LIBRARY_PATH'], env: { LD_LIBRARY_PATH: '/opt/lib' } },
      ]);
      if (results !== null) t.same(results, ['NoNewPrivs:\t1\n', '/opt/lib\n']);
    },
  );
