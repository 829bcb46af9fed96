/**
 * An authorizer on a manager that has only a state and a list of members. The test changes both
 * directly, and chooses what the manager learns when it next reads the leader's state.
 */
import type { Socket } from 'node:net';
import { createState } from '../../../../../src/cluster/state/state.ts';
import { type AccessRule, Authorizer } from '../../../../../src/manager/api/access/authorizer.ts';
import type { Keyring } from '../../../../../src/manager/keys/keyring.ts';
import { newToken } from '../../../../../src/manager/keys/token.ts';
import type { Replica } from '../../../../../src/manager/replica/replica.ts';
import type { Caller } from '../../../../../src/manager/shared/roles.ts';
import type { Role, Token } from '../../../../../src/model/access/credentials.ts';
import type { RequiredRole } from '../../../../../src/model/access/permissions.ts';
import { nodeId } from '../../../../../src/model/ids.ts';
import type { QuorateError } from '../../../../../src/protocol/errors.ts';
import { bearer } from '../../../../../src/protocol/token.ts';
import { systemRandom } from '../../../../../src/shared/random.ts';
import { ManualClock } from '../../../../support/manual-clock.ts';

export const CLUSTER_ID = 'c1';

export const needing = (role: RequiredRole, more: Partial<AccessRule> = {}): AccessRule => ({
  role,
  scoped: 'allow',
  method: 'POST',
  path: '/v1/any',
  ...more,
});

/** A token that no manager knows yet, and its authorization header. Its name is its role. */
export function createToken(role: Role, fields: Partial<Token> = {}, clusterId = CLUSTER_ID) {
  const settings = { name: role, role, createdAt: 0, expiresAt: null, ...fields };
  const { text, token } = newToken(systemRandom, { clusterId, caFingerprint: null }, settings);
  return { token, header: bearer(text) };
}

/** Returns the name of the admitted caller, or the code of the error. */
export async function getVerdict(admit: () => Caller | Promise<Caller>): Promise<string> {
  try {
    return (await admit()).name;
  } catch (error) {
    return (error as QuorateError).code ?? Promise.reject(error);
  }
}

export class Gatekeeper {
  readonly clock = new ManualClock();
  readonly state = createState(undefined, () => undefined);
  /** Manager 3 has been removed. A manager without a key has not joined yet. */
  readonly managers = [1, 2].map((id) => ({ id, name: `m${id}`, key: 'key' }));
  readonly console = createToken('admin', { name: 'console' });
  readonly pendingTokenIds = new Set<string>();
  readonly authorizer: Authorizer;
  /** How often the manager has asked for the leader's state. */
  reads = 0;
  onRead: () => unknown = () => {};

  readonly replica = {
    leaderId: 1,
    config: { clusterId: CLUSTER_ID },
    state: this.state,
    dateMs: () => this.clock.wallMs(),
    read: async () => {
      this.reads++;
      this.onRead();
    },
    members: {
      book: { managers: this.managers, nextId: 4 },
      entry: (id: number) => this.managers.find((manager) => manager.id === id) ?? null,
      hasName: (name: string) => this.managers.some((manager) => manager.name === name),
    },
  };

  /** A manager with a keyring uses TLS. */
  constructor(ring: Pick<Keyring, 'cas'> | null = null) {
    this.authorizer = new Authorizer({
      replica: this.replica as unknown as Replica,
      clock: this.clock,
      console: this.console.token,
      isPending: (id) => this.pendingTokenIds.has(id),
      ring: ring as Keyring | null,
    });
  }

  addToken(role: Role, fields: Partial<Token> = {}) {
    const created = createToken(role, fields);
    this.state.access.tokens.set(created.token.id, created.token);
    return created;
  }

  setOwner(node: string, token: Token, key: string | null): void {
    const owner = { nodeId: nodeId(node), key, token, claimedAt: 0 };
    this.state.access.nodeOwners.set(owner.nodeId, {
      ...owner,
      hasRegistered: true,
      isInherited: false,
    });
  }

  judge(rule: AccessRule, header?: string, socket: Socket | null = null): Promise<string> {
    return getVerdict(() => this.authorizer.admit(rule, header, socket));
  }
}
