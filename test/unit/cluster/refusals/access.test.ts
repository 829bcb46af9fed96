import { MAX_TOKENS } from '../../../../src/model/access.js';
import type { Command } from '../../../../src/model/command.js';
import { nodeId } from '../../../../src/model/ids.js';
import { withOptions } from '../../../../src/model/spec.js';
import t from '../../../exact-tap.js';
import { slow } from '../../../slow.js';
import { register } from '../helpers.js';
import { job, putSchedule, putToken, Story, stale, times } from './story.js';

const removeToken = (id: string): Command => ({ type: 'removeToken', id });
const issue = (tokenId: string, key: string, renewsKey: string | null = null): Command => ({
  type: 'issueCertificate',
  id: 'worker/m/1',
  worker: { nodeId: nodeId('m'), tokenId, key, renewsKey },
});
const registerAs = (tokenId: string, key: string | null) =>
  ({ ...register('m', {}), credential: { tokenId, key } }) as Command;
const REVOKED = { code: 'credentialRevoked', nodeId: 'm' } as const;

t.test('the name of a token is taken until it expires', async () => {
  const c = new Story();
  c.accepts(putToken('a', { expiresAt: c.at + 10 }), putToken('other'));
  c.accepts(putSchedule({ task: withOptions(job(''), { tokenId: 'a' }) }));
  c.refuses(putToken('b', { name: 'a' }), { code: 'tokenNameConflict', name: 'a' });
  c.wait(10).accepts(putToken('b', { name: 'a' }));
});

slow.test('the number of tokens is limited', async () => {
  const c = new Story();
  c.accepts(...times(MAX_TOKENS, (i) => putToken(`t${i}`)));
  c.refuses(putToken('more'), { code: 'tooManyTokens' });
  c.accepts(putToken('t0'));
});

t.test('an unknown token cannot be removed, or log in or out', async () => {
  const c = new Story();
  const missing = { code: 'tokenNotFound', id: 'a' } as const;
  const login = { type: 'login', tokenId: 'a', login: { hash: 'h', expiresAt: 9e9 } } as const;
  const commands: Command[] = [
    login,
    { type: 'logout', tokenId: 'a', hash: 'h' },
    removeToken('a'),
  ];
  for (const command of commands) c.refuses(command, missing);
  c.accepts(putToken('a'), ...commands);
});

t.test('the last lasting admin token stays', async () => {
  const c = new Story();
  c.accepts(
    putToken('a', { role: 'admin' }),
    putToken('worker'),
    putToken('brief', { role: 'admin', expiresAt: c.at + 10 }),
  );
  c.refuses(removeToken('a'), { code: 'lastAdmin', name: 'a' });
  c.wait(10).accepts(removeToken('brief'));
  c.accepts(putToken('b', { role: 'admin', manager: 'm' }), removeToken('a'), removeToken('b'));
});

t.test('of two concurrent rotations of the CA, the first counts', async () => {
  const c = new Story();
  const addCa = (certificate: string, after: string | null): Command => ({
    type: 'addCa',
    ca: { certificate, crossSigned: null, key: 'k' },
    after,
  });
  c.accepts(addCa('1', null), addCa('2', '1'), addCa('2', '1'));
  c.refuses(addCa('3', '1'), stale(/rotated concurrently/));
});

t.test(
  'the name of a node is refused while it is reserved or in use, and to another token',
  async () => {
    const c = new Story();
    const inUse = { code: 'nodeOwned', reason: 'inUse' } as const;
    c.accepts(putToken('a'), putToken('b'), issue('a', 'k1'));
    c.refuses(issue('a', 'k2'), inUse);
    c.wait(5000).accepts(issue('a', 'k2'), registerAs('a', 'k2'));
    c.refuses(issue('a', 'k3'), inUse);
    c.accepts(c.lossOf(nodeId('m')));
    c.refuses(issue('b', 'k3'), { code: 'nodeOwned', reason: 'otherToken' });
    c.accepts(issue('a', 'k3'));
    c.refuses(registerAs('b', null), { code: 'nodeOwned', reason: 'otherToken' });
  },
);

t.test('only the key that owns a name registers and renews', async () => {
  const c = new Story();
  c.refuses(issue('a', 'k'), REVOKED);
  c.accepts(putToken('a'), issue('a', 'k'), issue('a', 'k'), issue('a', 'k', 'k'));
  c.refuses(issue('a', 'k', 'old'), REVOKED);
  c.refuses(issue('a', 'old', 'old'), REVOKED);
  c.refuses(registerAs('a', 'old'), REVOKED);
  c.refuses(registerAs('b', 'k'), REVOKED);
});

t.test('a limited token obtains certificates only for workers', async () => {
  const c = new Story();
  const forManager = { type: 'issueCertificate', id: 'manager/m/1' } as const;
  c.refuses(
    { ...forManager, scope: ['work'] },
    { code: 'outOfScope', subject: 'the whole cluster' },
  );
  c.accepts(forManager, putToken('a'), { ...issue('a', 'k'), scope: ['work'] });
});

t.test(
  'the new token of an agent gets the nodes of its processes at once, and no others',
  async () => {
    const c = new Story();
    const claim = (node: string, tokenId: string) =>
      ({ ...register(node, {}), credential: { tokenId, key: null } }) as Command;
    const agent = { role: 'admin', manager: 'm' } as const;
    c.accepts(putToken('a', agent), claim('m', 'a'), claim('m-2', 'a'), claim('m-x', 'a'));
    c.accepts(removeToken('a'), putToken('b', agent), claim('m', 'b'), claim('m-2', 'b'));
    c.refuses(claim('m-x', 'b'), { code: 'nodeOwned', reason: 'inUse' });
  },
);
