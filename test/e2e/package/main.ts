import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, dirname, join } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';

/**
 * Packs the package, installs the file into an empty project, and runs a task on a cluster from
 * there.
 */

/** A user installs all of this. Before you raise this limit, look at what has come in. */
const MAX_INSTALLED_MIB = 49;

interface Ended {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** Behind a proxy, npm needs one of these variables to reach its registry. */
const CERTIFICATE_VARIABLES = ['npm_config_cafile', 'NODE_EXTRA_CA_CERTS'];

/** Runs a program with `bin` first on its PATH, so that `node` resolves to the binary there. */
function start(
  bin: string,
  directory: string,
  command: string,
  ...args: string[]
): { readonly child: ChildProcess; readonly ended: Promise<Ended> } {
  const inherited = Object.entries(process.env).filter(
    ([name]) => CERTIFICATE_VARIABLES.includes(name) || !/^npm_|^NODE_|^TAP|^QUORATE_/i.test(name),
  );
  const env = {
    ...Object.fromEntries(inherited),
    NO_COLOR: '1',
    PATH: `${bin}${delimiter}${process.env['PATH']}`,
  };
  const child = spawn(command, args, { cwd: directory, env, stdio: ['ignore', 'pipe', 'pipe'] });

  let stdout = '';
  let stderr = '';
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    stdout += text;
  });
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    stderr += text;
  });

  const ended = new Promise<Ended>((resolve, reject) => {
    child.once('error', reject);
    child.once('close', (code) => resolve({ code, stdout, stderr }));
  });
  return { child, ended };
}

/** Expects exit code 0, matching stdout and an empty stderr. */
async function expect(
  what: string,
  running: { readonly ended: Promise<Ended> },
  wanted: RegExp,
): Promise<string> {
  const { code, stdout, stderr } = await running.ended;
  if (code === 0 && wanted.test(stdout) && stderr === '') return stdout;
  throw new Error(
    `${what}: exit code ${code}, expected 0, ${wanted} on stdout and nothing on stderr\nstdout: ${stdout}\nstderr: ${stderr}`,
  );
}

async function useWith(bin: string, project: string): Promise<void> {
  const entryPoints =
    "import 'quorate-cluster/client'; import 'quorate-cluster/worker'; import 'quorate-cluster/raft';";
  await expect(
    'imports',
    start(bin, project, 'node', '--input-type=module', '-e', entryPoints),
    /^$/,
  );

  const quorate = join(project, 'node_modules/.bin/quorate');
  const dev = start(
    bin,
    project,
    quorate,
    'dev',
    '--managers',
    '1',
    '--workers',
    '1',
    '--port',
    '31600',
    '--json',
  );
  try {
    const address = await new Promise<string>((resolve, reject) => {
      let output = '';
      dev.child.stdout?.on('data', (text: string) => {
        output += text;
        const ready = output
          .split('\n')
          .find((line) => line.includes('"event":"ready"') && line.endsWith('}'));
        if (ready !== undefined)
          resolve((JSON.parse(ready) as { managers: string[] }).managers[0] as string);
      });
      dev.ended.then(
        ({ stderr }) => reject(new Error(`quorate dev ended before it was ready: ${stderr}`)),
        reject,
      );
    });

    await expect(
      'quorate run',
      start(
        bin,
        project,
        'env',
        `QUORATE_MANAGERS=${address}`,
        quorate,
        'run',
        '--quiet',
        '--',
        'echo',
        'hello',
      ),
      /^hello\n$/,
    );
  } finally {
    dev.child.kill('SIGINT');
  }
  await expect('quorate dev', dev, /"clean":true/);
}

/** The shipped module can be imported, and an application runs a Python handler without it. */
async function usePython(bin: string, project: string): Promise<void> {
  writeFileSync(
    join(project, 'tasks.py'),
    'from quorate import handler\n@handler\ndef double(n, context): return 2 * n\n',
  );
  const path = 'PYTHONPATH=node_modules/quorate-cluster/dist/python';
  const test = 'import tasks; print(tasks.double(2, None))';
  await expect('the Python package', start(bin, project, 'env', path, PYTHON, '-c', test), /^4\n$/);

  writeFileSync(
    join(project, 'app.mjs'),
    `import { startAgent } from 'quorate-cluster/agent';
const handlers = new URL('tasks.py', import.meta.url);
const { client, close } = await startAgent({ dataDir: 'data', handlers, worker: { python: process.argv[2] } });
console.log(await client.run('double', 21));
await close();`,
  );
  await expect('a Python handler', start(bin, project, 'node', 'app.mjs', PYTHON), /^42\n$/);
}

const here = dirname(process.execPath);
const directory = mkdtempSync(join(tmpdir(), 'quorate-install-'));
try {
  const packed = await start(
    here,
    packageRoot(),
    'npm',
    'pack',
    '--ignore-scripts',
    '--json',
    '--pack-destination',
    directory,
  ).ended;
  if (packed.code !== 0) throw new Error(`npm pack ended with ${packed.code}: ${packed.stderr}`);
  const [file] = JSON.parse(packed.stdout) as { filename: string }[];

  const project = join(directory, 'project');
  mkdirSync(project);
  writeFileSync(join(project, 'package.json'), '{"private": true}\n');
  const tarball = join(directory, file?.filename as string);
  await expect(
    'publint',
    start(here, packageRoot(), 'node_modules/.bin/publint', 'run', tarball, '--strict'),
    /All good/,
  );

  await expect(
    'npm install',
    start(
      here,
      project,
      'npm',
      'install',
      '--no-audit',
      '--no-fund',
      '--no-update-notifier',
      '--loglevel=error',
      tarball,
    ),
    /added \d+ packages/,
  );

  const installed = readdirSync(join(project, 'node_modules'), {
    recursive: true,
    encoding: 'utf8',
  });
  const compiled = installed.find((path) => /\/build\/(Release|Makefile)$/.test(path));
  if (compiled !== undefined) throw new Error(`installing ran a compiler: ${compiled}`);

  const usage = execFileSync('du', ['-sm', join(project, 'node_modules')], { encoding: 'utf8' });
  const mib = Number.parseInt(usage, 10);
  if (mib > MAX_INSTALLED_MIB) throw new Error(`the installation takes ${mib} MiB`);
  process.stdout.write(`checked with publint and installed: ${mib} MiB\n`);

  if (NEEDS_PYTHON.skip) process.stderr.write(`skipped a Python handler: ${NEEDS_PYTHON.skip}\n`);
  else await usePython(here, project);

  await useWith(here, project);
  process.stdout.write('a task ran\n');
} finally {
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
}
