/**
 * Tokens and their roles, on real managers over plain HTTP.
 *
 * A *scoped* token is limited to some queues. route-roles.ts lists by hand who may call each route.
 */
import fastify from 'fastify';
import { createHttpTransport } from '../../../../src/client/transport/http-call.ts';
import type { Authorizer } from '../../../../src/manager/api/access/authorizer.ts';
import { admitRequests } from '../../../../src/manager/api/http/admission.ts';
import { readConsoleKey } from '../../../../src/manager/keys/console-key.ts';
import { ANONYMOUS } from '../../../../src/manager/shared/roles.ts';
import { ROLES, type Role } from '../../../../src/model/access/credentials.ts';
import type { RequiredRole } from '../../../../src/model/access/permissions.ts';
import type { Problem } from '../../../../src/protocol/errors.ts';
import type { Route } from '../../../../src/protocol/routes/route.ts';
import { type RouteName, routes } from '../../../../src/protocol/routes.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { sendRequest } from '../../../support/manager/http-helpers.ts';
import {
  CALL_MS,
  EMPTY_INPUT,
  InProcessCluster,
} from '../../../support/manager/in-process-cluster.ts';
import { ALLOWED_ROLES, SCOPED_ROUTES } from '../../../support/manager/route-roles.ts';
import { containing } from '../../../support/pattern.ts';
import { waitUntil } from '../../../support/wait.ts';

t.setTimeout(300_000);

/**
 * Returns the code of the authorization rejection, or 'admitted'. Other errors in the request are
 * ignored.
 */
async function tryRoute(
  base: string,
  { method, path }: Pick<Route, 'method' | 'path'>,
  token: string | null,
): Promise<string> {
  const headers: Record<string, string> =
    token === null ? {} : { authorization: `Bearer ${token}` };
  // The request is invalid on purpose, so that it changes nothing if it is admitted.
  const response = await sendRequest(
    base,
    method,
    `${path.replace(':id', 'nobody')}?nonsense=1`,
    method === 'POST' ? '{"nonsense":1}' : undefined,
    headers,
  );

  const isRefused = response.status === 401 || response.status === 403;
  return isRefused ? (JSON.parse(response.text) as Problem).code : 'admitted';
}

interface Fixture {
  readonly cluster: InProcessCluster;
  /** The address of the leader. */
  readonly leader: string;
  /** A token with the role admin. */
  readonly admin: string;
  createToken(
    role: Role,
    name?: string,
    queues?: string[],
  ): Promise<{ readonly id: string; readonly token: string }>;
}

async function open(t: Test, count = 1): Promise<Fixture> {
  const cluster = await InProcessCluster.open(t, count, { tokens: true });
  const id = await cluster.leads();
  // A manager leaves a key in its data directory, with which the first token can be created.
  const key = readConsoleKey(cluster.directoryOf(id));
  if (key === null) throw new Error('the manager left no key');

  const transport = createHttpTransport({ token: key.token });
  t.teardown(() => transport.close());
  const createToken = async (role: Role, name = `a-${role}`, queues?: string[]) => {
    const created = await transport.call(
      key.address,
      'createToken',
      { params: {}, query: {}, body: { name, role, ...(queues && { queues }) } },
      { timeoutMs: 20_000 },
    );
    if (created.kind !== 'ok') throw new Error(JSON.stringify(created));
    return created.response;
  };
  return {
    cluster,
    leader: key.address,
    admin: (await createToken('admin', 'boss')).token,
    createToken,
  };
}

