/**
 * The dashboard that managers serve: its files, its content security policy, and its login.
 *
 * `isProblem` asserts that a response is an error with the given code and detail.
 */
import { get } from 'node:http';
import { gunzipSync } from 'node:zlib';
import { createHttpTransport } from '../../../../src/client/transport/http-call.ts';
import { readConsoleKey } from '../../../../src/manager/keys/console-key.ts';
import { MAX_LOGINS_PER_TOKEN } from '../../../../src/model/access/credentials.ts';
import t from '../../../support/exact-tap.ts';
import { isProblem, sendRequest, serve } from '../../../support/manager/http-helpers.ts';
import { InProcessCluster } from '../../../support/manager/in-process-cluster.ts';
import { containing } from '../../../support/pattern.ts';

t.setTimeout(300_000);

const PATHS = ['/', '/app.js', '/app.css', '/icon.svg'];
const MAX_BYTES = 160_000;

t.test(
  'the dashboard is four files, under 160 kB compressed, and runs only its own scripts',
  async (t) => {
    const { server, base } = await serve();
    t.teardown(() => server.close());

    let bytes = 0;
    for (const path of PATHS) {
      const response = await sendRequest(base, 'GET', path);
      t.equal(response.status, 200, path);
      const { 'content-security-policy': policy = '', etag = '' } = response.headers;
      t.match(
        policy,
        /default-src 'none'; script-src 'self'; style-src 'self';.*connect-src 'self'.*frame-ancestors 'none'/,
        path,
      );
      t.notMatch(policy, /unsafe|\*|http/);

      const again = await sendRequest(base, 'GET', path, undefined, { 'if-none-match': etag });
      t.match(again, { status: 304, text: '' }, 'a cached file is not sent again');
      bytes += await getCompressedBytes(base, path, response.text);
    }
    t.ok(bytes > 5000 && bytes < MAX_BYTES, `${bytes} bytes`);

    const page = (await sendRequest(base, 'GET', '/')).text;
    t.notMatch(
      page,
      // Finds inline scripts, styles and event handlers, and absolute URLs.
      /<script(?![^>]*src=)|<style|\son\w+=|style=|https?:/,
      'no inline or external resources',
    );
    isProblem(t, await sendRequest(base, 'POST', '/'), 'methodNotAllowed', /use GET, HEAD/);
  },
);

