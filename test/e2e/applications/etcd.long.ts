/** examples/etcd.yaml with a real etcd on three nodes. An update of all members keeps the quorum. */
import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { startNetworkCluster } from '../../support/containers/network-cluster.ts';
import { type NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.setTimeout(0);

const ETCD = spawnSync('sh', ['-c', 'command -v etcd'], { encoding: 'utf8' }).stdout.trim();
const FILE = readFileSync(join(packageRoot(), 'examples/etcd.yaml'), 'utf8');
const POLL_MS = 100;

/** Returns the archive of an image that has etcd, and no shell. */
function packImage(folder: string): string {
  const libraries = spawnSync('ldd', [ETCD], { encoding: 'utf8' }).stdout.match(/\/\S+/g) ?? [];
  // Like the official image. Without this file, Go before 1.16 asks DNS before /etc/hosts.
  writeFileSync(join(folder, 'nsswitch.conf'), 'hosts: files dns\n');
  const contents = ['--transform=s,^nsswitch,etc/&,', 'nsswitch.conf', ETCD, ...libraries];
  execFileSync('tar', ['-chf', 'image.tar', ...contents], { cwd: folder, stdio: 'pipe' });
  return join(folder, 'image.tar');
}

/** Calls etcd's JSON gateway. Resolves with null unless that succeeds. */
const call = <Reply>({ address }: NetworkNode, path: string, body: object = {}) =>
  fetch(`http://${address}:2379/v3/${path}`, {
    method: 'POST',
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(10_000),
  })
    .then(async (response) => (response.ok ? ((await response.json()) as Reply) : null))
    .catch(() => null);

async function checkEtcd(t: Test): Promise<void> {
  t.notMatch(FILE.replaceAll('0.0.0.0', ''), /\d+\.\d+\.\d+\.\d+/, 'the file names no machine');
  const { nodes, apply } = await startNetworkCluster(t, 3);
  const archive = packImage(temporary(t));
  for (const { engine } of nodes)
    for (const tag of [1, 2])
      engine.docker('import', '-c', `ENV PATH=${dirname(ETCD)} TAG=${tag}`, archive, `etcd:${tag}`);
  const release = (tag: number) => apply(FILE.replace(/\$\{IMAGE\}/, `etcd:${tag}`));

  await release(1);
  type Members = { members: { peerURLs: string[]; clientURLs: string[] }[] };
  const { members = [] } =
    (await call<Members>(nodes[0] as NetworkNode, 'cluster/member/list')) ?? {};
  t.same(
    members.flatMap(({ peerURLs }) => peerURLs).sort(),
    ['one', 'three', 'two'].map((name) => `http://${name}:2380`),
  );
  t.same(
    members.flatMap(({ clientURLs }) => clientURLs).sort(),
    nodes.map(({ address }) => `http://${address}:2379`).sort(),
  );

  // During the update, one loop counts the members that are down, and another writes keys.
  const acknowledged: string[] = [];
  const wasDown = new Set<NetworkNode>();
  let [isUpdating, mostDown, refused] = [true, 0, 0];

  const watch = async (): Promise<void> => {
    for (; isUpdating; await sleep(systemClock, POLL_MS)) {
      const replies = await Promise.all(nodes.map((node) => call(node, 'maintenance/status')));
      const down = nodes.filter((_, index) => replies[index] === null);
      for (const node of down) wasDown.add(node);
      mostDown = Math.max(mostDown, down.length);
    }
  };

  // Like a client of etcd, it tries the next member if one fails.
  const put = async (key: string): Promise<boolean> => {
    for (const node of nodes) if (await call(node, 'kv/put', { key })) return true;
    return false;
  };

  const write = async (): Promise<void> => {
    for (let count = 0; isUpdating; await sleep(systemClock, POLL_MS)) {
      const key = btoa(`key-${count++}`);
      if (await put(key)) acknowledged.push(key);
      else refused++;
    }
  };

  const update = release(2).finally(() => {
    isUpdating = false;
  });
  await Promise.all([update, watch(), write()]);
  t.comment(`${acknowledged.length} writes during the update`);
  t.same({ mostDown, replaced: wasDown.size, refused }, { mostDown: 1, replaced: 3, refused: 0 });

  // Every member runs the new image, and has every acknowledged key.
  for (const node of nodes) {
    const container = node.engine.docker('ps', '--quiet');
    t.equal(
      node.engine.docker('inspect', '--format', '{{.Image}}', container),
      node.engine.docker('inspect', '--format', '{{.Id}}', 'etcd:2'),
    );
    // `.` follows `-` in ASCII, so this range has all keys that begin with `key-`.
    const range = { key: btoa('key-'), range_end: btoa('key.') };
    const stored = await call<{ kvs: { key: string }[] }>(node, 'kv/range', range);
    t.same(stored?.kvs.map(({ key }) => key).sort(), acknowledged.sort());
  }
}

const missing = ETCD === '' ? 'etcd is not installed' : PrivateEngine.missing();
// The file runs itself again in a private network, and only that second run has the test.
if (missing !== null || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test(
    'etcd keeps its quorum through an update',
    { skip: missing ?? false, timeout: 0 },
    checkEtcd,
  );
