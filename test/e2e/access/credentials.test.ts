/**
 * Checks that a credential stops working everywhere once it is no longer valid. Each test issues
 * every kind of credential, opens streams with them, and then causes one of `STATES`, such as a
 * revocation. It then tries every route at a leader and two followers. The tests share the cluster.
 */
import { createPublicKey, generateKeyPairSync, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import type { ClientRequest, IncomingMessage } from 'node:http';
import { Agent, request } from 'node:https';
import type { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { QuorateClient } from '../../../src/client/index.ts';
import { formatForwardedCaller } from '../../../src/manager/api/access/client-certificate.ts';
import { issueCertificate, keyFingerprint } from '../../../src/manager/keys/certificates.ts';
import { readKeyring } from '../../../src/manager/keys/keyring.ts';
import type { RunningManager } from '../../../src/manager/manager.ts';
import { ANONYMOUS } from '../../../src/manager/shared/roles.ts';
import {
  type CertificateAuthority,
  ROLES,
  type Role,
} from '../../../src/model/access/credentials.ts';
import type { ErrorCode } from '../../../src/protocol/errors.ts';
import { type RouteName, routes } from '../../../src/protocol/routes.ts';
import { WORKER_CONNECT_PATH } from '../../../src/protocol/worker-messages.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import t from '../../support/exact-tap.ts';
import { startTlsCluster } from '../../support/manager/in-process-cluster.ts';
import { ALLOWED_ROLES, WORK } from '../../support/manager/route-roles.ts';
import { waitUntil } from '../../support/wait.ts';

t.setTimeout(400_000);

const HOUR_MS = 3_600_000;
const CERTIFICATE_TTL_MS = 90 * 24 * HOUR_MS;
/** Shorter than any timeout that would end a stream anyway. */
const MAX_WAIT_MS = 40_000;
const TASK = { run: { type: 'handler', name: 'nobody' } } as const;

/** How far `skipHours` has moved the wall clock of all managers. */
let aheadMs = 0;
const clock = { ...systemClock, wallMs: () => Date.now() + aheadMs };
// The long timeouts keep silent nodes registered, and the leader in place on a slow machine.
const { admin, clusterId, closing, joinManager, m1, managers } = await startTlsCluster(
  t,
  { lease: '10m', electionTicks: '100' },
  clock,
);
/** All client certificates of these tests share this key pair. */
const pair = generateKeyPairSync('ec', {
  namedCurve: 'P-256',
  publicKeyEncoding: { type: 'spki', format: 'pem' },
  privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
});

/**
 * A `login` is the session that a browser gets for a token. A `forwardedCaller` is a worker's
 * identity in a header, which a manager vouches for with its own certificate.
 */
type Kind = 'token' | 'login' | 'workerCertificate' | 'managerCertificate' | 'forwardedCaller';
interface Credential {
  readonly kind: Kind;
  readonly role: Role;
  readonly headers: Readonly<Record<string, string>>;
  /** Keeps its connections open across changes of state. */
  readonly agent: Agent;
  /** The node or server that a certificate names. It is empty for the other kinds. */
  readonly holder: string;
}

function credential(
  kind: Kind,
  role: Role,
  headers: Credential['headers'],
  holder = '',
  tls = {},
): Credential {
  const agent = new Agent({ ...tls, keepAlive: true, rejectUnauthorized: false });
  closing({ close: () => agent.destroy() });
  return { kind, role, headers, agent, holder };
}
const withToken = (role: Role, token: string): Credential =>
  credential('token', role, { authorization: `Bearer ${token}` });

/** Opens a request. The caller must end it. */
const begin = (
  { agent, headers }: Credential,
  { apiAddress }: RunningManager,
  method: string,
  path: string,
  more = {},
): ClientRequest =>
  request(apiAddress + path, {
    method,
    agent,
    headers: { origin: apiAddress, 'content-type': 'application/json', ...headers, ...more },
  }).on('error', () => {});

async function responseTo(sent: ClientRequest) {
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  return { status: response.statusCode, headers: response.headers, body: await text(response) };
}
type Response = Awaited<ReturnType<typeof responseTo>>;
const getCode = ({ status, body }: Response): string =>
  status === 200 ? 'ok' : JSON.parse(body).code;

/** Retries during an election, and if the manager has just closed an idle connection. */
async function send(
  caller: Credential,
  manager: RunningManager,
  method: string,
  path: string,
  body?: object,
): Promise<Response> {
  let response: Response | undefined;
  await waitUntil(
    () => `${method} ${path}: ${response?.body}`,
    async () => {
      response = await responseTo(
        begin(caller, manager, method, path).end(body && JSON.stringify(body)),
      ).catch(() => undefined);
      return Number(response?.status) < 500;
    },
  );
  return response as Response;
}

/** Creates one credential of every kind and role. Tokens and certificates expire after `ttlMs`. */
async function issue(node: string, server: string, ttlMs: number) {
  const expiresAt = clock.wallMs() + ttlMs;
  const tokens = await Promise.all(
    ROLES.map((role) => admin.tokens.create({ name: `${node}-${role}`, role, expiresAt })),
  );
  const getToken = (role: Role) => tokens[ROLES.indexOf(role)] as (typeof tokens)[number];
  const joiner = withToken('worker', getToken('worker').token);
  await send(joiner, m1, 'POST', routes.issueCertificate.path, {
    kind: 'worker',
    name: node,
    publicKey: pair.publicKey,
  });

  /** Signs a certificate directly, and backdates it so that it expires with the tokens. */
  const tls = (kind: 'worker' | 'manager', name: string, token = '') => {
    const subject = {
      holder: { clusterId, kind, name, token },
      publicKey: pair.publicKey,
      hosts: [],
      nowMs: expiresAt - CERTIFICATE_TTL_MS,
    };
    return {
      key: pair.privateKey,
      cert: issueCertificate(
        systemRandom,
        m1.replica.state.access.cas.at(-1) as CertificateAuthority,
        subject,
      ),
    };
  };

  const { body } = await send(
    withToken('execute', getToken('execute').token),
    managers[2] as RunningManager,
    'POST',
    routes.createLogin.path,
    {},
  );
  const login = credential('login', 'execute', {
    authorization: `Login ${JSON.parse(body).credential}`,
  });

  const all = [
    ...tokens.map(({ role, token }) => withToken(role, token)),
    login,
    credential('workerCertificate', 'worker', {}, node, tls('worker', node, getToken('worker').id)),
    credential('managerCertificate', 'manager', {}, server, tls('manager', server)),
    credential(
      'forwardedCaller',
      'worker',
      {
        authorization: formatForwardedCaller({
          ...ANONYMOUS,
          role: 'worker',
          boundTo: node,
          token: getToken('worker').id,
          key: keyFingerprint(createPublicKey(pair.publicKey)),
        }),
      },
      '',
      tls('manager', server),
    ),
  ];
  return { all, tokens, login, node };
}

/** `rejection` is the error for a credential that is no longer valid. */
function getExpectedCode(
  { kind, role, holder }: Credential,
  route: RouteName,
  rejection?: ErrorCode,
): string {
  const roles = ALLOWED_ROLES[route];
  const renewsExpiredCertificate =
    route === 'issueCertificate' && rejection === 'certificateExpired' && holder !== '';
  if (roles === 'anybody' || renewsExpiredCertificate) return 'ok';

  // `WORK` marks the routes that workers call. Of all tokens, only an admin's opens them.
  const needsCertificate = roles === WORK && kind === 'token' && role !== 'admin';
  return rejection ?? (roles.includes(role) && !needsCertificate ? 'ok' : 'permissionDenied');
}

/** Returns the responses that differ from the expected ones. */
async function tryAllRoutes(
  caller: Credential,
  manager: RunningManager,
  rejection?: ErrorCode,
): Promise<string[]> {
  const wrong: string[] = [];
  const compare = (path: string, route: RouteName, code: string): void => {
    const direct = getExpectedCode(caller, route, rejection);
    // A follower does not forward a call that comes with another manager's certificate.
    const actsForOtherManager =
      caller.kind === 'managerCertificate' &&
      (path === 'forwarded' || path === 'renewal') &&
      !manager.replica.isLeader &&
      caller.holder !== String(manager.config.serverId);
    if (code !== (direct === 'ok' && actsForOtherManager ? 'permissionDenied' : direct))
      wrong.push(`${route} (${path}) at ${manager.config.name}: ${code}`);
  };

  // An authorized request fails validation, and so changes nothing. The id is invalid too, because
  // the routes of workers drop unknown fields.
  const probe = async (route: RouteName, who = caller): Promise<string> => {
    const { method, path } = routes[route];
    return getCode(
      await send(who, manager, method, `${path.replace(':id', 'no%20body')}?nonsense=1`),
    ).replace('invalidRequest', 'ok');
  };

  // Followers forward this call, so the leader's decision applies at once.
  compare('forwarded', 'whoAmI', getCode(await send(caller, manager, 'GET', routes.whoAmI.path)));
  if (rejection !== undefined)
    await waitUntil(
      `${manager.config.name} to reject the ${caller.kind}`,
      async () => (await probe('whoAmI')) !== 'ok',
      undefined,
      MAX_WAIT_MS,
    );
  for (const route of Object.keys(routes) as RouteName[])
    compare('direct', route, await probe(route));
  compare('/metrics', 'listTargets', getCode(await send(caller, manager, 'GET', '/metrics')));
  compare(
    'new connection',
    'whoAmI',
    await probe('whoAmI', {
      ...caller,
      agent: new Agent({ ...caller.agent.options, keepAlive: false }),
    }),
  );

  const renewal = { kind: caller.role, name: caller.holder, publicKey: pair.publicKey };
  if (caller.holder !== '')
    compare(
      'renewal',
      'issueCertificate',
      getCode(await send(caller, manager, 'POST', routes.issueCertificate.path, renewal)),
    );
  return wrong;
}

interface Stream {
  readonly name: string;
  /** If true, an election may end the stream too, so an early end is no fault. */
  readonly needsLeader: boolean;
  /** A long poll that returns data never counts as ended. */
  ended: boolean;
  close(): void;
}

/**
 * Opens every long-lived request that the credential may make at this manager. They all stay
 * silent.
 */
async function openStreams(caller: Credential, manager: RunningManager): Promise<Stream[]> {
  const streams: Stream[] = [];
  const may = (route: RouteName): boolean => getExpectedCode(caller, route) === 'ok';
  /** Tracks a stream, which counts as ended once `end` resolves to true. */
  const add = (
    name: string,
    { needsLeader }: Pick<Stream, 'needsLeader'>,
    connection: ClientRequest | Socket,
    end: Promise<boolean>,
  ): void => {
    const stream = {
      name: `${name} at ${manager.config.name}`,
      needsLeader,
      ended: false,
      close: () => connection.destroy(),
    };
    streams.push(stream);
    void end.catch(() => false).then((ended) => Object.assign(stream, { ended }));
  };

  const closed = (source: IncomingMessage | Socket) =>
    new Promise<boolean>((resolve) =>
      source
        .resume()
        .on('error', () => {})
        .on('close', () => resolve(true)),
    );
  const follow = async (
    name: string,
    options: Pick<Stream, 'needsLeader'>,
    sent: ClientRequest,
  ): Promise<void> => {
    const [response] = (await once(sent, 'response')) as [IncomingMessage];
    if (response.statusCode !== 200) throw new Error(`${name}: ${await text(response)}`);
    add(name, options, sent, closed(response));
  };

  for (const path of may('getTask') ? ['/v1/tasks/pending', '/v1/tasks/pending/log'] : []) {
    const sent = begin(caller, manager, 'GET', `${path}?wait=60000`).end();
    add(
      path,
      { needsLeader: true },
      sent,
      responseTo(sent).then(({ status }) => status === 401 || status === 503),
    );
  }

  if (may('watchEvents'))
    await follow(
      'events',
      { needsLeader: false },
      begin(caller, manager, 'GET', routes.watchEvents.path).end(),
    );

  if (may('registerNode')) {
    const upgrade = {
      connection: 'upgrade',
      upgrade: 'websocket',
      'sec-websocket-version': '13',
      'sec-websocket-key': Buffer.alloc(16).toString('base64'),
    };
    const sent = begin(caller, manager, 'GET', WORKER_CONNECT_PATH, upgrade).end();
    sent.on('response', ({ statusCode }) =>
      sent.emit('error', new Error(`WebSocket: ${statusCode}`)),
    );
    const [, socket] = (await once(sent, 'upgrade')) as [unknown, Socket];
    add('WebSocket', { needsLeader: false }, socket, closed(socket));
  }

  if (caller.kind === 'workerCertificate' && manager.replica.isLeader) {
    const node = {
      id: caller.holder,
      capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
      incarnation: 'i',
      held: [],
      capabilities: { programs: true, handlers: [] },
    };
    const { session } = JSON.parse(
      (await send(caller, manager, 'POST', routes.registerNode.path, node)).body,
    );
    await follow(
      'assignments',
      { needsLeader: true },
      begin(
        caller,
        manager,
        'GET',
        `/v1/nodes/${caller.holder}/assignments?session=${session}`,
      ).end(),
    );
  }
  return streams;
}

/** Moves the wall clock forward, and waits until every manager has accepted the new date. */
async function skipHours(hours: number): Promise<void> {
  aheadMs += hours * HOUR_MS;
  const isNew = (date: number | null): boolean => date !== null && clock.wallMs() - date < HOUR_MS;
  const servers = managers.map(({ config }) => config.serverId);
  // Until a manager has heard of the others' jump, it may take its own for an error and go back.
  await waitUntil('the new date', () =>
    managers.every(
      ({ replica }) =>
        isNew(replica.monitor.machines.clocks.date(servers, clock.nowMs())) &&
        isNew(replica.dateMs()),
    ),
  );
}

async function rotateCa(): Promise<void> {
  const keyrings = () => managers.map(({ config }) => readKeyring(config.directory));
  const { publicKey } = new X509Certificate(
    (await admin.ca.rotate()).certificates.at(-1) as string,
  );
  await waitUntil('new certificates', () =>
    keyrings().every((ring) => new X509Certificate(ring?.own?.certificate ?? '').verify(publicKey)),
  );
  await admin.ca.prune({ force: true });
  await waitUntil('the old CA to be dropped', () =>
    keyrings().every((ring) => ring?.cas.length === 1),
  );
}

/** An event that ends some kinds of credentials. `enter` makes it happen. */
interface State {
  readonly name: string;
  readonly ttlHours?: number;
  /** The manager that the issued manager certificates name. The default is m1. */
  readonly server?: RunningManager;
  enter(issued: Awaited<ReturnType<typeof issue>>): Promise<unknown>;
  /** The error that each kind gets afterwards. All other kinds stay valid. */
  readonly rejected: Partial<Record<Kind, ErrorCode>>;
}

// The fourth manager exists only to be removed.
const m4 = await joinManager();
await waitUntil('all managers to know m4', () =>
  managers.every(({ replica }) => replica.members.managers.length === 4),
);
await admin.submit({ id: 'pending', ...TASK });

const ofTokens = { token: 'tokenInvalid', login: 'tokenInvalid' } as const;
const ofCertificates = (code: ErrorCode) => ({
  workerCertificate: code,
  managerCertificate: code,
  forwardedCaller: code,
});
const STATES: readonly State[] = [
  {
    name: 'member removed',
    server: m4,
    async enter({ node }) {
      await admin.nodes.delete(node);
      await admin.managers.delete('m4');
      await m4.stop();
    },
    rejected: {
      ...ofCertificates('certificateUntrusted'),
      workerCertificate: 'certificateRevoked',
    },
  },
  {
    name: 'revoked',
    enter: ({ tokens }) => Promise.all(tokens.map(({ id }) => admin.tokens.revoke(id))),
    rejected: {
      ...ofTokens,
      workerCertificate: 'certificateRevoked',
      forwardedCaller: 'certificateRevoked',
    },
  },
  {
    name: 'logged out',
    enter: ({ login }) =>
      send(login, managers[1] as RunningManager, 'DELETE', routes.deleteLogin.path, {}),
    rejected: { login: 'tokenInvalid' },
  },
  { name: 'CA rotated', enter: rotateCa, rejected: ofCertificates('certificateUntrusted') },
  {
    name: 'expired',
    ttlHours: 1,
    enter: () => skipHours(2),
    rejected: { ...ofTokens, ...ofCertificates('certificateExpired') },
  },
  { name: 'a day later', enter: () => skipHours(25), rejected: { login: 'tokenInvalid' } },
];

t.test(
  'an open request writes nothing after its token is revoked, and an SDK reader learns why its events end',
  async (t) => {
    const { id, token } = await admin.tokens.create({ name: 'slow', role: 'submit' });
    const caller = withToken('submit', token);
    const events = closing(new QuorateClient({ managers: [m1.apiAddress], token })).events({
      since: 1,
      task: 'pending',
    });
    await events.next();

    // Each manager accepts the headers of a submit, whose body follows only after the revocation.
    const requests: ClientRequest[] = [];
    for (const manager of managers) {
      const sent = begin(caller, manager, 'POST', routes.submitTask.path, {
        'content-type': 'application/json',
        expect: '100-continue',
      });
      await once(sent, 'continue');
      requests.push(sent);
    }
    const responses = Promise.all(requests.map(responseTo));

    await admin.tokens.revoke(id);
    for (const sent of requests) sent.end(JSON.stringify({ id: 'late', ...TASK }));

    for (const response of await responses) t.equal(getCode(response), 'tokenInvalid');
    await t.rejects(admin.getTask('late'), { code: 'taskNotFound' });
    await t.rejects(events.next(), { code: 'tokenInvalid' });
  },
);

for (const [index, { name, ttlHours = 100, server = m1, enter, rejected }] of STATES.entries())
  t.test(`credentials by every path: ${name}`, async (t) => {
    const issued = await issue(`n${index}`, String(server.config.serverId), ttlHours * HOUR_MS);
    const atAll = async <Item>(
      work: (manager: RunningManager) => Promise<Item[]>,
    ): Promise<Item[]> => (await Promise.all(managers.map(work))).flat();
    const streams = new Map<Credential, Stream[]>();
    t.teardown(() => {
      for (const stream of [...streams.values()].flat()) stream.close();
    });
    for (const caller of issued.all)
      streams.set(caller, await atAll((manager) => openStreams(caller, manager)));

    const getFate = (kind: Kind) => (kind in rejected ? 'rejected' : 'valid');
    /** Names the selected streams, of the credentials that stay valid or of those that do not. */
    const getNames = (which: 'valid' | 'rejected', select: (stream: Stream) => boolean): string[] =>
      [...streams].flatMap(([{ kind, role }, list]) =>
        getFate(kind) === which
          ? list.filter(select).map(({ name }) => `${kind} (${role}): ${name}`)
          : [],
      );
    const endedEarly = ({ ended, needsLeader }: Stream): boolean => ended && !needsLeader;
    t.strictSame(getNames('rejected', endedEarly), [], 'streams are open at first');

    await enter(issued);
    const remaining = (): string[] => getNames('rejected', ({ ended }) => !ended);
    await waitUntil(
      () => `the end of ${remaining().join(', ')}`,
      () => remaining().length === 0,
      undefined,
      MAX_WAIT_MS,
    );
    t.strictSame(getNames('valid', endedEarly), [], 'streams of valid credentials stay open');

    for (const caller of issued.all) {
      const rejection = rejected[caller.kind];
      t.strictSame(
        await atAll((manager) => tryAllRoutes(caller, manager, rejection)),
        [],
        `${caller.kind} (${caller.role}): ${rejection ?? 'valid'}`,
      );
    }
  });
