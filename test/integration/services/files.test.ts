/** The `mode` and `owner` of the files that a service gives to its instances. */
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.ts';
import t from '../../support/exact-tap.ts';
import { nodesOf, ServiceCluster } from '../../support/services/service-cluster.ts';

/** A service with one file. It is a container by default, and a program if it has no image. */
const withFile = (permissions: object, service: ServiceDefinition = { image: 'db' }) => ({
  ...service,
  files: [{ target: '/key', content: 'text', ...permissions }],
});

t.test('the mode and owner of a file are checked, and reach the worker', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  for (const mode of ['4755', '0800', '60', 'rw', ''])
    await t.rejects(cluster.apply('db', withFile({ mode })), { message: /mode.*octal digits/ });
  for (const owner of ['', ':1', 'a:b:c', '-1', '1:2097152'])
    await t.rejects(cluster.apply('db', withFile({ owner })), { message: /owner.*USER:GROUP/ });
  await t.rejects(cluster.apply('db', withFile({ owner: '1' }, {})), {
    message: /a program's files/,
  });

  const { definition } = await cluster.deploy('db', withFile({ mode: '600', owner: 'postgres' }));
  const { files } = withFile({ mode: '0600', owner: 'postgres' });
  t.same(definition.files, files);
  t.match([...(cluster.workers.get('w1')?.attempts.values() ?? [])], [{ config: { files } }]);

  t.equal((await cluster.apply('db', definition)).changes[0]?.action, 'none');
  const { changes } = await cluster.apply('db', {
    ...definition,
    ...withFile({ mode: '0o640', owner: 'postgres' }),
  });
  t.match(changes, [{ replacesInstances: true, fields: [{ before: '0600', after: '0640' }] }]);
});

for (const run of [{ image: 'db' }, {}])
  t.test(`a worker that would ignore a mode does not get ${JSON.stringify(run)}`, async (t) => {
    const cluster = await ServiceCluster.withWorkers(0);
    await cluster.joinWith('third-party', {
      capabilities: { programs: true, containers: true, handlers: [] },
    });

    await cluster.apply('db', withFile({ mode: '0600' }, { ...run, replicas: 2 }));
    const { blocked } = await cluster.until('db', (view) => view.blocked !== null);
    t.match(blocked, /only Quorate's own workers support services/);

    await cluster.join('new', 'a');
    t.same(nodesOf(await cluster.settle('db')), ['new', 'new']);
  });
