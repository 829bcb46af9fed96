import { getVersion, type Service } from '../../../src/model/service.ts';
import type { ServiceRoute } from '../../../src/model/services/route.ts';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../support/manager/virtual-cluster.ts';
import { callerOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const SHOP = { host: 'shop.example' };
const RULE = 'Host(`shop.example`)';

const web = (route: ServiceRoute, more: ServiceDefinition = {}) =>
  ({ command: ['serve'], ports: ['http'], route, ...more }) as ServiceDefinition;

const getRouters = async (cluster: ServiceCluster, context = {}) =>
  (await cluster.call('getTraefikConfig', {}, context)).http?.routers ?? {};

const listRouted = async (cluster: ServiceCluster) => Object.keys(await getRouters(cluster));

const listWarnings = (item?: { warnings?: { code: string }[] }) =>
  (item?.warnings ?? []).map(({ code }) => code);

t.test('the service that had a route first keeps it', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  // The copy is the older service, and its id sorts first.
  await cluster.deploy('copy', web({ host: 'staging.example' }));
  await cluster.deploy('live', web(SHOP));
  const { changes } = await cluster.apply('copy', web(SHOP));
  t.match(changes[0]?.warnings, [
    { code: 'routeConflict', text: /shop\.example.*because service live has had/ },
  ]);

  // `live` keeps its claim through more releases than it stores versions, through a failed update
  // to another host, and without replicas.
  for (let release = 0; release < 12; release++)
    await cluster.deploy('live', web(SHOP, { command: ['serve', `${release}`] }));
  await cluster.apply('live', web({ host: 'typo.example' }, { command: ['crash'] }));
  await cluster.until('live', ({ rollout }) => rollout.state === 'rolledBack');
  await cluster.scale('live', 0);
  t.ok(cluster.state.services.byId.get('live')?.routeClaims);

  t.same(await listRouted(cluster), ['live']);
  t.same(listWarnings(await cluster.get('copy')), ['routeConflict']);
  t.same(listWarnings(await cluster.get('live')), []);

  await cluster.scale('copy', 2);
  await cluster.scale('live', 1);
  await cluster.restartManager();
  t.same(await listRouted(cluster), ['live']);
});

t.test('a route that was given up does not come back with a rollback', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('old', web(SHOP));
  await cluster.deploy('successor', web(SHOP));
  await cluster.deploy('old', web({ host: 'archive.example' }));
  t.same(await listRouted(cluster), ['old', 'successor']);

  await cluster.rollback('old');
  t.same(await listRouted(cluster), ['successor']);
});

t.test('a renamed service gets the route when the old one is pruned', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const apply = async (name: string, query = {}) => {
    const body = { name: 'shop', services: { [name]: web(SHOP) } };
    return listWarnings((await cluster.call('apply', { body, query })).changes[0]);
  };

  t.same(await apply('old'), []);
  await cluster.settle('shop.old');

  t.same(await apply('web', { dryRun: 'true' }), ['routeConflict']);
  t.same(await apply('web'), ['routeConflict']);
  await cluster.settle('shop.web');
  t.same(await listRouted(cluster), ['shop.old']);

  // The route moves while the old instance is still stopping.
  cluster.holdsStops = true;
  t.same(await apply('web', { prune: 'true' }), []);
  t.same(listWarnings(await cluster.get('shop.web')), []);
  await cluster.until('shop.old', ({ instances }) => instances[0]?.state === 'stopping');
  t.same(await listRouted(cluster), ['shop.web']);
});

t.test('a team is not told the name of the other service', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('secret-project', web(SHOP));
  await cluster.deploy('team', web(SHOP));

  const view = await cluster.call(
    'getService',
    { params: { id: 'team' } },
    callerOf('read', ['team']),
  );
  t.match(view.warnings, [{ code: 'routeConflict', text: /a service of another team/ }]);
  t.notMatch(JSON.stringify(view), /secret-project/);

  const ownProxy = callerOf('metrics', ['team']);
  t.same(
    Object.keys(await getRouters(cluster, ownProxy)),
    ['team'],
    'its own proxy has no conflict',
  );
});

const shopOn = (...entryPoints: string[]): ServiceRoute => ({ ...SHOP, entryPoints });

/** Traefik's default priority is the length of the rule, so this router loses to `RULE`. */
const LOWER_PRIORITY = { rule: RULE, priority: RULE.length - 1 };

