/**
 * An application whose handlers hang, for hangs.test.ts. It runs a worker, or with `--agent` an
 * embedded agent. With `--threads`, the worker's threads load this module for its handlers. The URL
 * of a Python file adds the handlers of that file.
 */
import { execSync, type SpawnOptions, spawn } from 'node:child_process';
import { once } from 'node:events';
import { isMainThread } from 'node:worker_threads';
import { startAgent } from '../../../src/agent/index.ts';
import { defineHandlers, Worker } from '../../../src/worker/index.ts';

const handlers = defineHandlers({
  execSync: (command: string) => void execSync(command, { stdio: 'ignore' }),
  execSyncWithoutEnv: (command: string) => void execSync(command, { stdio: 'ignore', env: {} }),
  spawn: (command: string) => once(spawn(command, { shell: true, stdio: 'ignore' }), 'exit'),
  /** Starts a program that outlives the attempt, and returns its pid. */
  leave({ command, options }: { command: string; options: SpawnOptions }) {
    const child = spawn(command, { shell: true, ...options });
    child.unref();
    return child.pid;
  },
  describeThread: () => ({
    script: typeof process.argv[1],
    isPreloaded: 'preloaded' in globalThis,
  }),
  /** Lets a module of `--import` finish its setup, and then waits for the end of the thread. */
  async finishSetup() {
    const { finishSetup } = globalThis as { finishSetup?: () => void };
    if (finishSetup !== undefined) await new Promise(finishSetup);
    return 'done';
  },
  async forgetAwait() {
    void Promise.reject(new Error('not sent'));
    await new Promise((resolve) => setTimeout(resolve, 1));
  },
  /** Runs the command, and then fills the heap of its thread. */
  outOfMemory(command: string) {
    execSync(command, { stdio: 'ignore' });
    for (const kept = []; ;) kept.push(Array(100_000).fill(0.5));
  },
  breakpoint() {
    // biome-ignore lint/suspicious/noDebugger: the test attaches a debugger.
    debugger;
  },
});
export default handlers;

async function main(): Promise<void> {
  const options = { maxBlock: '1s', capacity: { slots: 4 } };
  // Each line on stdin is a command that the application itself runs, outside of any handler.
  process.stdin.on('data', (command) => {
    execSync(String(command), { stdio: 'ignore' });
  });

  if (process.argv.includes('--agent')) {
    const { client } = await startAgent({ dataDir: 'data', handlers, worker: options });
    console.log(await client.run('execSync', process.argv.at(-1) as string), 'returned');
    return;
  }

  const python = process.argv.find((argument) => argument.endsWith('.py'));
  await new Worker({
    ...options,
    ...(process.argv.includes('--threads')
      ? { handlers: new URL(import.meta.url), threads: 4 }
      : { handlers: python === undefined ? handlers : [handlers, new URL(python)] }),
    managers: [process.env['QUORATE_MANAGERS'] as string],
    dataDir: null,
  }).start();
  console.log('ready');
}
if (isMainThread) void main();
