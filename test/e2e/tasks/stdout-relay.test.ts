/**
 * The relay behind --print-task-output, in a program that embeds a worker.
 *
 * A worker must not block on a slow reader of its stdout, so a relay takes over the writing.
 * `prepareStdout()` returns the function that diverts stdout to that relay.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import t from '../../support/exact-tap.ts';

t.setTimeout(120_000);

const MODULE = new URL('../../../src/worker/tasks/stdout-relay.ts', import.meta.url).href;

/** Runs the code with a diverted stdout, and returns what it has written to stdout and stderr. */
async function run(code: string, { closesStdout = false } = {}): Promise<string> {
  const program = `import { prepareStdout } from '${MODULE}';\nprepareStdout()();\n${code}`;
  const command = ['exec "$@" 2>&1', 'sh', process.execPath, '--input-type=module', '-e', program];
  // The program gets a process group of its own, to which it can send signals.
  const child = spawn('/bin/sh', ['-c', ...command], { detached: true });

  let output = '';
  child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text));
  if (closesStdout) child.stdout.destroy();
  const [exitCode] = await once(child, 'close');
  return `${output}exit ${exitCode}`;
}

const BURST = 'for (let n = 0; n < 5000; n++) console.log(n);';
const LINES = Array.from({ length: 5000 }, (_, n) => `${n}\n`).join('');

t.test('all lines are printed before the process exits', async (t) => {
  const hook = "process.on('exit', () => console.log('last'));";
  t.ok((await run(`${hook} ${BURST} process.exit(3);`)) === `${LINES}last\nexit 3`);
});

t.test('the stack trace of a crash comes after the lines that led to it', async (t) => {
  const output = await run(`${BURST} throw new Error('crash');`);
  t.ok(output.startsWith(LINES));
  t.match(output.slice(LINES.length), /Error: crash/);
});

t.test('a signal to the process group loses no line, even while the relay starts', async (t) => {
  const code = "process.on('SIGINT', () => {}); console.log('first'); process.kill(0, 'SIGINT');";
  t.equal(await run(code), 'first\nexit 0');
});

t.test('several workers share one relay, and keep the order of their lines', async (t) => {
  const code = `${BURST} prepareStdout()(); console.log('second');`;
  t.ok((await run(code)) === `${LINES}second\nexit 0`);
});

t.test('a closed stdout is reported to the writer', async (t) => {
  const code = `process.stdout.on('error', ({ code }) => process.exit(code === 'EPIPE' ? 7 : 1));
    setInterval(() => process.stdout.write('line\\n'), 5);`;
  t.equal(await run(code, { closesStdout: true }), 'exit 7');
});