/** The older route, the newer route, the routers of the newer route, and whether it is warned. */
const PAIRS: [ServiceRoute, ServiceRoute, Record<string, object>, boolean][] = [
  [SHOP, { ...SHOP, pathPrefix: '/a' }, { b: { rule: `${RULE} && PathPrefix(\`/a\`)` } }, false],
  [{ pathPrefix: '/a' }, { pathPrefix: '/a' }, {}, true],
  [shopOn('web'), shopOn('admin'), { b: { rule: RULE, entryPoints: ['admin'] } }, false],
  [shopOn('web'), shopOn('web', 'admin'), { b: { rule: RULE, entryPoints: ['admin'] } }, true],
  [SHOP, shopOn('admin'), { b: { ...LOWER_PRIORITY, entryPoints: ['admin'] } }, false],
  [SHOP, shopOn('websecure'), { b: { ...LOWER_PRIORITY, entryPoints: ['websecure'] } }, true],
  [shopOn('websecure'), SHOP, { b: LOWER_PRIORITY }, true],
  [SHOP, { ...SHOP, tls: {} }, { b: { ...LOWER_PRIORITY, tls: {} } }, true],
  [SHOP, { hosts: ['shop.example', 'b'] }, { 'b:b': { rule: 'Host(`b`)' } }, true],
  [SHOP, { rule: 'Host("Shop.example") ||\nHost(`b`)' }, { 'b:2': { rule: 'Host(`b`)' } }, true],
  [{ rule: '(PathPrefix(`/a`) && Host(`b`))' }, { host: 'b', pathPrefix: '/a' }, {}, true],
  [{ rule: 'Path(`/a`) && !Method(`GET`)' }, { rule: 'Path(`/a`)&&!Method(`GET`)' }, {}, true],
  [SHOP, { rule: `!${RULE}` }, { b: { rule: `!${RULE}` } }, false],
];

t.test('services share a host by path or entry point, and lose only what is taken', async (t) => {
  for (const [older, newer, expected, isWarned] of PAIRS) {
    const cluster = await ServiceCluster.withWorkers(0);
    await cluster.apply('z', web(older));
    const { z: before } = await getRouters(cluster);

    const { changes } = await cluster.apply('b', web(newer));
    // The newer service is `b`. If it has several routers, their names have a suffix.
    const newerRouters = Object.entries(expected).map(([name, router]) => [
      name,
      { ...router, service: 'b' },
    ]);
    const story = JSON.stringify([older, newer]);
    t.same(await getRouters(cluster), { ...Object.fromEntries(newerRouters), z: before }, story);
    for (const item of [changes[0], await cluster.get('b')])
      t.same(listWarnings(item), isWarned ? ['routeConflict'] : [], story);
  }
});

t.test('an older service does not take a host by moving to its entry point', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.apply('admin', web(shopOn('internal')));
  await cluster.apply('live', web(SHOP));

  await cluster.apply('admin', web(SHOP));
  t.same(await listRouted(cluster), ['live']);
});

t.test('each of several hosts gets a router', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const route = { hosts: ['a', 'b'], pathPrefix: '/x', middlewares: ['login@file'] };
  await cluster.apply('api', web(route));

  const common = { middlewares: ['login@file'], service: 'api' };
  t.same(await getRouters(cluster), {
    'api:a': { ...common, rule: 'Host(`a`) && PathPrefix(`/x`)' },
    'api:b': { ...common, rule: 'Host(`b`) && PathPrefix(`/x`)' },
  });

  for (const wrong of [{ host: 'c' }, { rule: RULE }, { hosts: ['a', 'a'] }])
    await t.rejects(cluster.apply('api', web({ ...route, ...wrong })), { code: 'invalidRequest' });
});

/** A soft hyphen, as it comes with a name that was copied from a web page. */
const INVISIBLE = '\u00ad';

t.test('an unprintable character is refused in every text of a route', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const text = `log${INVISIBLE}in`;
  for (const [route, path] of [
    [{ rule: `Path(\`/${text}\`)` }, ['rule']],
    [{ ...SHOP, middlewares: ['first', text] }, ['middlewares', 1]],
    [shopOn(text), ['entryPoints', 0]],
    [{ ...SHOP, tls: { certResolver: text } }, ['tls', 'certResolver']],
  ] as const)
    await t.rejects(cluster.apply('api', web(route)), {
      code: 'invalidRequest',
      path: ['services', 'api', 'route', ...path],
      message: /U\+00AD/,
    });

  await cluster.apply(
    'api',
    web({ rule: 'Path(`/café`) ||\n\tPath(`/b`)\n', middlewares: ['é@file'] }),
  );
  t.same(await listRouted(cluster), ['api']);
});

t.test('a stored route that is invalid is left out', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.apply('old', web(SHOP));
  await cluster.apply('other', web({ host: 'other.example' }));

  // The API would refuse this route, so write it to the log directly.
  const { settings, template } = getVersion(cluster.state.services.byId.get('old') as Service);
  const route = { ...SHOP, middlewares: [`login${INVISIBLE}`] };
  const command = { settings: { ...settings, route }, template, tokenId: '' };
  await cluster.sim.wait(
    cluster.sim.leader.replica.propose([{ type: 'upsertService', ...command }], 1),
  );

  t.same(await listRouted(cluster), ['other']);
  t.match((await cluster.get('old')).warnings, [{ code: 'routeInvalid', text: /middlewares\.0/ }]);
});

