/**
 * Types the examples of README.md as they stand, in an empty project, with the packed file. A
 * `text` block is what the command before it prints. Needs the npm registry and the ports 7101 to 7103.
 */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { skipIfDefaultPortsAreTaken } from '../../support/default-ports.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import { BLOCKS } from '../../support/e2e/pages.ts';
import t from '../../support/exact-tap.ts';
import { usePackedFile } from '../../support/own-package.ts';
import { packageRoot } from '../../support/package-root.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';
import { expectCleanupAfterCtrlC } from './ctrl-c.ts';
import { getNpmEnvironment } from './examples.ts';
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
  t.notMatch(await start(install.join('\n'), home).finish(), /warn/, 'npm has no warning');

  const [jobs = '', app = '', command = '', printed = '', onDev = ''] = getBlocks('A job');
  writeFileSync(join(project, 'jobs.ts'), jobs);
  writeFileSync(join(project, 'app.ts'), app);
  t.equal(await run(command), printed, 'the job in an agent');

  const [startDev = '', runJob = ''] = toCommands(onDev);
  const dev = start(startDev);
  await dev.until('the cluster', () => dev.stdout.includes('ready: '));
  t.match(await run(runJob), containing(printed.trim()), 'the job under quorate dev');
  t.match(await run('npx quorate tasks'), /succeeded +node-\d /, 'on a worker of that cluster');
  await run(getBlocks('Features').join(''));
  t.ok(existsSync(join(project, 'sweep/results/0/files/out')), 'the sweep has its results');
  await dev.stop('SIGINT');

  const [servers, scrape = '', shown, stop] = getBlocks('Three managers, a worker and a scrape');
  // This shell starts the servers, waits for Enter, and runs the README's command that stops them.
  // `set -m` gives it job control, as in a terminal.
  const cluster = start(`set -m\ntrap '${stop}' EXIT\n${servers}read`);
  await cluster.until('the worker', () => cluster.stdout.includes('is registered'));
  t.equal(await run(scrape), shown);
  cluster.pressEnter();
  await cluster.finish();

  t.comment('applications that use tsx');
  await run('npm install tsx');
  await expectCleanupAfterCtrlC(t, project);

  t.comment('the job example, with an agent that stays open, under a file watcher');
  writeFileSync(join(project, 'app.ts'), app.replace('await using', 'const'));
  const watcher = spawn('node_modules/.bin/tsx', ['watch', 'app.ts'], { cwd: project });
  const exited = once(watcher, 'exit');
  t.teardown(() => watcher.kill() && exited);

  let output = '';
  for (const stream of [watcher.stdout, watcher.stderr])
    stream.on('data', (text) => {
      output += text;
    });

  for (const size of ['small', 'tiny', 'large']) {
    if (size !== 'small') writeFileSync(join(project, 'jobs.ts'), jobs.replace('small', size));
    const line = `${size}-a.jpg`;
    await t.resolves(
      waitFor(
        line,
        () => output.includes(line),
        () => output,
      ),
    );
  }
});
