/**
 * Who is admitted to a route with a token, a login or a node token. `judge` returns the name of the
 * admitted caller, or the code of the error. client-certificate.test.ts covers certificates.
 */
import { Socket } from 'node:net';
import { NO_SERVER } from '../../../../../raft/ids.ts';
import type { AccessRule } from '../../../../../src/manager/api/access/authorizer.ts';
import { toNodeKey } from '../../../../../src/manager/api/access/node-token.ts';
import { restrictToProxyPort } from '../../../../../src/manager/api/access/proxy-port.ts';
import { reauthorizePeriodically } from '../../../../../src/manager/api/access/reauthorize.ts';
import { newLogin } from '../../../../../src/manager/keys/login.ts';
import { routes } from '../../../../../src/protocol/routes.ts';
import { loginHeader, nodeHeader } from '../../../../../src/protocol/token.ts';
import { systemRandom } from '../../../../../src/shared/random.ts';
import t from '../../../../support/exact-tap.ts';
import { ManualClock } from '../../../../support/manual-clock.ts';
import { createToken, Gatekeeper, getVerdict, needing } from './gatekeeper.ts';

const READ = needing('read');
const WORKER = needing('worker');
const WITH_TLS = { cas: [] };

t.test('a route admits a valid token of this cluster that has the role', async (t) => {
  const manager = new Gatekeeper();
  const { header } = manager.addToken('read');
  const withOtherSecret = header.slice(0, -1) + (header.endsWith('a') ? 'b' : 'a');

  t.equal(await manager.judge(READ, header), 'read');
  t.equal(await manager.judge(needing('admin'), manager.console.header), 'console');
  t.equal(await manager.judge(needing('anybody'), 'nonsense'), 'anybody');
  t.equal(await manager.judge(needing('submit'), header), 'permissionDenied');
  t.equal(manager.reads, 0, 'a known token needs no leader');

  t.equal(await manager.judge(READ), 'tokenMissing');
  t.equal(await manager.judge(READ, 'nonsense'), 'tokenInvalid');
  t.equal(await manager.judge(READ, withOtherSecret), 'tokenInvalid');
  t.equal(await manager.judge(READ, createToken('read', {}, 'c2').header), 'tokenWrongCluster');
});

t.test('a limited token is kept from the routes that cannot limit their answer', async (t) => {
  const manager = new Gatekeeper();
  const limited = manager.addToken('read', { queues: ['shop'] }).header;
  const wholeCluster = needing('read', { scoped: 'deny' });

  t.equal(await manager.judge(READ, limited), 'read');
  t.equal(await manager.judge(wholeCluster, limited), 'permissionDenied');
  t.equal(await manager.judge(wholeCluster, manager.addToken('read').header), 'read');
});

t.test(
  'an unknown token is looked up in the latest state, and checked like any other',
  async (t) => {
    const judgeNewToken = (rule: AccessRule) => {
      const manager = new Gatekeeper();
      const { token, header } = createToken('read', { queues: ['shop'] });
      manager.onRead = () => manager.state.access.tokens.set(token.id, token);
      return manager.judge(rule, header);
    };

    t.equal(await judgeNewToken(READ), 'read');
    t.equal(await judgeNewToken(needing('submit')), 'permissionDenied');
    t.equal(await judgeNewToken(needing('read', { scoped: 'deny' })), 'permissionDenied');
  },
);

t.test('the holder of an unknown token is told how to get another, or to wait', async (t) => {
  const manager = new Gatekeeper();
  const admit = async (header: string) => manager.authorizer.admit(READ, header, null);
  const { token, header } = createToken('admin');

  await t.rejects(admit(createToken('read').header), { message: /create NAME --role read/ });
  await t.rejects(admit(header), { code: 'tokenInvalid', message: /quorate tokens reset/ });
  manager.pendingTokenIds.add(token.id);
  await t.rejects(admit(header), { code: 'noLeader' });
});