t.test(
  'every route admits only its roles, and checks for missing and revoked tokens',
  async (t) => {
    const { leader, admin, createToken } = await open(t);
    const tokens = new Map<Role, string>();
    for (const role of ROLES) tokens.set(role, (await createToken(role)).token);
    const scoped = {
      operate: (await createToken('operate', 'team', ['a'])).token,
      worker: (await createToken('worker', 'team-workers', ['a'])).token,
    };

    const revoked = await createToken('admin', 'revoked');
    t.equal(await tryRoute(leader, routes.listTasks, revoked.token), 'admitted');
    const revocation = await sendRequest(leader, 'DELETE', `/v1/tokens/${revoked.id}`, undefined, {
      authorization: `Bearer ${admin}`,
    });
    t.equal(revocation.status, 200);

    for (const name of Object.keys(routes) as RouteName[]) {
      const allowedRoles = ALLOWED_ROLES[name];
      const isPublic = allowedRoles === 'anybody';
      t.equal(
        await tryRoute(leader, routes[name], null),
        isPublic ? 'admitted' : 'tokenMissing',
        `${name} without a token`,
      );
      t.equal(
        await tryRoute(leader, routes[name], revoked.token),
        isPublic ? 'admitted' : 'tokenInvalid',
        `${name} with a revoked token`,
      );

      for (const role of ['operate', 'worker'] as const)
        t.equal(
          await tryRoute(leader, routes[name], scoped[role]),
          isPublic || (allowedRoles.includes(role) && SCOPED_ROUTES.includes(name))
            ? 'admitted'
            : 'permissionDenied',
          `${name} as a scoped ${role}`,
        );
      for (const [role, token] of tokens)
        t.equal(
          await tryRoute(leader, routes[name], token),
          isPublic || allowedRoles.includes(role) ? 'admitted' : 'permissionDenied',
          `${name} as ${role}`,
        );
    }

    const detail = async (token?: string): Promise<string> => {
      const headers: Record<string, string> =
        token === undefined ? {} : { authorization: `Bearer ${token}` };
      const { text } = await sendRequest(leader, 'GET', '/v1/tasks', undefined, headers);
      return (JSON.parse(text) as Problem).detail;
    };
    t.match(await detail(), /option 'token' of QuorateClient.*--token-file FILE/);
    t.match(
      await detail(revoked.token),
      /quorate tokens reset --data-dir DIR/,
      'the error tells a locked-out admin what to do',
    );

    // These paths are not in the table of routes.
    const plain = { method: 'GET' } as const;
    for (const path of ['/healthz', '/readyz', '/v1/openapi.json'])
      t.equal(await tryRoute(leader, { ...plain, path }, null), 'admitted', path);
    t.equal(await tryRoute(leader, { ...plain, path: '/metrics' }, null), 'tokenMissing');
    t.equal(
      await tryRoute(leader, { ...plain, path: '/metrics' }, scoped.operate),
      'permissionDenied',
    );
    t.equal(
      await tryRoute(leader, { ...plain, path: '/metrics' }, tokens.get('read') as string),
      'admitted',
    );
  },
);

t.test(
  'while the cluster is being bootstrapped, the holder of the first token is told to wait, not rejected',
  async (t) => {
    const cluster = await InProcessCluster.create(t, 1, { tokens: true });
    const { adminToken: first } = await cluster.init();
    const manager = await cluster.start(1);
    const transport = createHttpTransport({ token: first });
    t.teardown(() => transport.close());

    const rejections = new Set<string>();
    const tryFirstToken = async (): Promise<boolean> => {
      const result = await transport.call(manager.apiAddress, 'whoAmI', EMPTY_INPUT, {
        timeoutMs: CALL_MS,
      });
      if (result.kind === 'rejected') rejections.add(result.problem.code);
      return result.kind === 'ok';
    };
    await waitUntil(() => `the first token, not ${[...rejections].join(', ')}`, tryFirstToken);

    rejections.delete('noLeader');
    t.strictSame([...rejections], []);
  },
);

t.test('a route without a declared role is for admins only', async (t) => {
  const app = fastify();
  const needs: RequiredRole[] = [];
  const authorizer = {
    admit({ role }: { role: RequiredRole }) {
      needs.push(role);
      return ANONYMOUS;
    },
  };
  admitRequests(app, authorizer as unknown as Authorizer);
  app.get('/forgotten', async () => 'ok');

  await app.inject('/forgotten');
  await app.inject('/nowhere');

  t.same(needs, ['admin', 'anybody']);
});

t.test('malformed, foreign and expired tokens are rejected', async (t) => {
  const { leader, admin } = await open(t);
  t.equal(await tryRoute(leader, routes.listTasks, 'letmein'), 'tokenInvalid');

  const changed = `${admin.slice(0, -1)}${admin.endsWith('a') ? 'b' : 'a'}`;
  t.equal(
    await tryRoute(leader, routes.listTasks, changed),
    'tokenInvalid',
    'the id is known, the secret is wrong',
  );
  // The eight hex digits in a token identify its cluster.
  t.equal(
    await tryRoute(leader, routes.listTasks, admin.replace(/_[0-9a-f]{8}_/, '_00000000_')),
    'tokenWrongCluster',
  );

  const created = await sendRequest(
    leader,
    'POST',
    '/v1/tokens',
    '{"name":"old","role":"read","expiresAt":5}',
    { authorization: `Bearer ${admin}` },
  );
  const expired = JSON.parse(created.text) as { token: string };
  t.equal(await tryRoute(leader, routes.listTasks, expired.token), 'tokenInvalid');

  const listed = await sendRequest(leader, 'GET', '/v1/tokens', undefined, {
    authorization: `Bearer ${admin}`,
  });
  t.notMatch(listed.text, containing(admin.slice(-40)), 'the list shows no secrets');
  t.notMatch(listed.text, /hash/);
});