/** A cluster with one route. `poll` acts as a proxy, and `hasAlert` looks for `proxySilent`. */
async function openWithRoute(managers: number) {
  const sim = await VirtualCluster.open({ managers });
  const apply = () => {
    const body = { services: { api: web(SHOP, { replicas: 0 }) } };
    return sim.wait(sim.call(sim.leader, 'apply', { body }));
  };
  await apply();

  const poll = (manager: VirtualManager, role: 'metrics' | 'admin' = 'metrics') =>
    sim.wait(sim.call(manager, 'getTraefikConfig', {}, callerOf(role)));
  const hasAlert = async (context = {}) => {
    const { alerts } = await sim.wait(sim.call(sim.leader, 'getAlerts', {}, context));
    return alerts.some(({ code }) => code === 'proxySilent');
  };
  return { sim, apply, poll, hasAlert };
}

t.test('a cluster that has never had a proxy gets no alert', async (t) => {
  const { sim, poll, hasAlert } = await openWithRoute(1);
  // A caller counts as a proxy if it has the role `metrics`, or after three polls. The alert comes
  // after 60 s of silence.
  await poll(sim.leader, 'admin');
  await sim.elapse(70_000);
  t.equal(await hasAlert(), false, 'a person has looked at the list');

  for (let count = 0; count < 3; count++) await poll(sim.leader, 'admin');
  await sim.elapse(70_000);
  t.equal(await hasAlert(), true, 'a proxy has polled with another role');

  await sim.wait(sim.call(sim.leader, 'removeService', { params: { id: 'api' } }));
  await sim.elapse(1000);
  t.equal(await hasAlert(), false, 'no service has a route');
});

t.test('a silent proxy raises an alert, and an outage of the managers does not', async (t) => {
  const { sim, apply, poll, hasAlert } = await openWithRoute(3);
  for (let round = 0; round < 4; round++) {
    await poll(sim.followers[0] as VirtualManager);
    await sim.elapse(20_000);
    t.equal(await hasAlert(), false, 'the leader knows of the polls at a follower');
  }

  // The 60 s of silence begin again when the managers are back.
  for (const manager of sim.managers) sim.crash(manager);
  await sim.elapse(120_000);
  for (const manager of sim.managers) await sim.wait(sim.boot(manager));
  await sim.until(() => sim.leading !== null, 'there is a leader');
  await sim.elapse(50_000);
  t.equal(await hasAlert(), false);

  await sim.elapse(15_000);
  t.equal(await hasAlert(), true, 'the cluster remembers that it has had a proxy');
  t.equal(await hasAlert(callerOf('read', ['api'])), true);
  t.equal(await hasAlert(callerOf('read', ['other'])), false);
  t.same(listWarnings((await apply()).changes[0]), ['proxySilent']);

  await poll(sim.followers[1] as VirtualManager);
  await sim.elapse(2000);
  t.equal(await hasAlert(), false);
});

t.test('a single manager with default settings remembers its proxy after a restart', async (t) => {
  const { sim, poll, hasAlert } = await openWithRoute(1);
  const { leader } = sim;
  await poll(leader);
  await sim.until(() => leader.replica.state.settings.hasProxy === true, 'the proxy is known');

  // Without this write, the manager would learn of the proxy again from its log.
  await sim.wait(leader.replica.flush());
  sim.crash(leader);
  await sim.wait(sim.boot(leader));

  await sim.elapse(70_000);
  t.equal(await hasAlert(), true);
});

const SHOP_ROOT = { ...SHOP, pathPrefix: '/' };

t.test('the path prefix / does not take a site from an older service', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  await cluster.deploy('live', web(SHOP));

  for (const route of [SHOP_ROOT, { rule: `${RULE} && PathPrefix(\`/\`)` }]) {
    t.same(listWarnings((await cluster.apply('copy', web(route))).changes[0]), ['routeConflict']);
    await cluster.settle('copy');
    t.same(await listRouted(cluster), ['live']);
  }

  for (const route of [SHOP_ROOT, SHOP]) {
    t.same(listWarnings((await cluster.apply('live', web(route))).changes[0]), []);
    await cluster.settle('live');
    t.same(await listRouted(cluster), ['live'], 'adding or removing the prefix keeps the age');
  }

  await cluster.deploy('copy', web({ ...SHOP_ROOT, entryPoints: ['websecure'] }));
  t.match((await getRouters(cluster))['copy'], { priority: RULE.length - 1 });

  // A prefix without a host is no conflict, and no service conflicts with itself.
  await cluster.deploy('fallback', web({ pathPrefix: '/' }));
  await cluster.deploy(
    'twice',
    web({ rule: 'Host(`a.example`) || Host(`a.example`) && PathPrefix(`/`)' }),
  );
  for (const id of ['fallback', 'twice']) t.same(listWarnings(await cluster.get(id)), [], id);
});
