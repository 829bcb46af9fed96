/**
 * Types the examples of README.md as they stand, in an empty project, with the packed file. A
 * `text` block is what the command before it prints. Needs the npm registry and port 7101.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from '../exact-tap.js';
import { temporary, waitFor } from '../e2e/cluster.js';
import { BLOCKS, Terminal } from '../e2e/pages.js';
import { packageRoot } from '../package-root.js';
import { getNpmEnvironment, toPattern } from './examples.js';

t.setTimeout(600_000);

const README = BLOCKS.filter(({ page }) => page === 'README.md');
const EXAMPLES = ['Three examples', 'A job', 'A workflow', 'A service'];

const toCommands = (text: string): string[] =>
  text
    .trim()
    .split('\n')
    .map((line) => line.replace(/ {2,}#.*/, ''));

/** The elements of an array run in parallel, so their lines come in any order. */
const sortShards = (output: string): string =>
  output.replace(/(?:^\w+:\d+ \| .*\n)+/gm, (lines) =>
    lines
      .split(/(?<=\n)/)
      .sort()
      .join(''),
  );

t.test('the examples of README.md print what it shows', async (t) => {
  const prefix = temporary(t);
  const terminal = new Terminal(t, {
    PATH: `${join(prefix, 'bin')}:${process.env['PATH']}`,
    // Empty variables count as not set.
    QUORATE_EXEC_USER: '',
    QUORATE_DATA_DIR: '',
    QUORATE_MAX_RESERVE_BYTES: '',
    ...getNpmEnvironment(),
    npm_config_prefix: prefix,
  });
  const project = join(terminal.home, 'project');
  mkdirSync(project);
  chmodSync(terminal.home, 0o755);

  const install = README.find(({ text }) => text.includes('npm pack'))?.text ?? '';
  const [build, pack = '', ...rest] = toCommands(install);
  // Other tests use this build, so it must not be made again.
  t.equal(build, 'make build');
  await terminal.run(`${pack} --ignore-scripts`, packageRoot());
  for (const command of rest) await terminal.run(command);

  const compared: string[] = [];
  let output = '';
  for (const { heading, language, text } of README) {
    if (!EXAMPLES.includes(heading)) continue;
    if (language === 'text') {
      t.match(sortShards(output), toPattern(text), heading);
      compared.push(heading);
    } else if (language === 'sh')
      for (const command of toCommands(text)) output = await terminal.run(command, project);
    else writeFileSync(join(project, /^(?:#|\/\/) (\S+)\n/.exec(text)?.[1] as string), text);
  }
  t.same(compared, EXAMPLES);
  const instances = output.match(/127\.0\.0\.1:\d+/g) ?? [];
  const responses = instances.map(async (address) => (await fetch(`http://${address}`)).text());
  t.same(await Promise.all(responses), ['hello', 'hello']);

  t.comment('the job example without its last line, under a file watcher');
  const file = join(project, 'resize.mts');
  const program = readFileSync(file, 'utf8').replace('await close();', '');
  writeFileSync(file, program);
  const watcher = spawn('node_modules/.bin/tsx', ['watch', file], { cwd: project });
  const exited = once(watcher, 'exit');
  t.teardown(() => watcher.kill() && exited);
  output = '';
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
