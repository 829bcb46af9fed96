/** What `quorate cluster` makes of its file on the user's computer: settings, Node.js and the package. */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join, relative, resolve } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { gunzipSync, gzipSync } from 'node:zlib';
import { listKnownSettings } from '../../../src/cli/commands/cluster.ts';
import { type Machine, parseClusterFile } from '../../../src/installer/cluster-file.ts';
import { openRelease, placeDependencies } from '../../../src/installer/release.ts';
import { openRuntime, PINNED_NODE } from '../../../src/installer/runtime.ts';
import { formatSettings, listChangedSettings } from '../../../src/installer/settings.ts';
import { packArchive } from '../../../src/shared/tar.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';

const known = await listKnownSettings();
const parse = (text: string) => parseClusterFile(text, 'ops/cluster.yaml', known);
const ONE_MACHINE = 'machines:\n  a1: { ssh: one, address: 10.0.0.1 }\n';

/** A folder that is also the cache, until the test ends. */
function useFolder(test: { teardown(end: () => void): void }): string {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-cluster-'));
  const before = process.env['XDG_CACHE_HOME'];
  process.env['XDG_CACHE_HOME'] = folder;
  test.teardown(() => {
    if (before === undefined) delete process.env['XDG_CACHE_HOME'];
    else process.env['XDG_CACHE_HOME'] = before;
    rmSync(folder, { recursive: true });
  });
  return folder;
}

async function toArchive(files: Record<string, string | Buffer>): Promise<Buffer> {
  const entries = Object.entries(files).map(([name, content]) => ({ name, content }));
  return gzipSync(await buffer(await packArchive(entries)));
}

t.test(
  'shared settings go to the roles that know them, and a machine overrides them',
  async (t) => {
    const file = parse(`package: ./quorate.tgz
node: { arm64: node.tar.gz }
settings: { allow: [exec], lease: 9s, label: { version: 1.10, zone: a } }
machines:
  a1: { ssh: one, address: 10.0.0.1, settings: { lease: null, label: { zone: b } } }
  m2: { ssh: two, address: "fd00::2", role: manager }
  w3: { ssh: three, address: three.internal, role: worker }
`);

    t.same(
      [file.package, file.node],
      [{ path: resolve('ops/quorate.tgz') }, { arm64: resolve('ops/node.tar.gz') }],
    );
    const label = { version: '1.10', zone: 'a' };
    t.same(
      file.machines.map(({ settings }) => settings),
      [
        { allow: ['exec'], label: { ...label, zone: 'b' } },
        { lease: '9s', label },
        { allow: ['exec'], label },
      ],
    );

    t.match(
      formatSettings(file.machines[2] as Machine, file.machines),
      containing('managers: ["https://10.0.0.1:7101","https://[fd00::2]:7101"]'),
    );

    t.same(parse(`package: 0.12.0\n${ONE_MACHINE}`).package, { version: '0.12.0' });
  },
);

t.test('the order of settings is no reason for a restart', async (t) => {
  const format = (settings: string): string => {
    const { machines } = parse(`package: 0.12.0\nsettings: ${settings}\n${ONE_MACHINE}`);
    return formatSettings(machines[0] as Machine, machines);
  };

  const first = format('{ slots: 2, label: { a: 1, b: 2 } }');
  t.equal(format('{ label: { b: "2", a: 1 }, slots: 2 }'), first);
  t.same(listChangedSettings(first, format('{ slots: 3, lease: 9s }')), [
    'label',
    'lease',
    'slots',
  ]);
});

t.test('the port for metrics is open by default only on a private address', async (t) => {
  const getListenMetrics = (fields: string): string | null => {
    const { machines } = parse(`package: 0.12.0\nmachines:\n  a1: { ${fields} }`);
    const settings = formatSettings(machines[0] as Machine, machines);
    return /^listenMetrics: "(.*)"$/m.exec(settings)?.[1] ?? null;
  };

  for (const address of ['10.0.0.1', '100.101.0.1', '172.31.0.1', '192.168.1.1'])
    t.equal(getListenMetrics(`address: ${address}`), `${address}:9464`);
  t.equal(getListenMetrics('address: "fd00::2"'), '[fd00::2]:9464');

  for (const address of ['203.0.113.7', '172.32.0.1', '2001:db8::2', 'one.example'])
    t.equal(getListenMetrics(`address: "${address}"`), null, address);
  t.equal(getListenMetrics('address: 10.0.0.1, role: manager'), null);

  const chosen = 'address: one.example, settings: { listenMetrics: "one.example:9464" }';
  t.equal(getListenMetrics(chosen), 'one.example:9464');
});

