/** What a caller may do with services, beyond the role that a route requires. */
import type { Replica } from '../../../../src/manager/replica/replica.ts';
import {
  checkNewServiceId,
  checkSideEffects,
  checkVersionRights,
  listVisibleServices,
  requireVisibleService,
} from '../../../../src/manager/services/rights.ts';
import { ANONYMOUS, type Caller } from '../../../../src/manager/shared/roles.ts';
import type { CommandOf } from '../../../../src/model/command.ts';
import type { Service, ServiceVersion } from '../../../../src/model/service.ts';
import { program, putService, Story } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const UNLIMITED: Caller = { ...ANONYMOUS, role: 'execute' };
const LIMITED: Caller = { ...UNLIMITED, queues: ['shop.*'] };
const DENIED = { code: 'permissionDenied' };

const toReplica = ({ state }: Story) => ({ state }) as Replica;

t.test('a team sees only the services in its queues, and creates only its own ids', async (t) => {
  const cluster = new Story();
  cluster.accepts(
    putService('shop.web'),
    putService('bank'),
    putService('db', { queue: 'shop.db' }),
  );
  const replica = toReplica(cluster);
  const listIds = (caller: Caller | null) =>
    listVisibleServices(replica, caller).map(({ id }) => id);

  t.same(listIds(null), ['bank', 'db', 'shop.web']);
  t.same(listIds(LIMITED), ['db', 'shop.web']);
  t.equal(requireVisibleService(replica, 'db', LIMITED).id, 'db');
  for (const id of ['bank', 'shop.unknown'])
    t.throws(() => requireVisibleService(replica, id, LIMITED), { code: 'serviceNotFound' });

  const create = (id: string, caller: Caller | null) => () =>
    checkNewServiceId(cluster.state, id, caller);
  t.throws(create('cache', LIMITED), DENIED);
  t.doesNotThrow(create('cache', null));
  t.doesNotThrow(create('shop.cache', LIMITED));
  t.doesNotThrow(create('db', LIMITED), 'an admin has given this id to the team');
});

t.test("a team cannot return to a version with another's route, labels or volume", async (t) => {
  const container = { type: 'container', image: 'web', containerLabels: { a: 'b' } } as const;
  const cluster = new Story().accepts(
    putService('shop.plain', {}, { task: program({ volumes: [{ name: 'shop.files' }] }) }),
    putService('shop.routed', { route: { host: 'bank.example', port: 'http' } }),
    putService('shop.labelled', {}, { task: program({ run: container }) }),
    putService('shop.mounting', {}, { task: program({ volumes: [{ name: 'bank' }] }) }),
  );
  const rollBack = (id: string, caller: Caller | null) => () => {
    const service = cluster.state.services.byId.get(id) as Service;
    const [version] = service.versions;
    checkVersionRights(toReplica(cluster), service, version as ServiceVersion, caller);
  };

  t.doesNotThrow(rollBack('shop.plain', LIMITED));
  t.throws(rollBack('shop.routed', LIMITED), { message: /not granted the host bank.example/ });
  t.throws(rollBack('shop.labelled', LIMITED), { message: /cannot have containerLabels/ });
  t.throws(rollBack('shop.mounting', LIMITED), { message: /does not cover volume bank/ });
  for (const id of cluster.state.services.byId.keys()) t.doesNotThrow(rollBack(id, UNLIMITED));
});

t.test('changing singleNode and adopting a volume need the role execute', async (t) => {
  const cluster = new Story();
  cluster.register('n', { volumes: [{ name: 'unowned', id: '1' }] });
  const { state } = cluster;
  const SUBMITTER: Caller = { ...UNLIMITED, role: 'submit' };

  const apply = (file: object, adopts: boolean, caller: Caller | null = SUBMITTER) => {
    const command = { application: 'shop', parts: [], ...file };
    return () =>
      checkSideEffects(state, command as unknown as CommandOf<'applyManifest'>, adopts, caller);
  };
  const mounting = (name: string) => ({
    parts: [putService('shop.db', {}, { task: program({ volumes: [{ name }] }) })],
  });

  t.throws(apply(mounting('unowned'), true), { ...DENIED, message: /adopting volume unowned/ });
  t.doesNotThrow(apply(mounting('unowned'), false));
  t.doesNotThrow(apply(mounting('new'), true));

  const single = { singleNode: true };
  t.throws(apply(single, false), { ...DENIED, message: /turning it on/ });
  t.doesNotThrow(apply(single, false, UNLIMITED));
  t.doesNotThrow(apply(single, false, null));
  t.doesNotThrow(apply({ ...single, application: '' }, false));

  state.services.applicationNodes.set('shop', null);
  t.doesNotThrow(apply(single, false));
  t.throws(apply({}, false), { ...DENIED, message: /turning it off/ });
});
