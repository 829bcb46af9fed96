/** Runs cases.ts with Node.js for Windows under Wine. The arguments are releases of Node.js. */
import { spawnSync } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { CANNOT_RUN } from '../../runner/checks/part.ts';
import { fetchNode } from '../../support/fetch-node.ts';

/** The timeout only catches hangs. */
const TIMEOUT_MS = 900_000;

function skip(reason: string): never {
  process.stderr.write(`NOTHING WAS TESTED FOR WINDOWS: ${reason}\n`);
  process.exit(CANNOT_RUN);
}

const wine = spawnSync('wine', ['--version'], { encoding: 'utf8' });
if (wine.status !== 0 || process.arch !== 'x64')
  skip('this needs Wine on x86-64 (apt-get install wine wine64)');
const folders = process.argv
  .slice(2)
  .map(
    (release) => fetchNode(Number(release), 'win32') ?? skip('npm cannot fetch Node.js for Wine'),
  );

const directory = mkdtempSync(join(tmpdir(), 'quorate-wine-'));
const env = {
  PATH: process.env['PATH'],
  HOME: directory,
  TMPDIR: directory,
  LANG: 'C.UTF-8',
  TEST_PACKAGE: '1',
  WINEPREFIX: join(directory, 'prefix'),
  WINEDEBUG: '-all',
  // Without this, Wine offers to download .NET and a browser engine.
  WINEDLLOVERRIDES: 'mscoree,mshtml=',
};

/** The output goes through a file, because Node.js for Windows cannot use a pipe of Linux. */
function runInWine(...args: string[]): void {
  const path = join(directory, 'output');
  const file = openSync(path, 'w');
  const { status } = spawnSync('wine', args, {
    env,
    stdio: ['ignore', file, file],
    timeout: TIMEOUT_MS,
  });
  closeSync(file);
  process.stdout.write(readFileSync(path));
  if (status !== 0) process.exitCode = 1;
}

try {
  process.stdout.write(wine.stdout);
  runInWine('winecfg', '-v', 'win10');
  for (const folder of folders) {
    const node = join(folder, 'node.exe');
    runInWine(node, '--version');
    runInWine(node, '--test-reporter=spec', `Z:${join(import.meta.dirname, 'cases.ts')}`);
  }
} finally {
  // This ends only the processes of WINEPREFIX.
  spawnSync('wineserver', ['--kill'], { env });
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
}