t.test('a token that has been used ends at once with its date, record or agent', async (t) => {
  const manager = new Gatekeeper();
  const { tokens } = manager.state.access;
  const expiring = manager.addToken('read', { expiresAt: manager.clock.wallMs() + 10 });
  const revoked = manager.addToken('read');
  const replaced = manager.addToken('read');
  const ofAgent = manager.addToken('read', { manager: 'm2' });
  const judgeAll = () =>
    Promise.all(
      [expiring, revoked, replaced, ofAgent].map(({ header }) => manager.judge(READ, header)),
    );

  manager.clock.jump(9);
  t.same(await judgeAll(), Array(4).fill('read'));

  manager.clock.jump(1);
  tokens.delete(revoked.token.id);
  tokens.set(replaced.token.id, { ...replaced.token, hash: revoked.token.hash });
  manager.managers.pop();
  t.same(await judgeAll(), Array(4).fill('tokenInvalid'));
});

t.test('a token is hashed only at its first request', async (t) => {
  const { authorizer, console } = new Gatekeeper();
  const first = authorizer.admit(READ, console.header, null);
  void authorizer.admit(READ, console.header.replace('Bearer', 'bearer'), null);
  t.equal(authorizer.admit(READ, console.header, null), first);
});

t.test('a login ends with its own date, or with its token', async (t) => {
  const manager = new Gatekeeper();
  const nowMs = manager.clock.wallMs();

  function logIn(loginMs: number, tokenMs: number | null): string {
    const { token } = createToken('read', { expiresAt: tokenMs === null ? null : nowMs + tokenMs });
    const { credential, hash } = newLogin(systemRandom, token.id);
    const logins = [{ hash, expiresAt: nowMs + loginMs }];
    manager.state.access.tokens.set(token.id, { ...token, logins });
    return loginHeader(credential);
  }

  t.equal(await manager.judge(READ, logIn(1, null)), 'read');
  t.equal(await manager.judge(READ, logIn(1, 1)), 'read');
  for (const header of [logIn(0, null), logIn(1, 0), `${logIn(1, 1)}x`, 'Login unknown.secret'])
    await t.rejects(async () => manager.authorizer.admit(READ, header, null), {
      code: 'tokenInvalid',
      message: /this login has ended/,
    });
});

t.test('only a founding manager without TLS needs no token', async (t) => {
  const foundCluster = (manager: Gatekeeper): Gatekeeper => {
    manager.managers.push({ id: 3, name: 'm3', key: '' });
    return manager;
  };
  const MANAGER = needing('manager');

  t.equal(await foundCluster(new Gatekeeper()).judge(MANAGER), 'anybody');
  t.equal(await foundCluster(new Gatekeeper()).judge(READ), 'tokenMissing');
  t.equal(await foundCluster(new Gatekeeper(WITH_TLS)).judge(MANAGER), 'tokenMissing');
  t.equal(await new Gatekeeper().judge(MANAGER), 'tokenMissing');
});

t.test('with TLS, a join token only obtains a certificate', async (t) => {
  const plain = new Gatekeeper();
  t.equal(await plain.judge(WORKER, plain.addToken('worker').header), 'worker');

  const manager = new Gatekeeper(WITH_TLS);
  const { header } = manager.addToken('worker');
  t.equal(await manager.judge(WORKER, header), 'permissionDenied');
  t.equal(await manager.judge(needing('certificate'), header), 'worker');
  t.equal(await manager.judge(WORKER, manager.console.header), 'console');
});

t.test('after ten seconds without a leader, a manager admits only reads and workers', async (t) => {
  const manager = new Gatekeeper();
  const judge = (rule: AccessRule) => manager.judge(rule, manager.console.header);
  const SUBMIT = needing('submit');

  // The manager last sees its leader when this timer fires.
  manager.clock.jump(60_000);
  manager.replica.leaderId = NO_SERVER;
  manager.clock.jump(10_000);
  t.equal(await judge(SUBMIT), 'console');

  manager.clock.jump(1);
  t.equal(await judge(SUBMIT), 'noLeader');
  for (const role of ['metrics', 'read', 'known', 'worker'] as const)
    t.equal(await judge(needing(role)), 'console');

  manager.replica.leaderId = 2;
  t.equal(await judge(SUBMIT), 'console');
});

