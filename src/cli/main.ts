#!/usr/bin/env node
/**
 * The entry point. Most of the time of a command goes into loading modules, so each command loads
 * only what it needs. `--version`, `--help` and the requests of completion scripts are handled
 * here, everything else by program.ts.
 * test/unit/cli/loading.slow.test.ts checks which command loads what.
 */
async function main([first, ...rest]: string[]): Promise<void> {
  if (first === '--version' || first === '-V')
    write(`${(await import('../shared/package.js')).packageVersion()}\n`);
  else if (rest.length === 0 && (first === '--help' || first === '-h' || first === 'help'))
    write((await import('./commands.js')).overview());
  else if (first === '__complete')
    write(await (await import('./complete.js')).complete(rest[0] ?? ''));
  else if (first === '__agent-worker') (await import('./commands/agent.js')).serveWorker();
  else {
    if (import.meta.filename.endsWith('.cjs') && !SERVERS.includes(first ?? ''))
      (await import('../shared/chunk-loader.js')).cacheChunksOfCommand(import.meta.filename);
    await (await import('./program.js')).run(process.argv.slice(2));
  }
}

/** These run for a long time, and some change V8's flags, so they do not use the code cache. */
const SERVERS = ['agent', 'manager', 'worker', 'dev'];

function write(text: string): void {
  process.stdout.on('error', async (error) =>
    (await import('../terminal/output.js')).exitOnOutputError(error),
  );
  process.stdout.write(text);
}

// The published command is CommonJS, which cannot await at the top level. If the event loop runs
// empty before the command has ended, it fails as it would with such an `await`.
const failUnfinished = (): void => {
  process.exitCode ??= 13;
};
process.once('beforeExit', failUnfinished);
void main(process.argv.slice(2)).then(() => process.off('beforeExit', failUnfinished));
