/**
 * Refused commands about tokens, certificates and the names of nodes.
 *
 * A `Story` is a cluster in memory with one node, `n`. `refuses` asserts the outcome of a command,
 * and that nothing has changed.
 */

import { MAX_TOKENS } from '../../../../src/model/access/credentials.ts';
import type { Command } from '../../../../src/model/command.ts';
import { nodeId } from '../../../../src/model/ids.ts';
import { withOptions } from '../../../../src/model/tasks/spec.ts';
import { register, VERSION_10 } from '../../../support/cluster/replicas.ts';
import { job, putSchedule, putToken, Story, stale, times } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { slow } from '../../../support/slow.ts';

const removeToken = (id: string): Command => ({ type: 'removeToken', id });
/** The worker of node `m` asks for a certificate. In a renewal, `renewsKey` is its current key. */
const issueCertificate = (
  tokenId: string,
  key: string,
  renewsKey: string | null = null,
): Command => ({
  type: 'issueCertificate',
  id: 'worker/m/1',
  worker: { nodeId: nodeId('m'), tokenId, key, renewsKey },
});
const registerAs = (tokenId: string, key: string | null) =>
  ({ ...register('m', {}), credential: { tokenId, key } }) as Command;
const REVOKED = { code: 'credentialRevoked', nodeId: 'm' } as const;

t.test('the name of a token is taken until it expires', async () => {
  const cluster = new Story();
  cluster.accepts(putToken('a', { expiresAt: cluster.at + 10 }), putToken('other'));
  cluster.accepts(putSchedule({ task: withOptions(job(''), { tokenId: 'a' }) }));

  cluster.refuses(putToken('b', { name: 'a' }), { code: 'tokenNameConflict', name: 'a' });
  cluster.wait(10).accepts(putToken('b', { name: 'a' }));
});

slow.test('the number of tokens is limited', async () => {
  const cluster = new Story();
  cluster.accepts(...times(MAX_TOKENS, (i) => putToken(`t${i}`)));

  cluster.refuses(putToken('more'), { code: 'tooManyTokens' });
  cluster.accepts(putToken('t0'));
});

t.test('an unknown token cannot be removed, or log in or out', async () => {
  const cluster = new Story();
  const missing = { code: 'tokenNotFound', id: 'a' } as const;
  const login = { type: 'login', tokenId: 'a', login: { hash: 'h', expiresAt: 9e9 } } as const;
  const commands: Command[] = [
    login,
    { type: 'logout', tokenId: 'a', hash: 'h' },
    removeToken('a'),
  ];

  for (const command of commands) cluster.refuses(command, missing);
  cluster.accepts(putToken('a'), ...commands);
});

t.test('the last lasting admin token stays', async () => {
  const cluster = new Story();
  cluster.accepts(
    putToken('a', { role: 'admin' }),
    putToken('worker'),
    putToken('brief', { role: 'admin', expiresAt: cluster.at + 10 }),
  );

  cluster.refuses(removeToken('a'), { code: 'lastAdmin', name: 'a' });
  cluster.wait(10).accepts(removeToken('brief'));
  cluster.accepts(
    putToken('b', { role: 'admin', manager: 'm' }),
    removeToken('a'),
    removeToken('b'),
  );
});

t.test('of two concurrent rotations of the CA, the first counts', async () => {
  const cluster = new Story();
  /** `after` is the certificate that the caller believes to be the newest. */
  const addCa = (certificate: string, after: string | null): Command => ({
    type: 'addCa',
    ca: { certificate, crossSigned: null, key: 'k' },
    after,
  });

  cluster.accepts(addCa('1', null), addCa('2', '1'), addCa('2', '1'));
  cluster.refuses(addCa('3', '1'), stale(/rotated concurrently/));
});

