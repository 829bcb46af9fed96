/** `quorate dashboard`, a proxy for a local browser. */

import { DashboardProxy } from '../../../src/cli/lib/dashboard-proxy.js';
import { createHttpTransport } from '../../../src/client/http-call.js';
import { readConsoleKey } from '../../../src/manager/keys/console.js';
import t from '../../exact-tap.js';
import { isProblem, sendRequest, serve } from '../manager/http-helpers.js';
import { EMPTY_INPUT, InProcessCluster } from '../manager/in-process.js';
import { until } from '../manager/process-helpers.js';

t.setTimeout(300_000);

t.test(
  'the dashboard proxy admits only the browser that opened its link, and survives the loss of managers',
  async (t) => {
    const trio = await InProcessCluster.open(t, 3, { tokens: true });
    const key = readConsoleKey(trio.directoryOf(1));
    if (key === null) throw new Error('the manager left no key');
    const call = createHttpTransport({ token: key.token });
    t.teardown(() => call.close());
    const made = await call.call(
      key.address,
      'createToken',
      { ...EMPTY_INPUT, body: { name: 'ann', role: 'submit' } },
      { timeoutMs: 60_000 },
    );
    if (made.kind !== 'ok') throw new Error(JSON.stringify(made));
    const doorway = new DashboardProxy(
      ['http://127.0.0.1:1', ...[1, 2, 3].map((id) => trio.addressOf(id))],
      { token: made.response.token },
    );
    await doorway.listen(0);
    t.teardown(() => doorway.close());
    const [lasting, once] = [doorway.address('reusable'), doorway.address('once')];
    const base = new URL(lasting).origin;
    const enter = (address: string) =>
      sendRequest(base, 'POST', '/v1/login', undefined, {
        authorization: `Key ${new URL(address).searchParams.get('login')}`,
      });
    for (const path of ['/v1/overview', '/metrics', '/tasks/../v1/overview', '/%761/overview'])
      isProblem(t, await sendRequest(base, 'GET', path), 'tokenInvalid', /open the address/, path);
    isProblem(t, await enter(`${base}/?login=letmein`), 'tokenInvalid', /open the address/);
    const unsent = await sendRequest(base, 'GET', '/', undefined, { 'content-length': '1000' });
    t.equal(unsent.status, 200, 'it does not wait for the body of a stranger');
    const entered = await enter(once);
    t.strictSame([entered.status, entered.headers['set-cookie']], [200, undefined]);
    isProblem(t, await enter(once), 'tokenInvalid', /open the address/, 'used already');
    t.equal((await enter(lasting)).status, 200);
    t.equal((await enter(lasting)).status, 200, 'a lasting link can be used repeatedly');
    const headers = { authorization: `Login ${JSON.parse(entered.text).credential}` };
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
    await trio.stop(1);
    await trio.leads();
    // During an election, no manager can answer.
    await until(
      async () =>
        (await sendRequest(base, 'GET', '/v1/tasks/a', undefined, headers)).status === 200,
      'the task, from another manager',
    );
    isProblem(
      t,
      await sendRequest(base, 'GET', '/v1/tasks/b?consistency=stale', undefined, headers),
      'taskNotFound',
      /./,
    );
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
