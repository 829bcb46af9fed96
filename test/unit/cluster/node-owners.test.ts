import { MAX_NODE_OWNERS, type Token } from '../../../src/model/access.js';
import type { Command } from '../../../src/model/command.js';
import { nodeId } from '../../../src/model/ids.js';
import t from '../../exact-tap.js';
import { bare, Cluster, register } from './helpers.js';

const n = nodeId('n');
const putToken = (id: string, more: Partial<Token> = {}): Command => ({
  type: 'putToken',
  token: { id, name: id, role: 'worker', hash: 'h', createdAt: 0, expiresAt: null, ...more },
});
const issue = (
  tokenId: string,
  key: string,
  renewsKey: string | null = null,
  name = 'n',
): Command => ({
  type: 'issueCertificate',
  id: `worker/${name}/1`,
  worker: { nodeId: nodeId(name), tokenId, key, renewsKey },
});
const registerAs = (tokenId: string, key: string | null): Command =>
  ({ ...register('n', { labels: { own: 'x' } }), credential: { tokenId, key } }) as Command;

t.test('a name belongs to its key, then to its token, until an operator removes it', async (t) => {
  const c = new Cluster();
  c.apply(putToken('a'), putToken('b'));
  c.one(issue('a', 'k1'), 'ok');
  c.one(issue('a', 'k1'), 'ok');
  t.match(
    c.one(issue('a', 'k2'), 'nodeOwned'),
    { reason: 'inUse' },
    'reserved until its worker registers',
  );
  c.wait(5000).one(issue('a', 'k2'), 'ok');
  c.one(registerAs('a', 'k1'), 'credentialRevoked');
  const { session } = c.one(registerAs('a', 'k2'), 'registered');
  t.match(c.wait(60_000).one(issue('a', 'k3'), 'nodeOwned'), { reason: 'inUse' });
  c.one({ type: 'loseNode', nodeId: n, session, reason: 'silent' }, 'ok');
  t.match(c.one(issue('b', 'k3'), 'nodeOwned'), { reason: 'otherToken' });
  c.one({ type: 'removeNode', nodeId: n, session }, 'ok');
  t.match(
    c.one(issue('b', 'k3'), 'nodeOwned'),
    { reason: 'otherToken' },
    'only an operator frees the name',
  );
  c.one(issue('a', 'k3'), 'ok');
  c.one(issue('a', 'k2', 'k2'), 'credentialRevoked');
  c.one({ type: 'removeNode', nodeId: n }, 'ok');
  c.one(issue('a', 'k3', 'k3'), 'credentialRevoked');
  c.one(issue('b', 'k4'), 'ok');
});

t.test('a token fixes labels and can be revoked after its record has expired', async (t) => {
  const c = new Cluster();
  c.apply(putToken('a', { expiresAt: c.at + 10, labels: { zone: 'dmz' } }), issue('a', 'k'));
  c.wait(20).apply(putToken('b'));
  t.notOk(c.state.access.tokens.has('a'));
  c.one(registerAs('a', 'k'), 'registered');
  t.same(c.node('n').labels, { zone: 'dmz' });
  c.one({ type: 'removeToken', id: 'a' }, 'ok');
  c.one(registerAs('a', 'k'), 'credentialRevoked');
  c.one(issue('a', 'k'), 'credentialRevoked');
});

t.test('only a later token of the same agent gets its live node', async () => {
  const c = new Cluster();
  const putAgentToken = (id: string, manager: string) => putToken(id, { role: 'admin', manager });
  c.apply(putAgentToken('a', 'n'), issue('a', 'k1'), registerAs('a', 'k1'));
  c.one({ type: 'removeToken', id: 'a' }, 'ok');
  c.apply(putAgentToken('b', 'n'), putAgentToken('c', 'n'), putAgentToken('other', 'm'));
  for (const id of ['b', 'c']) {
    c.one(issue('other', 'k'), 'nodeOwned');
    c.one(issue(id, id), 'ok');
    c.one(registerAs(id, id), 'registered');
  }
  c.one(issue('c', 'copy'), 'nodeOwned');
});

t.test('without TLS a name belongs to its token', async (t) => {
  const c = new Cluster();
  c.apply(putToken('a'), putToken('b'));
  t.match(c.apply(registerAs('a', null), registerAs('b', null), registerAs('a', null)), [
    { code: 'registered' },
    { code: 'nodeOwned' },
    { code: 'registered' },
  ]);
});

t.test(
  'a flood of names is bounded, and evicts neither living nodes nor those of other tokens',
  async (t) => {
    const { state, apply } = bare();
    apply(
      putToken('a'),
      putToken('b'),
      issue('a', 'k', null, 'away'),
      issue('b', 'k'),
      registerAs('b', 'k'),
    );
    apply(
      ...Array.from({ length: MAX_NODE_OWNERS }, (_, index) => issue('b', 'k', null, `x${index}`)),
    );
    const { nodeOwners } = state.access;
    t.same(
      [nodeOwners.size, ...['away', 'n', 'x0'].map((name) => nodeOwners.has(nodeId(name)))],
      [MAX_NODE_OWNERS, true, true, false],
    );
  },
);

t.test('a claim lapses unless a worker of its token has registered', async (t) => {
  const c = new Cluster();
  c.apply(putToken('a'), putToken('b'), issue('a', 'k1'));
  t.match(c.one(issue('b', 'k2'), 'nodeOwned'), { reason: 'inUse' });
  c.wait(5000).one(issue('b', 'k2'), 'ok');
  c.one(registerAs('a', 'k1'), 'credentialRevoked');
  const { session } = c.one(registerAs('b', 'k2'), 'registered');
  c.one({ type: 'loseNode', nodeId: n, session, reason: 'silent' }, 'ok');
  c.one({ type: 'removeNode', nodeId: n, session }, 'ok');
  for (const replacement of ['k3', 'k4']) {
    c.one(issue('b', replacement), 'ok');
    t.match(c.wait(5000).one(issue('a', 'k1'), 'nodeOwned'), { reason: 'otherToken' });
  }
});

t.test('a renewal cannot change the key', async () => {
  const c = new Cluster();
  c.apply(putToken('a'), issue('a', 'k1'));
  c.one(issue('a', 'k2', 'k1'), 'credentialRevoked');
  c.one(issue('a', 'k1', 'k1'), 'ok');
});
