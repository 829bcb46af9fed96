/** Which worker may claim the name of a node, and what a refused worker is told. */
import type { ClaimRejection } from '../../../../../src/cluster/commands/nodes/owners.ts';
import {
  ownershipError,
  refuseAgentNode,
  toClaim,
} from '../../../../../src/manager/api/access/node-owners.ts';
import type { Replica } from '../../../../../src/manager/replica/replica.ts';
import { ANONYMOUS, type Caller } from '../../../../../src/manager/shared/roles.ts';
import type { Token } from '../../../../../src/model/access/credentials.ts';
import { nodeId } from '../../../../../src/model/ids.ts';
import type { RegisterBody } from '../../../../../src/protocol/schemas/workers.ts';
import { Cluster, register } from '../../../../support/cluster/replicas.ts';
import { putToken } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';

const WORKER_ID = '00000000-0000-4000-8000-000000000000';

/** Without TLS, the token of an agent has the role admin. With TLS, it has the role worker. */
const TOKENS = {
  admin: { role: 'admin' },
  agent: { role: 'admin', manager: 'm1' },
  otherAgent: { role: 'admin', manager: 'm2' },
  agentWithTls: { role: 'worker', manager: 'm3' },
  worker: { role: 'worker' },
} satisfies Record<string, Partial<Token>>;

const callerOf = (token: keyof typeof TOKENS): Caller => ({
  ...ANONYMOUS,
  role: TOKENS[token].role,
  token,
});

/** A cluster in which the agent m1 owns the node m1, and a plain worker owns the node n1. */
function createState() {
  const cluster = new Cluster();
  cluster.apply(...Object.entries(TOKENS).map(([id, fields]) => putToken(id, fields)));

  for (const [node, tokenId, incarnation] of [
    ['m1', 'agent', `${WORKER_ID}.00000001`],
    ['n1', 'worker', 'first'],
  ] as const) {
    const claim = { credential: { tokenId, key: null } };
    cluster.one({ ...register(node, { incarnation }), ...claim }, 'registered');
  }
  return cluster.state;
}

const toBody = (fields: Partial<RegisterBody>) =>
  ({ id: 'm1', incarnation: 'new', ...fields }) as RegisterBody;

t.test('workers and agents claim their nodes, but admins and managers do not', async (t) => {
  const state = createState();
  const claim = (caller: Caller | null, fields = {}) => toClaim(state, toBody(fields), caller);
  const asAgent = { agent: true };

  t.same(claim(callerOf('worker')), { tokenId: 'worker', key: null });
  t.same(claim({ ...callerOf('worker'), key: 'k' }), { tokenId: 'worker', key: 'k' });
  t.same(claim(callerOf('agent'), asAgent), { tokenId: 'agent', key: null, isAgent: true });

  t.equal(claim(callerOf('agent')), null);
  for (const caller of [null, callerOf('admin'), { ...ANONYMOUS, role: 'manager' } as const])
    t.equal(claim(caller, asAgent), null);
});

t.test("no other worker starts on an agent's node", async (t) => {
  const state = createState();
  const volumes = [{ name: 'db', id: '1' }];
  const cases: [token: keyof typeof TOKENS, body: Partial<RegisterBody>, isRefused: boolean][] = [
    ['admin', {}, true],
    ['admin', { id: 'n1' }, false],
    ['admin', { session: 1 }, false],
    ['admin', { incarnation: `${WORKER_ID}.00000002` }, false],
    ['admin', { incarnation: `${WORKER_ID.replace('0', '1')}.00000002` }, true],
    ['agent', { agent: true }, false],
    ['agent', {}, true],
    ['agent', { id: 'other' }, false],
    ['otherAgent', { agent: true }, true],
    // The claim of this worker is refused later, when its registration is applied.
    ['worker', {}, false],
    ['agentWithTls', { id: 'm3', agent: true }, false],
    ['agentWithTls', { id: 'm3' }, true],
    ['agentWithTls', { id: 'm3', volumes }, false],
    ['agentWithTls', { id: 'other' }, false],
  ];

  for (const [token, fields, isRefused] of cases) {
    const start = () => refuseAgentNode(state, toBody(fields), callerOf(token));
    const title = `${token} ${JSON.stringify(fields)}`;
    if (isRefused) t.throws(start, { code: 'nodeConflict' }, title);
    else t.doesNotThrow(start, title);
  }
});

t.test('a refused worker is told to try again only if the name will become free', async (t) => {
  const state = createState();
  type Reason = Extract<ClaimRejection, { code: 'nodeOwned' }>['reason'];

  /** `watch` stands for a connected worker of that node. */
  function explain(node: string, reason: Reason, watch?: { isOfAdmin: boolean }) {
    const replica = { state, leadership: { watches: new Map([[node, watch]]) } };
    const rejection = { code: 'nodeOwned', nodeId: nodeId(node), reason } as const;
    return ownershipError(replica as unknown as Replica, rejection);
  }

  t.match(explain('m1', 'otherToken').message, /belongs to the agent m1/);
  t.match(explain('n1', 'otherToken').message, /joined with another token/);
  t.match(explain('m1', 'narrowerToken').message, /queues or labels that this token does not/);
  t.match(explain('n1', 'inUse', { isOfAdmin: false }).message, /another connected worker/);
  t.match(explain('unowned', 'inUse', { isOfAdmin: true }).message, /another connected worker/);
  t.match(explain('unowned', 'inUse', { isOfAdmin: false }), { retryAfterMs: 1000 });
  t.match(explain('n1', 'inUse'), { retryAfterMs: 1000 });

  const revoked = { code: 'credentialRevoked', nodeId: nodeId('n1') } as const;
  t.match(ownershipError({ state } as Replica, revoked), { code: 'certificateRevoked' });
});