t.test('a mistake in the file is reported with its line', async (t) => {
  const cases = {
    'machines:\n  a1: { ssh: one }': ':3: a1 needs the key address',
    'machines:\n  a1: { address: "10.0.0.1:7101" }': 'without a port',
    'machines:\n  a1: { address: 0.0.0.0 }': 'one IP address or host name',
    'machines:\n  a1: { address: "a;reboot" }': 'one IP address or host name',
    'machines:\n  a1: { ssh: -oProxyCommand=x, address: a }': 'must be a destination',
    'machines:\n  a 1: { address: a }': 'the name of a machine',
    'machines:\n  a1: { address: a, role: boss }': 'agent or manager or worker',
    'machines:\n  w1: { address: a, role: worker }': 'at least one machine with the role agent',
    [`${ONE_MACHINE}  a2: { address: 10.0.0.1 }`]: ':4: a1 and a2 have the same address',
    [`${ONE_MACHINE}  w2: { address: b, role: worker, settings: { lease: 9s } }`]:
      'a worker has no setting lease',
    [`${ONE_MACHINE}settings: { slot: 2 }`]: 'did you mean slots',
    [`${ONE_MACHINE}settings: { insecure: true }`]: 'insecure cannot be set here',
    [`${ONE_MACHINE}settings: { backupTo: backups }`]: 'must be an absolute path',
    [`${ONE_MACHINE}settings: { backupTo: /var/lib/quorate/b }`]: 'outside of /var/lib/quorate',
    [`${ONE_MACHINE}  m2: { address: b, role: manager, settings: { backupTo: /home/b } }`]:
      'cannot see home',
    [`${ONE_MACHINE}prepar: x`]: 'did you mean prepare',
  };

  for (const [text, message] of Object.entries(cases))
    t.throws(() => parse(`package: 0.12.0\n${text}`), {
      code: 'invalidConfig',
      message: containing(message),
    });
});

