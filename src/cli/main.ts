#!/usr/bin/env node
/**
 * The entry point. Most of the time of a command goes into loading modules, so each command loads
 * only what it needs. `--version`, `--help` and the requests of completion scripts are handled
 * here, everything else by program.ts.
 * test/unit/cli/loading.slow.test.ts checks which command loads what.
 */
async function main([first, ...rest]: string[]): Promise<void> {
  const isHelp = first === '--help' || first === '-h' || first === 'help';

  if (first === '--version' || first === '-V') {
    const { packageVersion } = await import('../shared/package.ts');
    write(`${packageVersion()}\n`);
  } else if (isHelp && rest.length === 0) {
    const { overview } = await import('./commands.ts');
    write(overview());
  } else if (first === '__complete') {
    const { complete } = await import('./complete.ts');
    write(await complete(rest[0] ?? ''));
  } else if (first === '__agent-worker') {
    const { serveWorker } = await import('./commands/agent.ts');
    serveWorker();
  } else {
    const isBundle = import.meta.filename.endsWith('.cjs');
    if (isBundle && !SERVERS.includes(first ?? '')) {
      const { useCompileCache } = await import('../shared/compile-cache.ts');
      useCompileCache(import.meta.dirname);
    }
    growThreadPool(first ?? '');
    const { run } = await import('./program.ts');
    await run(process.argv.slice(2));
  }
}

/** These run for a long time, and some change V8's flags, so they do not use the compile cache. */
const SERVERS = ['agent', 'manager', 'worker', 'dev'];

/**
 * Node.js looks up host names on at most half of its four threads, so two names whose lookups hang
 * would delay all other names. The size of the pool is read when the pool gets its first work.
 */
function growThreadPool(command: string): void {
  const runsHandlers = command === 'worker' || command === 'dev';
  if (runsHandlers || process.env['UV_THREADPOOL_SIZE'] !== undefined) return;
  if (!SERVERS.includes(command)) {
    // PERF: each thread takes time to start, and a command looks up only the managers' names.
    process.env['UV_THREADPOOL_SIZE'] = '12';
    return;
  }

  process.env['UV_THREADPOOL_SIZE'] = '64';
  process.getBuiltinModule('node:fs').access('.', () => {});
  // The programs and handlers that an agent starts must not inherit the variable.
  delete process.env['UV_THREADPOOL_SIZE'];
}

function write(text: string): void {
  process.stdout.on('error', async (error) =>
    (await import('../terminal/output.ts')).exitOnOutputError(error),
  );
  process.stdout.write(text);
}

// The published command is CommonJS, which cannot await at the top level. If the event loop runs
// empty before the command has ended, the process gets the exit code that Node.js uses for an
// unfinished top-level `await`.
const failUnfinished = (): void => {
  process.exitCode ??= 13;
};
process.once('beforeExit', failUnfinished);
void main(process.argv.slice(2)).then(() => process.off('beforeExit', failUnfinished));