t.test(
  'the name of a node is refused while it is reserved or in use, and to another token',
  async () => {
    const cluster = new Story();
    const inUse = { code: 'nodeOwned', reason: 'inUse' } as const;

    cluster.accepts(putToken('a'), putToken('b'), issueCertificate('a', 'k1'));
    cluster.refuses(issueCertificate('a', 'k2'), inUse);

    // A name is reserved for 5 s after its certificate was issued.
    cluster.wait(5000).accepts(issueCertificate('a', 'k2'), registerAs('a', 'k2'));
    cluster.refuses(issueCertificate('a', 'k3'), inUse);

    cluster.accepts(cluster.lossOf(nodeId('m')));
    cluster.refuses(issueCertificate('b', 'k3'), { code: 'nodeOwned', reason: 'otherToken' });

    cluster.accepts(issueCertificate('a', 'k3'));
    cluster.refuses(registerAs('b', null), { code: 'nodeOwned', reason: 'otherToken' });
  },
);

t.test('only the holder of the key moves a name to a new token', async () => {
  const cluster = new Story();
  const otherToken = { code: 'nodeOwned', reason: 'otherToken' } as const;
  const rotate = (previousKey: string): Command => ({
    type: 'issueCertificate',
    id: 'worker/m/2',
    worker: { nodeId: nodeId('m'), tokenId: 'b', key: 'k2', renewsKey: null, previousKey },
  });
  const join = [putToken('a'), putToken('b'), issueCertificate('a', 'k1'), registerAs('a', 'k1')];

  cluster.accepts(...join).refuses(rotate('guess'), otherToken);
  cluster.accepts(rotate('k1'));

  const old = new Story();
  for (const { state } of [old.leader, old.follower, old.restarted]) state.version = VERSION_10;
  old.accepts(...join).refuses(rotate('k1'), otherToken);
});

t.test('a freed name is refused to a token that does not cover its node', async () => {
  const cluster = new Story();
  const narrower = { code: 'nodeOwned', reason: 'narrowerToken' } as const;
  cluster.accepts(putToken('a'), issueCertificate('a', 'k'), registerAs('a', 'k'));
  cluster.accepts(removeToken('a'), cluster.lossOf(nodeId('m')));
  cluster.accepts(
    putToken('queues', { queues: ['work'] }),
    putToken('labels', { labels: { zone: 'other' } }),
    putToken('same-labels', { labels: cluster.node(nodeId('m')).labels }),
  );

  cluster.refuses(issueCertificate('queues', 'k'), narrower);
  cluster.refuses(registerAs('labels', null), narrower);
  cluster.accepts(issueCertificate('same-labels', 'k'));
});

t.test('only the key that owns a name registers and renews', async () => {
  const cluster = new Story();
  cluster.refuses(issueCertificate('a', 'k'), REVOKED);

  cluster.accepts(
    putToken('a'),
    issueCertificate('a', 'k'),
    issueCertificate('a', 'k'),
    issueCertificate('a', 'k', 'k'),
  );
  cluster.refuses(issueCertificate('a', 'k', 'old'), REVOKED);
  cluster.refuses(issueCertificate('a', 'old', 'old'), REVOKED);
  cluster.refuses(registerAs('a', 'old'), REVOKED);
  cluster.refuses(registerAs('b', 'k'), REVOKED);
});

t.test('a limited token obtains certificates only for workers', async () => {
  const cluster = new Story();
  const forManager = { type: 'issueCertificate', id: 'manager/m/1' } as const;

  cluster.refuses(
    { ...forManager, scope: ['work'] },
    { code: 'outOfScope', subject: 'the whole cluster' },
  );
  cluster.accepts(forManager, putToken('a'), { ...issueCertificate('a', 'k'), scope: ['work'] });
});

t.test(
  'the new token of an agent gets the nodes of its processes at once, and no others',
  async () => {
    const cluster = new Story();
    const claim = (node: string, tokenId: string) =>
      ({ ...register(node, {}), credential: { tokenId, key: null } }) as Command;
    // The worker processes of the agent `m` are named m, m-2 and so on. m-x is not one of them.
    const agent = { role: 'admin', manager: 'm' } as const;

    cluster.accepts(putToken('a', agent), claim('m', 'a'), claim('m-2', 'a'), claim('m-x', 'a'));
    cluster.accepts(removeToken('a'), putToken('b', agent), claim('m', 'b'), claim('m-2', 'b'));
    cluster.refuses(claim('m-x', 'b'), { code: 'nodeOwned', reason: 'inUse' });
  },
);
