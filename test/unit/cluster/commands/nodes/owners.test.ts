/**
 * Which token and which key may use the name of a node.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome.
 */

import { MAX_NODE_OWNERS, type Token } from '../../../../../src/model/access/credentials.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { nodeId } from '../../../../../src/model/ids.ts';
import { bare, Cluster, register, VERSION_10 } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const NODE = nodeId('n');
const putToken = (id: string, more: Partial<Token> = {}): Command => ({
  type: 'putToken',
  token: { id, name: id, role: 'worker', hash: 'h', createdAt: 0, expiresAt: null, ...more },
});
/** A worker asks for a certificate for `key`. In a renewal, `renewsKey` is its current key. */
const issueCertificate = (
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
  const cluster = new Cluster();
  cluster.apply(putToken('a'), putToken('b'));

  cluster.one(issueCertificate('a', 'k1'), 'ok');
  cluster.one(issueCertificate('a', 'k1'), 'ok');
  t.match(
    cluster.one(issueCertificate('a', 'k2'), 'nodeOwned'),
    { reason: 'inUse' },
    'reserved until its worker registers',
  );

  // The reservation ends after 5 s. The next key registers, and so keeps the name.
  cluster.wait(5000).one(issueCertificate('a', 'k2'), 'ok');
  cluster.one(registerAs('a', 'k1'), 'credentialRevoked');
  const { session } = cluster.one(registerAs('a', 'k2'), 'registered');
  t.match(cluster.wait(60_000).one(issueCertificate('a', 'k3'), 'nodeOwned'), { reason: 'inUse' });

  // The name of a lost node still belongs to its token.
  cluster.one({ type: 'loseNode', nodeId: NODE, session, reason: 'silent' }, 'ok');
  t.match(cluster.one(issueCertificate('b', 'k3'), 'nodeOwned'), { reason: 'otherToken' });

  // A removal with a session is the leader's cleanup of a lost node.
  cluster.one({ type: 'removeNode', nodeId: NODE, session }, 'ok');
  t.match(
    cluster.one(issueCertificate('b', 'k3'), 'nodeOwned'),
    { reason: 'otherToken' },
    'only an operator frees the name',
  );

  // The same token may bring a new key, which revokes the old one.
  cluster.one(issueCertificate('a', 'k3'), 'ok');
  cluster.one(issueCertificate('a', 'k2', 'k2'), 'credentialRevoked');

  // A removal without a session comes from an operator.
  cluster.one({ type: 'removeNode', nodeId: NODE }, 'ok');
  cluster.one(issueCertificate('a', 'k3', 'k3'), 'credentialRevoked');
  cluster.one(issueCertificate('b', 'k4'), 'ok');
});

t.test('a token fixes labels and can be revoked after its record has expired', async (t) => {
  const cluster = new Cluster();
  cluster.apply(
    putToken('a', { expiresAt: cluster.at + 10, labels: { zone: 'dmz' } }),
    issueCertificate('a', 'k'),
  );
  cluster.wait(20).apply(putToken('b'));
  t.notOk(cluster.state.access.tokens.has('a'));

  cluster.one(registerAs('a', 'k'), 'registered');
  t.same(cluster.node('n').labels, { zone: 'dmz' });

  cluster.one({ type: 'removeToken', id: 'a' }, 'ok');
  cluster.one(registerAs('a', 'k'), 'credentialRevoked');
  cluster.one(issueCertificate('a', 'k'), 'credentialRevoked');
});

t.test('only a later token of the same agent gets its live node', async () => {
  const cluster = new Cluster();
  // An agent runs both a manager and a worker. Its token has the name of that manager.
  const putAgentToken = (id: string, manager: string) => putToken(id, { role: 'admin', manager });
  cluster.apply(putAgentToken('a', 'n'), issueCertificate('a', 'k1'), registerAs('a', 'k1'));
  cluster.one({ type: 'removeToken', id: 'a' }, 'ok');
  cluster.apply(putAgentToken('b', 'n'), putAgentToken('c', 'n'), putAgentToken('other', 'm'));

  for (const id of ['b', 'c']) {
    cluster.one(issueCertificate('other', 'k'), 'nodeOwned');
    cluster.one(issueCertificate(id, id), 'ok');
    cluster.one(registerAs(id, id), 'registered');
  }
  cluster.one(issueCertificate('c', 'copy'), 'nodeOwned');
});

