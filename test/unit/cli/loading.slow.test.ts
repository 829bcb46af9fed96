/**
 * Checks which modules a command loads. Loading is most of the cost of a short command, and a time
 * limit would hold only on a quiet machine. Node lists every loaded script in the NODE_V8_COVERAGE
 * directory.
 */
import { spawn, spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { overview } from '../../../src/cli/commands.ts';
import { program } from '../../../src/cli/program.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

const root = packageRoot();
const MAIN = join(root, 'src/cli/main.ts');
/** The discard port, where nothing listens. */
const NOBODY = 'http://127.0.0.1:9';

interface Loaded {
  /** Our own files, such as src/cli/main.ts. */
  readonly files: readonly string[];
  readonly packages: readonly string[];
}

async function loadedBy(t: Test, args: readonly string[]): Promise<Loaded> {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-loading-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const child = spawn(process.execPath, [MAIN, ...args], {
    stdio: 'ignore',
    env: { ...process.env, NODE_V8_COVERAGE: folder, QUORATE_MANAGERS: NOBODY },
  });
  await new Promise((resolve) => child.once('exit', resolve));

  const files = new Set<string>();
  const packages = new Set<string>();
  for (const name of readdirSync(folder)) {
    const { result } = JSON.parse(readFileSync(join(folder, name), 'utf8')) as {
      result: { url: string }[];
    };
    for (const { url } of result) {
      if (!url.startsWith('file:')) continue;
      const path = relative(root, fileURLToPath(url));
      const found = /node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path);
      if (found === null) files.add(path);
      else packages.add(found[1] as string);
    }
  }
  return { files: [...files].sort(), packages: [...packages].sort() };
}

t.test('--version and --help load one file besides the entry point, and no package', async (t) => {
  for (const flag of ['--version', '-V'])
    t.strictSame(
      await loadedBy(t, [flag]),
      { files: ['src/cli/main.ts', 'src/shared/package.ts'], packages: [] },
      flag,
    );

  for (const flag of ['--help', 'help'])
    t.strictSame(
      await loadedBy(t, [flag]),
      { files: ['src/cli/commands.ts', 'src/cli/main.ts'], packages: [] },
      flag,
    );
});

/**
 * Modules that a client command does not need: whole folders (except for the signal names), and the
 * request schemas.
 */
const SERVER_MODULES =
  /^(?:src\/(?:manager|worker(?!\/executors\/signals\.ts)|scheduler|dashboard)|storage(?!\/files\.ts)|raft)\/|^src\/protocol\/(?:http|schemas)\.ts$/;

/** Commands that call a cluster, and the only packages that each may load. */
const CLIENT_COMMANDS = [
  ['status'],
  ['tasks'],
  ['nodes'],
  ['managers'],
  ['explain', 'x'],
  ['cancel', 'x'],
  ['submit', '--', 'true'],
  ['run', '--', 'true'],
];

for (const [verb, ...more] of CLIENT_COMMANDS)
  t.test(`${verb} loads only the client and its output code`, async (t) => {
    const loaded = await loadedBy(t, [verb as string, '--request-timeout', '1ms', ...more]);

    t.ok(loaded.files.includes('src/client/transport/http-call.ts'), 'it tried to send a request');
    // The token's file is read with @exodus/bytes, of which the bundle has one small function.
    const makesIds = verb === 'submit' || verb === 'run';
    t.strictSame(loaded.packages, ['@exodus/bytes', 'commander', ...(makesIds ? ['uuid'] : [])]);
    t.strictSame(
      loaded.files.filter((file) => SERVER_MODULES.test(file)),
      [],
    );
  });

t.test(
  'showing the flags of manager, worker or dev does not load their implementation',
  async (t) => {
    for (const verb of ['manager', 'worker', 'dev'])
      t.strictSame(
        (await loadedBy(t, [verb, '--help'])).packages,
        ['@exodus/bytes', 'commander', ...(verb === 'dev' ? [] : ['fastest-levenshtein'])],
        verb,
      );
  },
);

/**
 * Runs before the bundled command, and prints what the command has loaded and how often it has
 * connected. Every connection goes to the discard port, so a cluster on this machine is not found.
 */
const OBSERVER = `
  require('node:http');
  const before = new Set(process.moduleLoadList);
  const { Socket } = require('node:net');
  const { connect } = Socket.prototype;
  let connections = 0;
  Socket.prototype.connect = function () {
    connections++;
    return connect.call(this, 9, '127.0.0.1');
  };
  process.on('exit', () => {
    const builtins = process.moduleLoadList.filter((name) => !before.has(name));
    console.log(JSON.stringify({ connections, builtins, files: Object.keys(require.cache) }));
  });`;

/** Before you raise one of these limits, measure the group `start` of bench/width.ts. */
const STATUS_LIMITS = { files: 45, bytes: 600_000, connections: 9 };

t.test('without a cluster, the bundled status stays within its budget of work', async (t) => {
  const home = t.testdir({ 'observer.cjs': OBSERVER });
  const args = ['--require', './observer.cjs', join(root, 'dist/bin/quorate.js'), 'status'];
  const { stdout, stderr } = spawnSync(process.execPath, args, {
    cwd: home,
    env: { HOME: home },
    encoding: 'utf8',
  });
  t.match(stderr, /no manager responded/);

  const { connections, builtins, files } = JSON.parse(stdout) as {
    connections: number;
    builtins: string[];
    files: string[];
  };
  const bytes = files.reduce((sum, file) => sum + statSync(file).size, 0);
  t.ok(files.length <= STATUS_LIMITS.files, `${files.length} files`);
  t.ok(bytes <= STATUS_LIMITS.bytes, `${bytes} bytes of code`);
  t.ok(connections <= STATUS_LIMITS.connections, `${connections} connections`);
  t.strictSame(
    builtins.filter((name) => /crypto|tls|child_process|fs\/promises|undici/.test(name)),
    [],
  );
});

t.test('the text of --help matches what commander would print', async (t) => {
  const top = await program([]);
  t.ok(
    overview().startsWith(top.helpInformation()),
    `${overview()}\nis not\n${top.helpInformation()}`,
  );
});