t.test('Node.js is downloaded once, and used only with the pinned checksum', async (t) => {
  const folder = useFolder(t);
  // The start of an ELF header, with the machine type arm64 (0xb7).
  const executable = Buffer.from(`7f454c46${'00'.repeat(14)}b700`, 'hex');
  const archive = await toArchive({ 'node-v1/README.md': '', 'node-v1/bin/node': executable });

  const requests: string[] = [];
  const server = createServer(({ url = '' }, response) => {
    requests.push(url);
    response.writeHead(url.startsWith('/v1/') ? 200 : 404, { connection: 'close' }).end(archive);
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.teardown(() => void server.close());

  const download = {
    baseUrl: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    version: '1',
    checksums: {
      ...PINNED_NODE.checksums,
      arm64: createHash('sha256').update(archive).digest('hex'),
    },
  };
  /** Takes an architecture, the path of the user's own Node.js if any, and where to download. */
  const pack = async (...args: Parameters<typeof openRuntime>) => {
    const runtime = await openRuntime(...args);
    const packedPath = await runtime.pack();
    return gunzipSync(readFileSync(packedPath));
  };

  // The server has only the archive for arm64, and only version 1. A failure caches nothing.
  await t.rejects(pack('x64', undefined, download), {
    code: 'releaseUnavailable',
    message: containing('has the checksum'),
  });
  await t.rejects(pack('arm64', undefined, { ...download, version: '2' }), {
    message: containing('status 404'),
  });
  t.same(readdirSync(join(folder, 'quorate')), []);

  // The second call uses the cache.
  requests.length = 0;
  t.same(
    [await pack('arm64', undefined, download), await pack('arm64', undefined, download)],
    [executable, executable],
  );
  t.same(requests, ['/v1/node-v1-linux-arm64.tar.gz']);

  // The user's own executable must fit the architecture.
  writeFileSync(join(folder, 'node'), executable);
  t.same(await pack('arm64', join(folder, 'node')), executable);
  await t.rejects(pack('x64', join(folder, 'node')), {
    message: containing('is not built for x64'),
  });
});

t.test('a release is known by the content of its package', async (t) => {
  const folder = useFolder(t);
  const getReleaseId = async (name: string, manifest: object, code = '', units = 'systemd') => {
    const path = join(folder, name);
    const files = {
      'package/package.json': JSON.stringify(manifest),
      'package/dist/bin/quorate.js': code,
      [`package/deploy/${units}/quorate.conf`]: '',
    };
    writeFileSync(path, await toArchive(files));
    return (await openRelease({ package: { path }, node: {} })).getId('x64');
  };

  const manifest = { name: 'quorate-cluster', version: '0.15.0' };
  t.match(await getReleaseId('a', manifest), /^0\.15\.0-[0-9a-f]{12}$/);
  t.not(await getReleaseId('a', manifest), await getReleaseId('a', manifest, 'changed'));

  t.match(await getReleaseId('a', { name: '@shop/jobs', version: '0.15.0' }), /^0\.15\.0-/);

  // Somebody else's package has the name `quorate` and a command of that name too.
  await t.rejects(getReleaseId('b', { name: 'quorate', version: '1.4.0' }, '', 'other'), {
    message: containing('not a release of Quorate'),
  });
  await t.rejects(getReleaseId('c', { ...manifest, version: '0.14.0' }), {
    message: containing('only release 0.15.0'),
  });
});

t.test("a machine's build is the release if its files and its Node.js are the same", async (t) => {
  const folder = useFolder(t);
  const [path, node] = [join(folder, 'package.tgz'), join(folder, 'node')];
  const manifest = '{"name":"quorate","version":"0.15.0"}';
  writeFileSync(node, 'any');
  writeFileSync(
    path,
    await toArchive({
      'package/package.json': manifest,
      'package/dist/bin/quorate.js': '',
      'package/deploy/systemd/quorate.conf': '',
    }),
  );
  const withPinnedNode = await openRelease({ package: { path }, node: {} });
  const withOwnNode = await openRelease({ package: { path }, node: { x64: node } });

  const hash = (text: string): string => createHash('sha256').update(text).digest('hex');
  const lines = [
    `${hash(manifest)}  package.json\n`,
    `${hash('')}  dist/bin/quorate.js\n`,
    `${hash('')}  deploy/systemd/quorate.conf\n`,
  ];
  const runtime = withOwnNode.getRuntime('x64').id;
  // What a machine reports: the name of its release, a checksum of its files, and its Node.js.
  const build = { release: '0.15.0-aaaa', contents: hash(lines.sort().join('')), runtime };

  t.equal(withOwnNode.matches(build, 'x64'), true);
  t.equal(withOwnNode.matches({ ...build, contents: 'other' }, 'x64'), false);
  t.equal(withOwnNode.matches({ ...build, runtime: 'other' }, 'x64'), false);
  // If the name is equal, the files are not compared.
  t.equal(
    withOwnNode.matches({ ...build, release: withOwnNode.getId('x64'), contents: 'edited' }, 'x64'),
    true,
  );
  // Without `node` in the file, any pinned Node.js will do, but not one that the user had supplied.
  t.equal(withPinnedNode.matches({ ...build, runtime: 'an older pin' }, 'x64'), true);
  t.equal(withPinnedNode.matches({ ...build, release: withOwnNode.getId('x64') }, 'x64'), false);
});

t.test('each dependency is placed where Node.js finds the version that it needs', async (t) => {
  const folder = useFolder(t);
  // The folder of each package, and the names of its dependencies.
  const packages = {
    '.': ['a', 'b'],
    'node_modules/a': ['b', 'c'],
    'node_modules/a/node_modules/b': [],
    'node_modules/b': ['a'],
    'node_modules/c': ['b'],
    'node_modules/unused': [],
  };
  for (const [path, names] of Object.entries(packages)) {
    mkdirSync(join(folder, path), { recursive: true });
    const dependencies = Object.fromEntries(names.map((name) => [name, '*']));
    writeFileSync(join(folder, path, 'package.json'), JSON.stringify({ dependencies }));
  }

  const placed = [...placeDependencies(folder)];
  t.same(
    placed.map(([target]) => target),
    ['node_modules/a', 'node_modules/b', 'node_modules/a/node_modules/b', 'node_modules/c'],
  );
  for (const [target, source] of placed)
    t.equal(relative(realpathSync(folder), source), join(target));
});