t.test('without TLS a name belongs to its token', async (t) => {
  const cluster = new Cluster();
  cluster.apply(putToken('a'), putToken('b'));
  t.match(cluster.apply(registerAs('a', null), registerAs('b', null), registerAs('a', null)), [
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
      issueCertificate('a', 'k', null, 'away'),
      issueCertificate('b', 'k'),
      registerAs('b', 'k'),
    );

    apply(
      ...Array.from({ length: MAX_NODE_OWNERS }, (_, index) =>
        issueCertificate('b', 'k', null, `x${index}`),
      ),
    );
    const { nodeOwners } = state.access;
    t.same(
      [nodeOwners.size, ...['away', 'n', 'x0'].map((name) => nodeOwners.has(nodeId(name)))],
      [MAX_NODE_OWNERS, true, true, false],
    );
  },
);

t.test('a claim lapses unless a worker of its token has registered', async (t) => {
  const cluster = new Cluster();
  cluster.apply(putToken('a'), putToken('b'), issueCertificate('a', 'k1'));
  t.match(cluster.one(issueCertificate('b', 'k2'), 'nodeOwned'), { reason: 'inUse' });

  cluster.wait(5000).one(issueCertificate('b', 'k2'), 'ok');
  cluster.one(registerAs('a', 'k1'), 'credentialRevoked');
  const { session } = cluster.one(registerAs('b', 'k2'), 'registered');

  cluster.one({ type: 'loseNode', nodeId: NODE, session, reason: 'silent' }, 'ok');
  cluster.one({ type: 'removeNode', nodeId: NODE, session }, 'ok');
  for (const replacement of ['k3', 'k4']) {
    cluster.one(issueCertificate('b', replacement), 'ok');
    t.match(cluster.wait(5000).one(issueCertificate('a', 'k1'), 'nodeOwned'), {
      reason: 'otherToken',
    });
  }
});

t.test('a renewal cannot change the key', async () => {
  const cluster = new Cluster();
  cluster.apply(putToken('a'), issueCertificate('a', 'k1'));
  cluster.one(issueCertificate('a', 'k2', 'k1'), 'credentialRevoked');
  cluster.one(issueCertificate('a', 'k1', 'k1'), 'ok');
});

t.test('the holder of the key moves a living node to a token that covers it', async (t) => {
  const rotate = (tokenId: string, key: string, previousKey: string): Command => ({
    type: 'issueCertificate',
    id: 'worker/n/2',
    worker: { nodeId: NODE, tokenId, key, renewsKey: null, previousKey },
  });
  const join = (cluster: Cluster): Cluster => {
    cluster.apply(putToken('a'), putToken('b'), putToken('team', { queues: ['team-*'] }));
    cluster.apply(issueCertificate('a', 'k1'), registerAs('a', 'k1'));
    return cluster;
  };

  const cluster = join(new Cluster());
  t.match(cluster.one(rotate('b', 'k2', 'guess'), 'nodeOwned'), { reason: 'otherToken' });
  t.match(cluster.one(rotate('team', 'k2', 'k1'), 'nodeOwned'), { reason: 'narrowerToken' });
  cluster.one(rotate('b', 'k2', 'k1'), 'ok');
  // The response was lost.
  cluster.one(rotate('b', 'k2', 'k1'), 'ok');

  cluster.one(registerAs('a', 'k1'), 'credentialRevoked');
  cluster.one(rotate('a', 'k3', 'k1'), 'nodeOwned');
  cluster.one({ type: 'removeToken', id: 'a' }, 'ok');
  cluster.one(registerAs('b', 'k2'), 'registered');

  const old = new Cluster();
  for (const { state } of [old.leader, old.follower, old.restarted]) state.version = VERSION_10;
  t.match(join(old).one(rotate('b', 'k2', 'k1'), 'nodeOwned'), { reason: 'otherToken' });
});
