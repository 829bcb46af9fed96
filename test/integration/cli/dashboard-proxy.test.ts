/**
 * `quorate dashboard`, a proxy for a local browser.
 *
 * `sendRequest` takes a base URL, a method, a path, a body and headers. `isProblem` asserts the
 * code and the text of an error response.
 */

import { DashboardProxy } from '../../../src/cli/lib/dashboard-proxy.ts';
import { createHttpTransport } from '../../../src/client/transport/http-call.ts';
import { readConsoleKey } from '../../../src/manager/keys/console-key.ts';
import t from '../../support/exact-tap.ts';
import { isProblem, sendRequest, serve } from '../../support/manager/http-helpers.ts';
import { EMPTY_INPUT, InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { waitUntil } from '../../support/wait.ts';

t.setTimeout(300_000);

t.test(
  'the dashboard proxy admits only the browser that opened its link, and survives the loss of managers',
  async (t) => {
    const cluster = await InProcessCluster.open(t, 3, { tokens: true });
    // The manager's own key creates the token with which the proxy calls the cluster.
    const key = readConsoleKey(cluster.directoryOf(1));
    if (key === null) throw new Error('the manager left no key');
    const transport = createHttpTransport({ token: key.token });
    t.teardown(() => transport.close());
    const created = await transport.call(
      key.address,
      'createToken',
      { ...EMPTY_INPUT, body: { name: 'ann', role: 'submit' } },
      { timeoutMs: 60_000 },
    );
    if (created.kind !== 'ok') throw new Error(JSON.stringify(created));

    const proxy = new DashboardProxy(
      ['http://127.0.0.1:1', ...[1, 2, 3].map((id) => cluster.addressOf(id))],
      { token: created.response.token },
    );
    await proxy.listen(0);
    t.teardown(() => proxy.close());
    const [reusableLink, oneTimeLink] = [proxy.address('reusable'), proxy.address('once')];
    const base = new URL(reusableLink).origin;
    const logIn = (address: string) =>
      sendRequest(base, 'POST', '/v1/login', undefined, {
        authorization: `Key ${new URL(address).searchParams.get('login')}`,
      });

    // Without a login, the API is closed.
    for (const path of ['/v1/overview', '/metrics', '/tasks/../v1/overview', '/%761/overview'])
      isProblem(t, await sendRequest(base, 'GET', path), 'tokenInvalid', /open the address/, path);
    isProblem(t, await logIn(`${base}/?login=letmein`), 'tokenInvalid', /open the address/);
    const unsent = await sendRequest(base, 'GET', '/', undefined, { 'content-length': '1000' });
    t.equal(unsent.status, 200, 'it does not wait for the body of a stranger');

    // A one-time link works once, and a reusable link works every time.
    const login = await logIn(oneTimeLink);
    t.strictSame([login.status, login.headers['set-cookie']], [200, undefined]);
    isProblem(t, await logIn(oneTimeLink), 'tokenInvalid', /open the address/, 'used already');
    t.equal((await logIn(reusableLink)).status, 200);
    t.equal((await logIn(reusableLink)).status, 200, 'a reusable link can be used repeatedly');

    // With a login, requests reach the cluster, unless they name a foreign host.
    const headers = { authorization: `Login ${JSON.parse(login.text).credential}` };
    isProblem(
      t,
      await sendRequest(base, 'GET', '/v1/tasks', undefined, { ...headers, host: 'evil.example' }),
      'invalidRequest',
      /header host/,
    );
    t.match(
      await sendRequest(base, 'GET', '/'),
      { status: 200, text: /<title>Quorate/ },
      'it works although the first address in its list is not a manager',
    );
    t.match(
      await sendRequest(base, 'GET', '/queues/mail?range=6h'),
      { status: 200, text: /<title>Quorate/ },
      'the address of a page can be reloaded',
    );

    const task = '{"id":"a","run":{"type":"handler","name":"x"}}';
    t.match(await sendRequest(base, 'POST', '/v1/tasks', task, { ...headers, origin: base }), {
      status: 200,
    });

    // A request cannot make the proxy call another server.
    const other = await serve();
    t.teardown(() => other.server.close());
    for (const prefix of ['http://', '//', '/\\'])
      isProblem(
        t,
        await sendRequest(
          base,
          'GET',
          `${prefix}127.0.0.1:${other.port}/v1/tasks`,
          undefined,
          headers,
        ),
        'invalidRequest',
        /must be a path/,
        prefix,
      );
    t.equal(other.calls.length, 0, 'no other host receives the token');

    // The proxy moves on to another manager.
    await cluster.stop(1);
    await cluster.leads();
    // During an election, no manager can answer.
    await waitUntil(
      'the task, from another manager',
      async () =>
        (await sendRequest(base, 'GET', '/v1/tasks/a', undefined, headers)).status === 200,
    );
    isProblem(
      t,
      await sendRequest(base, 'GET', '/v1/tasks/b?consistency=stale', undefined, headers),
      'taskNotFound',
      /./,
    );

    // A logout ends the access.
    t.match(
      await sendRequest(base, 'DELETE', '/v1/login', undefined, { ...headers, origin: base }),
      {
        status: 200,
      },
    );
    isProblem(
      t,
      await sendRequest(base, 'GET', '/v1/tasks', undefined, headers),
      'tokenInvalid',
      /open the address/,
      'after a logout',
    );
  },
);
