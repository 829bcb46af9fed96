/** The networks and host names of applications, on two nodes with real engines and firewalls. */
import { existsSync } from 'node:fs';
import { startNetworkCluster } from '../../support/containers/network-cluster.ts';
import { type NetworkNode, rerunInOwnNetwork } from '../../support/containers/network-node.ts';
import { ENGINE, IMAGE, PrivateEngine } from '../../support/containers/private-engine.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const PERL = ['/usr/bin/perl', '-MIO::Socket::INET', '-e'];
/** A command that answers each connection with `text` and the name of its node. */
const serve = (port: number, text: string): string[] => [
  ...PERL,
  `$SIG{PIPE} = 'IGNORE'; $s = IO::Socket::INET->new(LocalPort => ${port}, Listen => 9) or die;
   while ($c = $s->accept) { print $c "${text} on $ENV{QUORATE_NODE_ID}"; close $c }`,
];
/** A command that connects to an address, and prints the answer. */
const ask = (address: string): string[] => [
  ...PERL,
  `$s = IO::Socket::INET->new(PeerAddr => '${address}', Timeout => 1) or print('no answer'), exit 1; print <$s>`,
];
/** The image has only a shell, so Perl is mounted. */
const CONTAINER = {
  image: IMAGE,
  mounts: ['/usr', '/lib', '/lib64']
    .filter((path) => existsSync(path))
    .map((path) => ({ source: path, target: path, readOnly: true })),
};
const on = ({ name }: NetworkNode) => ({
  constraints: [{ label: 'node.id', operator: 'in' as const, values: [name] }],
});
const service = (node: NetworkNode, command: string[], rest: object = {}) => ({
  ...CONTAINER,
  ...on(node),
  command,
  user: 'worker',
  shutdownDelay: 0,
  update: { minHealthyTime: 0 },
  ...rest,
});

