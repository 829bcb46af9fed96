/**
 * Deploys an application and its database behind a real nginx. nginx resolves the name of its
 * upstream only once, so an instance's address must keep working after it is replaced.
 *
 * A "surge" is a rollout that starts the new instance before it stops the old one. The tests build
 * on each other.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { MAX_SPARE_ADDRESSES } from '../../../src/worker/executors/docker/networks/service-addresses.ts';
import { startNetworkCluster } from '../../support/containers/network-cluster.ts';
import { type NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const NGINX = '/usr/sbin/nginx';
const NGINX_CONF = `daemon off; master_process off; user root root; pid /tmp/pid; events {}
http {
  access_log off;
  ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((each) => `${each}_temp_path /tmp;`).join(' ')}
  server { listen 8080; location / { proxy_pass http://app:8000; proxy_connect_timeout 3s; } }
}`;
const PERL = ['/usr/bin/perl', '-MIO::Socket::INET', '-e'];
/** Perl code that opens the listening socket `$s`. */
const listen = (port: number): string =>
  `$SIG{PIPE} = 'IGNORE'; $s = IO::Socket::INET->new(LocalPort => ${port}, Listen => 9) or die;`;
/**
 * A stand-in for a database. It logs each line that begins with `write`, and always answers `row`.
 */
const DB = `${listen(5432)} while ($c = $s->accept) { $_ = <$c>;
  if (/^write/) { open F, '>>/log/writes'; print F; close F } print $c 'row'; close $c }`;
/**
 * A web server that responds with RELEASE and the database's answer, such as `one row`. On SIGTERM
 * it waits for STOP seconds, sends `write` to the database, and exits.
 */
const APP = `sub ask { my $d = IO::Socket::INET->new('db:5432') or exit 1; print $d "@_\\n"; <$d> }
  $SIG{TERM} = sub { select undef, undef, undef, $ENV{STOP}; ask('write'); exit }; ${listen(8000)}
  while ($c = $s->accept) { while (<$c>) { last if /^\\r$/ }
    print $c "HTTP/1.0 200 OK\\r\\n\\r\\n$ENV{RELEASE} ", ask('read'); close $c }`;
/** The image has only a shell, so the programs are mounted. */
const CONTAINER = {
  image: IMAGE,
  mounts: ['/usr', '/lib', '/lib64']
    .filter((path) => existsSync(path))
    .map((path) => ({ source: path, target: path, readOnly: true })),
  shutdownDelay: 0,
  update: { minHealthyTime: 0 },
};

