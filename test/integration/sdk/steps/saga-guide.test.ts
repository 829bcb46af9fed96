/** Runs the sagas of docs/guides/sagas.md as they are printed, against a shop that has outages. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { transformSync } from 'esbuild';
import { defineHandlers, type Handlers, NonRetryableError } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { packageRoot } from '../../../support/package-root.ts';

/** The handlers of all examples that call the shop. The first example defines `call` for the others. */
function loadHandlers(fetch: Shop['fetch']): Handlers {
  const guide = readFileSync(join(packageRoot(), 'docs/guides/sagas.md'), 'utf8');
  const examples = [...guide.matchAll(/```ts\n([\s\S]*?)```/g)]
    .flatMap(([, text = '']) => (text.includes('function call(') ? text : []))
    .map((text) =>
      text.replace(/^import .*/m, '').replace('const handlers = defineHandlers', 'add'),
    );

  const handlers = {};
  const add = (more: Handlers) => Object.assign(handlers, defineHandlers(more));
  const { code } = transformSync(examples.join('\n'), { loader: 'ts' });
  new Function('add', 'fetch', 'NonRetryableError', code)(add, fetch, NonRetryableError);
  return handlers;
}

class Shop {
  /** The bodies of the records, by their paths. */
  readonly records = new Map<string, string>();
  /** While this is set, the requests that match it are served, but answered with 503. */
  outage: RegExp | null = null;

  readonly fetch = async (url: string, { method, body }: { method: string; body: string }) => {
    const path = decodeURIComponent(new URL(url).pathname);
    const status = this.#serve(method, path, body);
    return new Response(null, { status: this.outage?.test(`${method} ${path}`) ? 503 : status });
  };

  list(kind: string): string[] {
    return [...this.records].flatMap(([path, body]) => (path.startsWith(`/${kind}/`) ? body : []));
  }

  #serve(method: string, path: string, body: string): number {
    if (this.records.has(path)) {
      if (method === 'DELETE') this.records.delete(path);
      return 200;
    }
    if (method !== 'PUT') return 404;
    if (path.startsWith('/holds/') && this.list('holds').includes(body)) return 409;
    this.records.set(path, body);
    return 201;
  }
}

async function start(t: Test) {
  const shop = new Shop();
  const cluster = await createTestCluster({ handlerWait: '1m' });
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers: loadHandlers(shop.fetch) });
  const { client } = cluster;

  const runFor = async (duration: string, name: string, input: unknown, id: string) => {
    await client.submit(name, input, { id });
    await cluster.advance(duration);
  };
  const getState = async (id: string) => {
    const { state, undo } = await client.getTask(id);
    return [state, undo];
  };
  return { shop, cluster, client, runFor, getState };
}

for (const [name, ann, bob, eve] of [
  ['reserve', '1A', '1A', '2A'],
  ['bookAll', ['1A'], ['1A', '1B'], ['2A', '2B']],
] as const)
  t.test(`${name} releases only its own seats, even after a 503`, async (t) => {
    const { shop, cluster, client, runFor, getState } = await start(t);
    await runFor('1s', name, ann, 'ann');
    if (name === 'reserve') await client.signal('ann', 'paid', null);
    await runFor('1m', name, bob, 'bob');
    t.same(await getState('ann'), ['succeeded', undefined]);
    t.same(await getState('bob'), ['failed', 'done']);

    shop.outage = /./;
    await runFor('5m', name, eve, 'eve');
    shop.outage = null;
    await cluster.advance('10m');
    t.same(await getState('eve'), ['failed', 'done']);
    t.same(shop.list('holds'), ['1A']);
  });

t.test('an order is not refunded if its parcel has left despite an error', async (t) => {
  const { shop, runFor, getState } = await start(t);
  shop.outage = /PUT .charges/;
  await runFor('1m', 'order', 'lamp', 'ann');
  shop.outage = /PUT .parcels/;
  await runFor('1m', 'order', 'desk', 'bob');

  t.same(await getState('ann'), ['failed', 'done']);
  t.same(await getState('bob'), ['failed', 'outstanding']);
  t.same([shop.list('charges'), shop.list('parcels')], [['desk'], ['desk']]);
});

t.test('a subscription that is cancelled in its seventh month refunds nothing', async (t) => {
  const { shop, cluster, client, runFor, getState } = await start(t);
  shop.records.set('/accounts/ann', 'open');
  await runFor('190d', 'subscription', 'ann', 'ann');
  t.same(shop.list('accounts'), ['open']);
  await client.cancel('ann');
  await cluster.advance('1m');

  t.same(await getState('ann'), ['cancelled', undefined]);
  t.same([shop.list('charges').length, shop.list('accounts')], [7, []]);
});
