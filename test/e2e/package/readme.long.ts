/**
 * Types the examples of README.md as they stand, in an empty project, with the packed file. A
 * `text` block is what the command before it prints. Needs the npm registry and the ports 7101 to 7103.
 */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { skipIfDefaultPortsAreTaken } from '../../support/default-ports.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { usePackedFile } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { waitFor } from '../../support/wait.ts';
import { expectCleanupAfterCtrlC } from './ctrl-c.ts';
import { getNpmEnvironment, toPattern } from './examples.ts';
import { Job } from './job.ts';

t.setTimeout(600_000);

const README = BLOCKS.filter(({ page }) => page === 'README.md');

const toCommands = (text: string): string[] =>
  text
    .trim()
    .split('\n')
    .map((line) => line.replace(/ {2,}#.*/, ''));

const skip = await skipIfDefaultPortsAreTaken();

t.test('the examples of README.md print what it shows', { skip }, async (t) => {
  const home = temporary(t);
  const project = join(home, 'try-quorate');
  const env = { PATH: process.env['PATH'], HOME: home, ...getNpmEnvironment() };

  // A terminal shows both streams.
  const start = (script: string, cwd = project): Job => {
    const job = new Job(`exec 2>&1\n${script}`, cwd, env);
    t.teardown(() => job.stop('SIGINT'));
    return job;
  };
  const run = (command: string): Promise<string> => start(command).finish();
  const getBlocks = (title: string): string[] =>
    README.filter(({ heading }) => heading === title).map(({ text }) => text);
  chmodSync(home, 0o755);

  const commands = toCommands(usePackedFile(getBlocks('Install').join(''), '~'));
  // After the first publication, the README no longer packs the file by itself.
  const isPack = (command: string): boolean => command.startsWith('npm pack');
  const pack = commands.find(isPack) ?? 'npm pack --pack-destination ~';
  const install = commands.filter((command) => !isPack(command));
  // Other tests use this build, so it must not be made again.
  const packed = await start(`${pack} --ignore-scripts`, packageRoot()).finish();
  t.match(packed, /^\S+\.tgz\n$/, 'npm pack prints one line');
  await start(install.join('\n'), home).finish();

  const [servers, scrape = '', shown, stop] = getBlocks('Three managers, a worker and a scrape');
  // This shell starts the servers, waits for Enter, and runs the README's command that stops them.
  // `set -m` gives it job control, as in a terminal.
  const cluster = start(`set -m\ntrap '${stop}' EXIT\n${servers}read`);
  await cluster.until('the worker', () => cluster.stdout.includes('is registered'));
  t.equal(await run(scrape), shown);
  cluster.pressEnter();
  await cluster.finish();

  const [job = '', command = '', printed = ''] = getBlocks('A job');
  writeFileSync(join(project, 'resize.mts'), job);
  t.match(await run(command), toPattern(printed), 'A job');

  await expectCleanupAfterCtrlC(t, project);

  t.comment('the job example without its last line, under a file watcher');
  const file = join(project, 'resize.mts');
  const program = readFileSync(file, 'utf8').replace('await close();', '');
  writeFileSync(file, program);
  const watcher = spawn('node_modules/.bin/tsx', ['watch', file], { cwd: project });
  const exited = once(watcher, 'exit');
  t.teardown(() => watcher.kill() && exited);

  let output = '';
  for (const stream of [watcher.stdout, watcher.stderr])
    stream.on('data', (text) => {
      output += text;
    });

  for (const width of ['640', '641', '642']) {
    if (width !== '640') writeFileSync(file, program.replace('640', width));
    const line = `a.jpg is ${width} pixels wide`;
    await t.resolves(
      waitFor(
        line,
        () => output.includes(line),
        () => output,
      ),
    );
  }
});