t.test(
  'the submit role allows handlers and the execute role also programs; a rejected task does not affect the rest of its request',
  async (t) => {
    const { leader, createToken } = await open(t);
    const tasks =
      '[{"id":"h","run":{"type":"handler","name":"x"}},{"id":"p","run":{"type":"exec","argv":["true"]}}]';
    const errors = async (role: Role): Promise<unknown[]> => {
      const response = await sendRequest(leader, 'POST', '/v1/tasks/batch', tasks, {
        authorization: `Bearer ${(await createToken(role)).token}`,
      });
      return (
        JSON.parse(response.text) as { results: { error: { code: string } | null }[] }
      ).results.map(({ error }) => error?.code ?? null);
    };

    t.same(await errors('submit'), [null, 'permissionDenied']);
    t.same(await errors('execute'), [null, null]);
  },
);

t.test(
  "a follower accepts a token at once, forwards its holder's identity, and rejects it once it is revoked",
  async (t) => {
    const { cluster, leader, admin, createToken } = await open(t, 3);
    const follower = cluster.at(cluster.follower).apiAddress;

    const headers = { authorization: `Bearer ${(await createToken('submit')).token}` };
    const submitted = await sendRequest(
      follower,
      'POST',
      '/v1/tasks',
      '{"id":"a","run":{"type":"handler","name":"x"}}',
      headers,
    );
    t.equal(submitted.status, 200, submitted.text);

    const fresh = await createToken('read', 'fresh');
    const read = await sendRequest(follower, 'GET', '/v1/tasks/a', undefined, {
      authorization: `Bearer ${fresh.token}`,
    });
    t.equal(read.status, 200);

    const revocation = await sendRequest(leader, 'DELETE', `/v1/tokens/${fresh.id}`, undefined, {
      authorization: `Bearer ${admin}`,
    });
    t.equal(revocation.status, 200);
    await waitUntil(
      'the follower has heard of it',
      async () => (await tryRoute(follower, routes.listTasks, fresh.token)) === 'tokenInvalid',
    );

    t.match(await cluster.call.call(follower, 'listTasks', EMPTY_INPUT, { timeoutMs: 5000 }), {
      kind: 'rejected',
      problem: { code: 'tokenMissing' },
    });
  },
);

t.test(
  'a task records its submitter, and env values are shown only to the submitter and to admins',
  async (t) => {
    const { leader, admin, createToken } = await open(t);
    const [mine, other] = [
      (await createToken('execute', 'ann')).token,
      (await createToken('execute', 'bob')).token,
    ];
    const headersOf = (token: string): Record<string, string> => ({
      authorization: `Bearer ${token}`,
    });

    const task = '{"id":"a","run":{"type":"exec","argv":["true"],"env":{"PASSWORD":"hunter2"}}}';
    t.match(await sendRequest(leader, 'POST', '/v1/tasks', task, headersOf(mine)), { status: 200 });
    t.match(
      JSON.parse((await sendRequest(leader, 'POST', '/v1/tasks', task, headersOf(other))).text),
      { existing: true },
      'a repeated submit from another caller is the same task',
    );

    const forged = await sendRequest(
      leader,
      'POST',
      '/v1/tasks',
      '{"run":{"type":"exec","argv":["true"]},"submittedBy":"ann"}',
      headersOf(other),
    );
    t.match(forged, { status: 400 });

    for (const path of ['/v1/tasks/a', '/v1/tasks']) {
      for (const token of [mine, admin])
        t.match(
          (await sendRequest(leader, 'GET', path, undefined, headersOf(token))).text,
          /"PASSWORD":"hunter2".*"submittedBy":"ann"/,
        );
      const { text } = await sendRequest(leader, 'GET', path, undefined, headersOf(other));
      t.match(text, /"PASSWORD":"\(hidden\)".*"submittedBy":"ann"/);
    }
    const cancelled = await sendRequest(
      leader,
      'POST',
      '/v1/tasks/a/cancel',
      '{}',
      headersOf(other),
    );
    t.notMatch(cancelled.text, /hunter2/);
  },
);

