/** Workers that are started by npm, nodemon and tsx, as in apps/launchers. */
import assert from 'node:assert/strict';
import { appendFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isAlive, readProcessKey } from '../../../src/worker/resources/processes.ts';
import { outwaitRepeats } from '../../support/e2e/cluster.ts';
import { type Project, until } from './project.ts';

/** Starts a worker in a process group of its own, as a terminal does, and gives it a task. */
async function startTask({ run, cluster, outside }: Project, command: string) {
  const tokenFile = cluster.tokenFile('worker');
  const { child } = run(`-C launchers QUORATE_TOKEN= TOKEN_FILE=${tokenFile} setsid ${command}`);
  let output = '';
  child.stdout?.on('data', (text) => {
    output += text;
  });

  const file = join(outside, `finish-${child.pid}`);
  const { id } = await cluster.client.submit('untilThere', file, { maxAttempts: 1 });
  await until('the task', () => /running in \d+\n/.test(output));
  const key = readProcessKey(/running in (\d+)/.exec(output)?.[1] as string);

  return {
    getOutput: () => output,
    pressCtrlC: () => process.kill(-(child.pid as number), 'SIGINT'),
    /** Lets the handler return, and gives the final state of its task. */
    async finish(): Promise<string> {
      writeFileSync(file, '');
      return (await cluster.client.waitFor(id)).state;
    },
    untilEnded: () => until('the end of the worker', () => !isAlive(key)),
  };
}

/** Unlike dash, bash replaces itself with the command, which then gets the signal from npm too. */
export async function checkNpmStart(project: Project): Promise<void> {
  for (const script of ['start', 'command']) {
    const command = `npm run ${script} --script-shell bash`;

    const patient = await startTask(project, command);
    patient.pressCtrlC();
    await outwaitRepeats();
    assert.equal(await patient.finish(), 'succeeded', script);
    await patient.untilEnded();

    const hurried = await startTask(project, command);
    hurried.pressCtrlC();
    await outwaitRepeats();
    await outwaitRepeats();
    hurried.pressCtrlC();
    await outwaitRepeats();
    assert.equal(await hurried.finish(), 'failed', `a second Ctrl-C ends ${script}`);
  }
}

export async function checkNodemon(project: Project): Promise<void> {
  const worker = await startTask(project, 'nodemon --no-update-notifier worker.js');
  try {
    appendFileSync(join(project.folder, 'launchers/worker.js'), '\n');
    await until('the restart', () => worker.getOutput().includes('restarting due to changes'));
    await outwaitRepeats();

    assert.equal(await worker.finish(), 'succeeded');
    await worker.untilEnded();
  } finally {
    worker.pressCtrlC();
  }
}

/** Only the main thread and the three threads for handlers may load the modules of `--import`. */
export async function checkTsxThreads({ run }: Project): Promise<void> {
  const flags = '--import tsx --import=./preload.js';
  for (const node of [`node ${flags}`, `NODE_OPTIONS='${flags}' node`]) {
    const { stdout } = await run(`-C launchers ${node} threads.ts`);
    assert.equal(stdout, 'loaded '.repeat(4), node);
  }
}