async function checkNetworks(t: Test): Promise<void> {
  const { cluster, nodes, startWorker, apply } = await startNetworkCluster(t, 2);
  const { client } = cluster;
  const [here, there] = nodes as [NetworkNode, NetworkNode];
  const { engine } = here;

  const findContainer = async (id: string): Promise<string> => {
    const [instance] = (await client.services.get(id)).instances;
    return engine.docker('ps', '-q', '--filter', `label=quorate.task=${instance?.id}`);
  };
  const askFrom = (container: string, address: string): string =>
    engine.docker('exec', container, 'sh', '-c', '"$@" || true', 'sh', ...ask(address));
  const listNetworks = ({ engine }: NetworkNode, format = '{{.Name}}'): string[] =>
    engine
      .docker('network', 'ls', '--filter', 'label=quorate.application', '--format', format)
      .match(/\S+/g) ?? [];
  const runJob = async (node: NetworkNode, run: object) => {
    const task = {
      run: { type: 'container' as const, ...CONTAINER, ...run },
      ...on(node),
      maxAttempts: 1,
    };
    return (await client.waitFor((await client.submit(task)).id)).result;
  };

  const listAlerted = async () =>
    (await client.cluster.getOverview()).alerts.flatMap(({ code, subject }) =>
      code === 'firewallMissing' ? subject : [],
    );
  const applyFile = (name: string, services: object, rest: object = {}) =>
    apply(JSON.stringify({ name, services, ...rest }));
  const database = (name: string) =>
    service(here, serve(5432, name), { healthCheck: { tcp: true, port: 5432 } });
  const cache = (node: NetworkNode) =>
    service(node, serve(6379, 'cache'), { ports: [{ name: 'tcp', static: 6379 }] });

  // The subtests run in order on two applications, shop and blog, which each have a service `db`.
  const task = { run: { type: 'container', ...CONTAINER, command: ask('db:5432') }, ...on(here) };
  const app = { dependsOn: ['db'], beforeRollout: { command: ask('db:5432') } };
  await Promise.all([
    applyFile(
      'shop',
      { db: database('shop'), app: service(here, ['sleep', '999'], app) },
      { schedules: { dump: { every: '1d', task } } },
    ),
    applyFile('blog', { db: database('blog') }),
  ]);
  const [shopContainer, blogContainer] = [
    await findContainer('shop.app'),
    await findContainer('blog.db'),
  ];
  const untilAnswer = (address: string, answer: string) =>
    waitFor(
      answer,
      () => askFrom(shopContainer, address) === answer,
      () => askFrom(shopContainer, address),
    );

  await t.test('each application has its own db, also for migrations and schedules', async (t) => {
    t.equal(askFrom(shopContainer, 'db:5432'), `shop on ${here.name}`);
    t.equal(askFrom(blogContainer, 'db:5432'), `blog on ${here.name}`);
    t.equal(askFrom(blogContainer, 'localhost:5432'), `blog on ${here.name}`);
    t.equal(
      askFrom(blogContainer, `${blogContainer}:5432`),
      `blog on ${here.name}`,
      "the container's own host name",
    );
    const { id } = await client.schedules.run('shop.dump');
    t.equal((await client.waitFor(id)).result?.output, `shop on ${here.name}`);
  });

  await t.test('no other container reaches a private port, or joins the network', async (t) => {
    const format = '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}';
    const address = `${engine.docker('inspect', '-f', format, blogContainer)}:5432`;
    t.equal(askFrom(blogContainer, address), `blog on ${here.name}`);
    t.equal(askFrom(shopContainer, address), 'no answer');
    t.equal(askFrom(shopContainer, `${here.address}:5432`), 'no answer');

    await t.test('nor does a plain task', async (t) => {
      t.match(await runJob(here, { command: ask(address) }), { output: 'no answer' });
    });

    // A task names one of the networks, first by its name and then by its id.
    for (const network of listNetworks(here, '{{.Name}} {{.ID}}').slice(0, 2))
      t.match(await runJob(here, { network }), {
        error: /^networkNotAllowed: .* belongs to an app/,
      });
    t.same(await listAlerted(), []);
  });

  await t.test('a name follows its service across nodes, in a running container', async (t) => {
    await applyFile('shop', { cache: cache(there) });
    await untilAnswer('cache:6379', `cache on ${there.name}`);
    t.notMatch(engine.docker('exec', blogContainer, 'cat', '/etc/hosts'), /cache/);

    await here.stopWorker('SIGKILL');
    await startWorker(here);
    t.equal(askFrom(shopContainer, 'cache:6379'), `cache on ${there.name}`);

    await applyFile('shop', { cache: cache(here) });
    await untilAnswer('cache:6379', `cache on ${here.name}`);
    t.equal(await findContainer('shop.app'), shopContainer);

    await t.test('other applications reach it', async (t) => {
      t.equal(askFrom(blogContainer, `${here.address}:6379`), `cache on ${here.name}`);
      t.match(await runJob(here, { command: ask(`${here.address}:6379`) }), { exitCode: 0 });
    });

    await waitFor('the removal of the unused network', () => listNetworks(there).length === 0);
    t.equal(listNetworks(here).length, 2);
  });

  await t.test(
    'a replacement has the IP address and the host name of its predecessor',
    async (t) => {
      const format =
        '{{.Config.Hostname}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}';
      const release = async (text: string) => {
        const queue = { ...database(text), volumes: [{ name: 'data', target: '/data' }] };
        const api = { ...database(text), hostname: 'backend', constraints: [] };
        await applyFile('blog', { queue, api }, { singleNode: true });
        const ids = [await findContainer('blog.queue'), await findContainer('blog.api')];
        return engine.docker('inspect', '-f', format, ...ids).split(/\s/);
      };

      const before = await release('one');
      t.match(before, ['queue', /^\d/, 'backend', /^\d/]);
      t.same(await release('two'), before);
      for (const host of before)
        t.equal(askFrom(blogContainer, `${host}:5432`), `two on ${here.name}`);
    },
  );

  await t.test('a name leads to healthy instances, and its old addresses stay', async (t) => {
    const healthCheck = { command: ['sh', '-c', '[ -e /dev/shm/ready ]'], interval: '300ms' };
    const update = { minHealthyTime: 0 };
    /** Deploys a version of `api`, whose instance becomes healthy only when `finish` is called. */
    const release = async (text: string) => {
      const list = () => engine.docker('ps', '-q').split('\n');
      const before = list();
      const api = service(here, serve(8000, text), { healthCheck, update });
      const applied = applyFile('shop', { api });
      const id = await waitFor('its container', () => list().find((id) => !before.includes(id)));
      await waitFor('its port', () => askFrom(id, 'localhost:8000').startsWith(text));
      const finish = (): Promise<void> => {
        engine.docker('exec', id, 'sh', '-c', ': > /dev/shm/ready');
        return applied;
      };
      const format = '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}';
      return { id, finish, address: engine.docker('inspect', '-f', format, id) };
    };
    /** How many addresses `api` has in a container. Perl returns four other fields before them. */
    const countAddresses = (id: string): string =>
      engine.docker('exec', id, ...PERL, '@found = gethostbyname "api"; print @found - 4');

    const first = await release('one');
    t.equal(askFrom(shopContainer, 'api:8000'), `one on ${here.name}`, 'none is healthy');
    await first.finish();

    const second = await release('two');
    t.same(
      [countAddresses(shopContainer), askFrom(shopContainer, 'api:8000')],
      ['1', `one on ${here.name}`],
    );
    t.equal(countAddresses(second.id), '2', 'it finds itself');
    await second.finish();
    await untilAnswer('api:8000', `two on ${here.name}`);

    // A client that has looked the name up only once still uses the address of an earlier instance.
    await untilAnswer(`${first.address}:8000`, `two on ${here.name}`);
    await here.stopWorker('SIGKILL');
    await startWorker(here);
    const third = await release('three');
    t.equal(
      askFrom(shopContainer, `${first.address}:8000`),
      `two on ${here.name}`,
      'it is not taken back',
    );
    t.equal(
      askFrom(second.id, `${third.address}:8000`),
      `three on ${here.name}`,
      'only the new instance has its address',
    );
    await third.finish();
    for (const { address } of [first, second])
      await untilAnswer(`${address}:8000`, `three on ${here.name}`);
  });

  await t.test('an engine without a free subnet says so', async (t) => {
    // An engine takes no subnet that overlaps one of its networks, or a route.
    const pools =
      ENGINE === 'podman'
        ? ['10.89.0.0/16', '10.90.0.0/15', '10.92.0.0/14', '10.96.0.0/11', '10.128.0.0/9']
        : ['172.18.0.0/15', '172.20.0.0/14', '172.24.0.0/13', '192.168.0.0/16'];
    const taken = pools.map((subnet, index) =>
      there.engine.docker('network', 'create', '--subnet', subnet, `taken${index}`),
    );
    await t.rejects(applyFile('wiki', { web: service(there, ['sleep', '999']) }), {
      message: /networkMissing: .* application wiki: it has no subnet left/,
    });
    there.engine.docker('network', 'rm', ...taken);
  });

  await t.test('a worker reports an engine without a firewall', async (t) => {
    await there.stopWorker('SIGKILL');
    await there.engine.end('SIGTERM');
    there.engine.hasFirewall = false;
    there.engine.podmanFirewall = 'none';
    await there.engine.begin();
    await startWorker(there);

    await applyFile('docs', { web: service(there, ['sleep', '999']) });
    await waitFor('the alert', async () => (await listAlerted()).length > 0);
    t.same(await listAlerted(), [there.name]);
  });
}

const missing = PrivateEngine.missing();
// The file runs itself again in a private network, and only that second run has the test.
if (missing !== null || !(await rerunInOwnNetwork(import.meta.filename)))
  t.test('the networks of applications', { skip: missing ?? false, timeout: 0 }, checkNetworks);