async function checkApplication(t: Test): Promise<void> {
  const { cluster, nodes, startWorker } = await startNetworkCluster(t, 1, [
    '--bind-address',
    '0.0.0.0',
    '--drain-timeout',
    '0s',
  ]);
  const { client } = cluster;
  const [node] = nodes as [NetworkNode];
  const { engine } = node;
  // The node's 127.0.0.1 leads to the manager, so only this lets the engine bind it.
  execFileSync('nsenter', [
    '-t',
    `${engine.pid}`,
    '-n',
    'sh',
    '-c',
    'echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind',
  ]);

  const log = temporary(t);
  const db = {
    ...CONTAINER,
    command: [...PERL, DB],
    mounts: [...CONTAINER.mounts, { source: log, target: '/log' }],
    volumes: [{ name: 'data', target: '/data' }],
    ports: [
      { name: 'sql', static: 5432, bind: 'advertised' as const },
      { name: 'admin', static: 5433, bind: 'loopback' as const },
    ],
  };
  const nginx = {
    ...CONTAINER,
    command: [NGINX, '-e', 'stderr', '-c', '/nginx.conf'],
    files: [
      { target: '/nginx.conf', content: NGINX_CONF },
      { target: '/etc/group', content: 'root:x:0:\n' },
    ],
    ports: [{ name: 'http', static: 8080 }],
    dependsOn: ['app'],
  };

  const settle = (name: string) => client.services.waitFor(`shop.${name}`, { timeout: WAIT_MS });

  /** Deploys the application, which responds with `RELEASE` and takes `STOP` seconds to stop. */
  const release = async (RELEASE: string, more = {}, STOP = '0') => {
    const healthCheck = {
      tcp: true,
      port: 8000,
      interval: '200ms',
      failureThreshold: 100,
    } as const;
    const app = { ...CONTAINER, command: [...PERL, APP], env: { RELEASE, STOP }, healthCheck };
    const services = { db, nginx, app: { ...app, dependsOn: ['db'], ...more } };
    const { changes } = await client.apply({ name: 'shop', services });
    await settle('app');
    return changes;
  };

  const request = (): Promise<string> =>
    fetch(`http://${node.address}:8080`).then((response) => response.text(), String);
  const untilServed = (text: string) =>
    waitFor(text, async () => (await request()) === `${text} row`);
  const findContainer = async (name: string): Promise<string> =>
    engine.docker(
      'ps',
      '-q',
      '--filter',
      `label=quorate.task=${(await client.services.get(`shop.${name}`)).instances[0]?.id}`,
    );

  /**
   * Deploys a release that never becomes healthy. The release `serving` must answer all requests.
   */
  const checkBrokenRelease = async (t: Test, serving: string): Promise<void> => {
    await untilServed(serving);
    const update = { healthyDeadline: '2s', maxFailures: 0 };
    let isOver = false;
    const failed = t
      .rejects(release('broken', { command: ['sleep', '999'], update }), { code: 'rolloutFailed' })
      .finally(() => {
        isOver = true;
      });

    const answers: string[] = [];
    await waitFor('the rollback', async () => {
      answers.push(await request());
      return isOver;
    });
    await failed;
    t.same([...new Set(answers)], [`${serving} row`], `all ${answers.length} requests succeed`);

    // The rest only prints details of a failure.
    if (t.passing()) return;
    const positions = answers.flatMap((answer, index) =>
      answer === `${serving} row` ? [] : index,
    );
    const app = await cluster.cli('services', 'shop.app');
    const proxy = await cluster.cli('services', 'logs', 'shop.nginx', '--tail', '5');
    process.stderr.write(
      `failed requests: ${positions}\n${app.stdout}${proxy.stdout}${proxy.stderr}`,
    );
  };

  await t.test('only the port of nginx is open on every interface', async (t) => {
    t.match(
      (await release('one')).flatMap(({ notes = [], warnings = [] }) => [...notes, ...warnings]),
      [{ code: 'volumeNotBackedUp' }, { code: 'portPublic', text: /tcp\/8080/ }],
    );
    t.same(
      engine
        .docker('port', await findContainer('db'))
        .split('\n')
        .sort(),
      [`5432/tcp -> ${node.address}:5432`, '5433/tcp -> 127.0.0.1:5433'],
    );
    // Podman holds a connection that arrives before the container has started, and never answers it.
    await settle('nginx');
    await untilServed('one');
    // `controlAddress` is on the node's second interface, which it does not advertise.
    t.equal((await fetch(`http://${node.controlAddress}:8080`)).status, 200);
    await t.rejects(fetch(`http://${node.controlAddress}:5432`), {
      cause: { code: 'ECONNREFUSED' },
    });
  });

  await t.test('of three surges, the broken one fails no request', async (t) => {
    await release('two');
    await checkBrokenRelease(t, 'two');
    await release('three');
    await untilServed('three');
  });

  await t.test(
    'a broken release fails no request at the limit of spare addresses either',
    async (t) => {
      for (let count = 1; count < MAX_SPARE_ADDRESSES; count++) await release(`${count}`);
      // nginx now looks up an instance that has started with an address of the engine.
      await client.services.restart('shop.nginx');
      await settle('nginx');
      await release('four');
      await checkBrokenRelease(t, 'four');

      // Count the container's own IP addresses in the kernel's routing table, except loopback.
      const routes = engine.docker('exec', await findContainer('app'), 'cat', '/proc/net/fib_trie');
      const addresses = new Set(routes.match(/ (?!127)[\d.]+(?=\n\s+\/32 host LOCAL)/g));
      t.equal(addresses.size, MAX_SPARE_ADDRESSES + 3, "with those of a surge, and the engine's");
    },
  );

  await t.test('a cached address works after a crash', async () => {
    await release('five', { dependsOn: [] }, '1');
    await untilServed('five');
    engine.docker('kill', await findContainer('app'));
    await untilServed('five');
  });

  const writes = join(log, 'writes');
  await t.test('at a shutdown, the last write finds its database', async (t) => {
    // This restores dependsOn without replacing the instance, which has started without it.
    await release('five', {}, '1');
    rmSync(writes);
    t.equal(await node.stopWorker('SIGINT'), 0);
    t.equal(readFileSync(writes, 'utf8'), 'write\n');

    await startWorker(node);
    for (const name of ['db', 'app']) await settle(name);
  });

  await t.test('an exact id wins', async (t) => {
    await client.services.upsert('db', { image: IMAGE, replicas: 0 });
    t.match(await cluster.cli('services', 'db'), { stdout: /^service +db$/m });
    await client.services.delete('db');
  });

  await t.test('a removal also stops the database last, and keeps the volumes', async (t) => {
    // The application has three services, no schedule and one volume.
    t.match(await cluster.cli('applications'), { stdout: /^shop +3 +0 +1$/m });

    rmSync(writes);
    t.match(await cluster.cli('applications', 'delete', 'shop'), {
      code: 0,
      stdout: /volumes delete shop.data/,
    });
    await waitFor('the removal', async () => (await client.services.list()).length === 0);
    t.equal(readFileSync(writes, 'utf8'), 'write\n');
    t.same(await client.applications.list(), [
      { name: 'shop', services: [], schedules: [], volumes: ['shop.data'] },
    ]);
    await t.rejects(client.applications.delete('shob'), { code: 'applicationNotFound' });
  });

  await t.test('nginx reaches two replicas after each deploy, and a crash', async () => {
    // This server adds its host name to the response, which tells the two replicas apart.
    const script = `${listen(8000)} while ($c = $s->accept) { while (<$c>) { last if /^\\r$/ }
      print $c "HTTP/1.0 200 OK\\r\\n\\r\\n$ENV{RELEASE} $ENV{HOSTNAME}"; close $c }`;
    const healthCheck = {
      tcp: true,
      port: 8000,
      interval: '200ms',
      failureThreshold: 100,
    } as const;
    const deploy = async (RELEASE: string, others: object): Promise<void> => {
      const app = {
        ...CONTAINER,
        command: [...PERL, script],
        env: { RELEASE },
        replicas: 2,
        healthCheck,
      };
      await client.apply({ name: 'shop', singleNode: true, services: { app, ...others } });
      for (const name of ['app', ...Object.keys(others)]) await settle(name);
    };

    const untilBothServe = (release: string) => {
      const answers = new Set<string>();
      const look = async () =>
        [...answers.add(await request())].filter((answer) => answer.startsWith(release)).length > 1;
      return waitFor('both replicas', look, () => [...answers].join());
    };

    await deploy('one', {});
    for (const release of ['one', 'two', 'three']) {
      await deploy(release, { nginx });
      await untilBothServe(release);
    }

    engine.docker('kill', await findContainer('app'));
    await untilBothServe('three');
  });
}

const missing = PrivateEngine.missing() ?? (existsSync(NGINX) ? null : 'nginx is not installed');
// The file runs itself again in a network namespace, and only that second run has the tests.
if (missing !== null || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test('an application behind nginx', { skip: missing ?? false, timeout: 0 }, checkApplication);
