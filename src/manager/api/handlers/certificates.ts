import { fingerprintOf } from '../../../client/first-contact.js';
import type { Authority } from '../../../cluster/words/access.js';
import type { CertifyBody } from '../../../protocol/access-schemas.js';
import { QuorateError } from '../../../protocol/errors.js';
import { certify, makeAuthority } from '../../keys/certificates.js';
import { isPublicKey } from '../../keys/recovery-key.js';
import { chainOf, type Keyring } from '../../keys/keyring.js';
import type { Replica } from '../../replica/replica.js';
import { OnePerPass } from '../../shared/one-per-pass.js';
import type { Handlers } from '../api.js';
import { type Caller, roleMissing } from '../access/roles.js';
import type { HandlersOptions } from './options.js';
import { proposeOne, unexpected } from './outcomes.js';

type CertificateHandlers = Pick<Handlers, 'getAuthority' | 'certify' | 'changeAuthority' | 'dropAuthorities' | 'setRecoveryKey'>;

/** Signing takes several milliseconds, so with more requests waiting, their callers would time out. */
const WAITING_MAX = 100;

export function certificateHandlers({ replica, config, clock, random, ring }: HandlersOptions): CertificateHandlers {
  const signing = new OnePerPass(clock);
  const authorities = (): readonly Authority[] => replica.state.access.authorities;
  const answer = (all: readonly Authority[]): { certificates: string[] } => ({ certificates: all.map(({ certificate }) => certificate) });
  const newest = (): Authority => {
    const authority = authorities().at(-1);
    if (authority === undefined) throw new QuorateError('invalidRequest', 'this cluster has no authority, because it was not founded with quorate init');
    return authority;
  };
  return {
    getAuthority: async () => answer(trustedAuthorities(replica, ring)),

    certify: async ({ body }, { caller = null }) => {
      if (caller !== null) refuseOther(caller, body);
      if (signing.waiting >= WAITING_MAX) throw new QuorateError('overloaded', `${WAITING_MAX} certificates are waiting to be signed: try again later`, 1000);
      await signing.wait();
      const authority = newest();
      const { kind, name, publicKey, hosts = [] } = body;
      const holder = { clusterId: config.clusterId, kind, name, token: kind === 'worker' ? (caller?.token ?? '') : '' };
      let certificate: string;
      try {
        certificate = certify(random, authority, { holder, publicKey, hosts: kind === 'manager' ? hosts : [], nowMs: clock.wallMs() });
      } catch (error) {
        throw new QuorateError('invalidRequest', `body.publicKey: ${(error as Error).message}`);
      }
      const all = authorities();
      return { certificate, chain: chainOf(all), authorities: answer(all).certificates };
    },

    changeAuthority: async (_input, { caller }) => {
      const before = newest();
      const authority = makeAuthority(random, config.clusterId, clock.wallMs(), before);
      const outcome = await proposeOne(replica, { type: 'putAuthority', authority, after: before.certificate }, caller);
      if (outcome.code !== 'ok') throw new QuorateError('changeUnderWay', 'another caller has just changed the authority: check it, and try again if needed');
      return answer(authorities());
    },

    dropAuthorities: async (_input, { caller }) => {
      await proposeOne(replica, { type: 'dropAuthorities' }, caller);
      return answer(authorities());
    },

    setRecoveryKey: async ({ body: { publicKey } }, { caller }) => {
      if (!isPublicKey(publicKey)) throw new QuorateError('invalidRequest', 'body.publicKey: this is not the public half of a recovery key');
      const outcome = await proposeOne(replica, { type: 'setRecoveryKey', publicKey }, caller);
      if (outcome.code !== 'ok') throw unexpected(outcome);
      return { revision: outcome.revision };
    },
  };
}

/** A token with the role worker can certify only workers, and one with the role manager only managers. A certificate can be renewed only by its owner. */
function refuseOther(caller: Caller, { kind, name }: CertifyBody): void {
  if (caller.role !== 'admin' && caller.role !== kind) throw roleMissing(caller, kind);
  if (caller.boundTo !== null && caller.boundTo !== name)
    throw new QuorateError('certificateForeign', `the certificate of ${caller.name} can be renewed only for its owner, not for ${kind} ${name}`);
}

/** The authorities in the cluster's state. A witness and a new cluster have none there, so they use those in the files of the manager. */
export const trustedAuthorities = (replica: Replica, ring: Keyring | null | undefined): readonly Authority[] =>
  replica.state.access.authorities.length > 0 ? replica.state.access.authorities : (ring?.authorities ?? []);

/** The authority in new tokens, or null if the cluster has none. */
export const authorityWord = (authorities: readonly Authority[]): string | null => {
  const newest = authorities.at(-1);
  return newest === undefined ? null : fingerprintOf(newest.certificate);
};