t.test('the address of every page can be loaded, and no other', async (t) => {
  const { server, base } = await serve();
  t.teardown(() => server.close());

  const { text } = await sendRequest(base, 'GET', '/');
  t.notMatch(text, /(?:src|href)="[^/]/, 'its files are found from any address');

  const pages = ['/queues', '/queues/mail.eu', '/tasks?state=failed', '/tasks/a%2Fb:1', '/nodes/n'];
  for (const path of pages) {
    const response = await sendRequest(base, 'GET', path);
    t.match(response, { status: 200, headers: { 'content-security-policy': /'none'/ } }, path);
    t.equal(response.text, text);
  }

  for (const path of ['/queue', '/failures/a', '/tasks/a/b', '/v1/queue'])
    isProblem(t, await sendRequest(base, 'GET', path), 'routeNotFound', /there is no GET/);
  isProblem(t, await sendRequest(base, 'POST', '/queues/a'), 'methodNotAllowed', /use GET, HEAD/);
});

t.test('a browser gets the page for an address with a broken percent escape', async (t) => {
  const { server, base } = await serve();
  t.teardown(() => server.close());
  const { text } = await sendRequest(base, 'GET', '/');
  const browse = (path: string) =>
    sendRequest(base, 'GET', path, undefined, { accept: 'text/html' });

  for (const path of ['/tasks/100%', '/%zz', '/queues/%E0%A4'])
    t.match(await browse(path), { status: 404, text }, path);
  isProblem(t, await browse('/v1/tasks/%zz'), 'invalidRequest', /%zz/);
  isProblem(t, await sendRequest(base, 'GET', '/tasks/%zz'), 'invalidRequest', /%zz/);
});

/** Fetches a file with gzip, checks that it expands to `text`, and returns its compressed size. */
async function getCompressedBytes(base: string, path: string, text: string): Promise<number> {
  const zipped = await new Promise<Buffer>((resolve, reject) => {
    const requested = get(
      base + path,
      { headers: { 'accept-encoding': 'gzip' }, agent: false },
      (response) => {
        const parts: Buffer[] = [];
        response
          .on('data', (part: Buffer) => parts.push(part))
          .on('end', () => resolve(Buffer.concat(parts)));
      },
    );
    requested.on('error', reject);
  });

  if (gunzipSync(zipped).toString() !== text)
    throw new Error(`${path} is not the same when it is compressed`);
  return zipped.length;
}

t.test('a browser logs in with a token, and other sites cannot use its session', async (t) => {
  // Start one manager, and create a token for Ann with the key that it leaves in its directory.
  const cluster = await InProcessCluster.open(t, 1, { tokens: true });
  const key = readConsoleKey(cluster.directoryOf(1));
  if (key === null) throw new Error('the manager left no key');

  const transport = createHttpTransport({ token: key.token });
  t.teardown(() => transport.close());
  const created = await transport.call(
    key.address,
    'createToken',
    { params: {}, query: {}, body: { name: 'ann', role: 'submit' } },
    { timeoutMs: 60_000 },
  );
  if (created.kind !== 'ok') throw new Error(JSON.stringify(created));
  const base = cluster.at(1).apiAddress;
  const { token } = created.response;

  t.equal((await sendRequest(base, 'GET', '/tasks/a')).status, 200, 'a page needs no login');
  isProblem(t, await sendRequest(base, 'GET', '/v1/overview'), 'tokenMissing', /requires a token/);

  const exchange = (bearer: string) =>
    sendRequest(base, 'POST', '/v1/login', undefined, {
      authorization: `Bearer ${bearer}`,
      origin: base,
    });
  const logIn = async () => ({
    authorization: `Login ${JSON.parse((await exchange(token)).text).credential}`,
  });

  // A valid token is exchanged for a credential, which is not a cookie.
  const wrongToken = `${token.slice(0, -1)}${token.endsWith('a') ? 'b' : 'a'}`;
  isProblem(t, await exchange(wrongToken), 'tokenInvalid', /./);
  t.equal((await exchange(token)).headers['set-cookie'], undefined, 'other ports would get it');

  const login = await logIn();
  t.notMatch(
    login.authorization,
    containing(token.slice(-40)),
    "it does not contain the token's secret",
  );
  const extended = await sendRequest(base, 'POST', '/v1/login', '{}', login);
  isProblem(t, extended, 'invalidRequest', /use a token/, 'a login cannot extend itself');

  // The login works only from the dashboard's own origin.
  const task = '{"id":"a","run":{"type":"handler","name":"x"}}';
  const crossOrigin = await sendRequest(base, 'POST', '/v1/tasks', task, {
    ...login,
    origin: 'http://127.0.0.1:1',
  });
  isProblem(t, crossOrigin, 'invalidRequest', /web pages/, 'another port of this host');

  const sameOrigin = await sendRequest(base, 'POST', '/v1/tasks', task, { ...login, origin: base });
  t.equal(sameOrigin.status, 200);
  const stored = await sendRequest(base, 'GET', '/v1/tasks/a', undefined, login);
  t.match(stored.text, /"submittedBy":"ann"/);

  // A logout ends the login on the server.
  t.equal((await sendRequest(base, 'DELETE', '/v1/login', undefined, login)).status, 200);
  const afterLogout = await sendRequest(base, 'GET', '/v1/tasks', undefined, login);
  isProblem(t, afterLogout, 'tokenInvalid', /login has ended/, 'a copy of the login');

  // Log in once too often, which evicts the first login, and log out of the second.
  const logins: (typeof login)[] = [];
  while (logins.length <= MAX_LOGINS_PER_TOKEN) logins.push(await logIn());
  await sendRequest(base, 'DELETE', '/v1/login', undefined, logins[1]);

  await cluster.stop(1);
  await cluster.start(1);
  await cluster.leads();

  const responses = await Promise.all(
    logins.slice(0, 3).map((headers) => sendRequest(base, 'GET', '/v1/tasks', undefined, headers)),
  );
  t.match(
    responses,
    [{ status: 401 }, { status: 401 }, { status: 200 }],
    'after a restart: evicted, logged out, logged in',
  );
});