t.test('a connection is known once a request on it has been authorized', async (t) => {
  const manager = new Gatekeeper();
  const socket = new Socket();

  await manager.judge(needing('anybody'), undefined, socket);
  await manager.judge(READ, 'nonsense', socket);
  t.notOk(manager.authorizer.knows(socket));

  await manager.judge(READ, manager.console.header, socket);
  t.ok(manager.authorizer.knows(socket));
});

t.test('a node token is valid for its own node, with the scope of its join token', async (t) => {
  const manager = new Gatekeeper(WITH_TLS);
  const { token } = manager.addToken('worker', { queues: ['shop'] });
  const admit = async (node: string) =>
    manager.authorizer.admit(WORKER, nodeHeader(node, 'secret'), null);

  manager.setOwner('n1', token, toNodeKey('secret'));
  t.match(await admit('n1'), { boundTo: 'n1', queues: ['shop'] });
  t.equal(await manager.judge(READ, nodeHeader('n1', 'secret')), 'permissionDenied');
  t.equal(manager.reads, 0);

  t.equal(await manager.judge(WORKER, nodeHeader('n1', 'guess')), 'certificateRevoked');
  t.equal(await manager.judge(WORKER, nodeHeader('n2', 'secret')), 'certificateRevoked');

  manager.onRead = () => manager.setOwner('n2', token, toNodeKey('secret'));
  t.match(await admit('n2'), { boundTo: 'n2', queues: ['shop'] }, 'a claim that was not known yet');
});

t.test('the port for proxies admits no stranger, manager or join token', async (t) => {
  const manager = new Gatekeeper();
  const proxyPort = restrictToProxyPort(manager.authorizer);
  const judge = (rule: AccessRule, header?: string) =>
    getVerdict(() => proxyPort.admit(rule, header, null));
  const admin = manager.console.header;
  const joinToken = manager.addToken('worker', { queues: ['shop'] });
  manager.setOwner('n1', joinToken.token, toNodeKey('secret'));

  const publicApi = needing('anybody', { scoped: 'deny' });
  t.equal(await judge(needing('anybody', { path: '/health' })), 'anybody');
  t.equal(await judge(publicApi), 'tokenMissing');
  t.equal(await judge(publicApi, joinToken.header), 'worker');
  t.equal(await judge(READ, joinToken.header), 'permissionDenied');

  t.equal(await judge(needing('manager'), admin), 'permissionDenied');
  t.equal(await judge(routes.issueCertificate, admin), 'permissionDenied');
  t.equal(await judge(needing('known'), manager.addToken('manager').header), 'permissionDenied');

  t.equal(await judge(WORKER, admin), 'console');
  t.equal(await judge(WORKER, nodeHeader('n1', 'secret')), 'worker n1');
  t.equal(await judge(WORKER, joinToken.header), 'permissionDenied');

  const { token, header } = createToken('worker');
  manager.onRead = () => manager.state.access.tokens.set(token.id, token);
  t.equal(await judge(WORKER, header), 'permissionDenied', 'a token that was not known yet');
});

t.test(
  'open streams are checked each second, 500 at a time, and never twice at once',
  async (t) => {
    const clock = new ManualClock();
    const open = new Set(Array.from({ length: 502 }, (_, index) => index));
    const HANGS = 501;
    const checked: number[] = [];
    const timer = reauthorizePeriodically(clock, open, (stream) => {
      checked.push(stream);
      return stream === HANGS ? new Promise(() => {}) : Promise.resolve();
    });

    await clock.advance(1000);
    t.equal(checked.splice(0).length, 500);

    open.delete(0);
    await clock.advance(50);
    t.same(checked.splice(0), [1], 'a stream that has closed meanwhile is left out');

    await clock.advance(900);
    t.same(checked, []);
    await clock.advance(100);
    t.same([checked.length, checked.includes(HANGS)], [500, false]);

    timer.cancel();
    t.equal(clock.pending, 0);
  },
);