t.test(
  'the submit role cannot change programs, containers or their schedules, and revoking a token lists its schedules',
  async (t) => {
    const { leader, admin, createToken } = await open(t);
    const [submit, execute] = [await createToken('submit'), await createToken('execute')];
    const send = async (token: string, method: string, path: string, body?: object) => {
      const headers = { authorization: `Bearer ${token}` };
      const json = body && JSON.stringify(body);
      const response = await sendRequest(leader, method, `/v1/${path}`, json, headers);
      return JSON.parse(response.text);
    };

    const handler = { type: 'handler', name: 'x' };
    for (const run of [
      { type: 'exec', argv: ['true'] },
      { type: 'container', image: 'debian' },
      handler,
    ]) {
      const id = run.type;
      await send(execute.token, 'POST', 'tasks', { id, run, unique: { key: id } });
      await send(execute.token, 'POST', 'schedules', { id, every: '1h', task: { run } });
      const snapshot = async () => [
        await send(admin, 'GET', `tasks/${id}`),
        await send(admin, 'GET', `schedules/${id}`),
      ];
      const before = await snapshot();

      // `code` is expected for programs and containers, and undefined means success. The submit
      // succeeds, but must not replace the other task. For a handler, every call succeeds.
      for (const [code, method, path, body] of [
        ['permissionDenied', 'POST', `tasks/${id}/cancel`],
        ['permissionDenied', 'POST', `tasks/${id}/retry`],
        [undefined, 'POST', 'tasks', { run: handler, unique: { key: id, onConflict: 'replace' } }],
        ['permissionDenied', 'POST', `schedules/${id}/pause`],
        ['permissionDenied', 'POST', `schedules/${id}/resume`],
        ['permissionDenied', 'POST', 'schedules', { id, every: '2h', task: { run: handler } }],
        ['permissionDenied', 'DELETE', `schedules/${id}`],
      ] as const)
        t.equal(
          (await send(submit.token, method, path, body)).code,
          run === handler ? undefined : code,
          `${id}: ${method} ${path}`,
        );
      if (run !== handler) t.strictSame(await snapshot(), before, `${id}: nothing changed`);
    }

    await send(submit.token, 'POST', 'schedules', {
      id: 'other',
      every: '1h',
      task: { run: handler },
    });
    // The schedule `handler` was deleted above, and `other` belongs to another token.
    t.strictSame((await send(admin, 'DELETE', `tokens/${execute.id}`)).schedules, [
      'container',
      'exec',
    ]);
  },
);

t.test("an expired token's schedules and env do not pass to a token with its name", async (t) => {
  const { cluster, leader, admin, createToken } = await open(t);
  const send = async (token: string, method: string, path: string, body?: object) => {
    const headers = { authorization: `Bearer ${token}` };
    return (await sendRequest(leader, method, `/v1/${path}`, JSON.stringify(body), headers)).text;
  };

  const old = await createToken('execute', 'ci');
  const run = { type: 'exec', argv: ['true'], env: { PASSWORD: 'hunter2' } };
  await send(old.token, 'POST', 'tasks', { id: 'a', run });
  t.match(
    await send(old.token, 'POST', 'schedules', { id: 's', every: '1h', task: { run } }),
    /hunter2/,
  );

  const { tokens } = cluster.at(await cluster.leads()).replica.state.access;
  Object.assign(tokens.get(old.id) as object, { expiresAt: 1 });
  const next = await createToken('execute', 'ci');

  for (const path of ['tasks', 'tasks/a', 'schedules', 'schedules/s'])
    t.match(await send(next.token, 'GET', path), /"PASSWORD":"\(hidden\)"/, path);
  t.match(await send(old.token, 'GET', 'tasks'), /tokenInvalid/);
  t.match(await send(admin, 'DELETE', `tokens/${next.id}`), containing('"schedules":[]'));
  t.match(await send(admin, 'DELETE', `tokens/${old.id}`), containing('"schedules":["s"]'));
});
