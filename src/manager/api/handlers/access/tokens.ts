/**
 * The routes for tokens and logins. A login is a credential for the dashboard, which is created
 * from a token, has the rights of that token, and expires after a day.
 */

import { revocableTokens } from '../../../../cluster/commands/nodes/owners.ts';
import { listLeftovers } from '../../../../cluster/queries/revoked-tokens.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import {
  type JoinToken,
  MAX_TOKEN_BYTES,
  QUEUE_CONTROL_ROLES,
  type Role,
  SCOPABLE_ROLES,
} from '../../../../model/access/credentials.ts';
import { allows } from '../../../../model/access/permissions.ts';
import { hasRule, RULES } from '../../../../model/versions.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import type { TokenView } from '../../../../protocol/schemas/access.ts';
import { newLogin, parseLogin } from '../../../keys/login.ts';
import { deriveJoinKey, newToken } from '../../../keys/token.ts';
import { formatTooEarly } from '../../../shared/errors.ts';
import { requireSize } from '../../../shared/json-size.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { getTrustedCas } from '../../access/client-certificate.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { COMMAND_BYTES, proposeOne, proposeOrThrow, requireSuccess } from '../propose.ts';
import { newestCaFingerprint } from './certificates.ts';

export function tokenHandlers({
  replica,
  config,
  random,
  ring: keyring,
  storeBackups,
}: HandlersOptions) {
  const getIssuer = () => ({
    clusterId: config.clusterId,
    caFingerprint: newestCaFingerprint(getTrustedCas(replica, keyring)),
  });

  return implement({
    whoAmI: async (_input, { caller }) => ({
      name: caller?.name ?? 'anybody',
      role: caller?.role ?? null,
      ...(caller?.queues && { queues: caller.queues }),
      ...(caller?.controlsQueues && { controlsQueues: true }),
    }),

    listTokens: async () => {
      await replica.read();

      const { state } = replica;
      const views = new Map<string, TokenView & { reservedNodes: string[] }>();
      for (const [id, token] of revocableTokens(state))
        views.set(id, { ...toView(token), reservedNodes: [] });
      // The name of a node stays reserved for its token even while the node is not registered.
      for (const { nodeId, token } of state.access.nodeOwners.values()) {
        if (!state.nodes.has(nodeId)) views.get(token.id)?.reservedNodes.push(nodeId);
      }
      return { tokens: [...views.values()] };
    },

    createToken: async (
      {
        body: { name, role, secret, expiresAt = null, ttl, labels, queues, hosts, controlsQueues },
      },
      { caller },
    ) => {
      if (ttl !== undefined && expiresAt !== null)
        throw fieldError(['ttl'], 'give ttl or expiresAt, not both');
      const createdAt = Math.round(replica.dateMs());
      if (labels !== undefined && role !== 'worker')
        throw fieldError(
          ['labels'],
          `only a worker token can fix labels, not one with the role ${role}`,
        );
      if (queues !== undefined && !SCOPABLE_ROLES.includes(role))
        throw fieldError(
          ['queues'],
          `the role ${role} is for the whole cluster; only ${SCOPABLE_ROLES.join(', ')} can be limited to queues`,
        );
      const canHaveHosts = queues !== undefined && allows(role, 'execute');
      if (hosts !== undefined && !canHaveHosts)
        throw fieldError(
          ['hosts'],
          'only a token with queues and the role execute or operate can have hosts. Without queues, it may route any host',
        );
      if (controlsQueues) checkQueueControl(replica.state, role);

      const { text, token } = newToken(
        random,
        getIssuer(),
        {
          name,
          role,
          createdAt,
          expiresAt: ttl === undefined ? expiresAt : createdAt + requireDuration('ttl', ttl),
          ...(labels === undefined ? {} : { labels }),
          ...(queues && { queues }),
          ...(hosts && { hosts }),
          ...(controlsQueues && { controlsQueues }),
        },
        secret,
      );

      const bytes = requireSize(token, MAX_TOKEN_BYTES, `token ${name}`, 'give it fewer labels');
      await proposeOrThrow(replica, { type: 'putToken', token }, caller, bytes);
      return { ...toView(replica.state.access.tokens.get(token.id) ?? token), token: text };
    },

    // An agent is a manager and a worker in one process. It gets an admin token of its own.
    createAgentToken: async ({ body: { manager, secret } }, { caller }) => {
      await replica.read();
      const { managers } = replica.members;
      const entries = managers.filter(({ name }) => name === manager);
      if (entries.length === 0)
        throw new QuorateError(
          'managerNotFound',
          `there is no manager ${manager}: see quorate managers`,
        );

      // A member already has the CA's key, so an admin token gives it nothing new. That is not true
      // of a caller who merely holds a join token.
      const isAdmin = caller == null || caller.role === 'admin';
      // `boundTo` is the server id in the caller's certificate.
      const isThatManager = entries.some(({ id }) => String(id) === caller?.boundTo);
      if (!isAdmin && !isThatManager)
        throw new QuorateError(
          'permissionDenied',
          `${caller.name} cannot get the token of agent ${manager}: that needs its certificate, or the role admin`,
        );

      const { text, token } = newToken(
        random,
        getIssuer(),
        {
          name: `agent-${manager.slice(0, 40)}-${deriveJoinKey(secret).slice(0, 8)}`,
          role: 'admin',
          createdAt: Math.round(replica.dateMs()),
          expiresAt: null,
          manager,
        },
        secret,
      );

      // Revoke the agent's earlier tokens, which are on a disk that was replaced. The sole manager
      // of a cluster is an exception: it can only have been restored, and a restore keeps all
      // tokens.
      if (managers.length > 1) {
        for (const { id, manager: owner } of [...replica.state.access.tokens.values()]) {
          if (owner === manager && id !== token.id)
            await proposeOne(replica, { type: 'removeToken', id }, caller);
        }
      }

      await proposeOrThrow(replica, { type: 'putToken', token }, caller);
      return { ...toView(token), token: text };
    },

    revokeToken: async ({ params }, { caller }) => {
      await replica.read();
      const name = revocableTokens(replica.state).get(params.id)?.name;
      const command = { type: 'removeToken', id: params.id } as const;
      const outcome = await proposeOne(replica, command, caller);

      // Once a token is gone, so is its name, and any author without a token may stand for it.
      const { state } = replica;
      const names = new Set(Array.from(state.access.tokens.values(), (token) => token.name));
      const isAuthor = (author: string) => (name ? author === name : !names.has(author));
      const { leftovers, unlistedTasks } = listLeftovers(state, { id: params.id, isAuthor });

      // An admin needs the list again after a lost response, and to check the cleanup.
      const hasStoredAny = leftovers.some(({ kind }) => kind !== 'rollback');
      const isRepeat = outcome.code === 'tokenNotFound' && hasStoredAny;
      const { revision } = isRepeat ? state : requireSuccess(outcome, { replica, command, caller });

      storeBackups?.request(revision);

      const schedules = leftovers
        .filter(({ kind, runs }) => kind === 'schedule' && runs !== 'afterRollback')
        .map(({ id }) => id);
      return { revision, schedules, leftovers, unlistedTasks };
    },
  });
}

function checkQueueControl(state: ClusterState, role: Role): void {
  if (!QUEUE_CONTROL_ROLES.includes(role))
    throw fieldError(
      ['controlsQueues'],
      `this grant is for the roles ${QUEUE_CONTROL_ROLES.join(', ')}, and not for ${role}. The roles operate and admin control queues without it`,
    );

  if (hasRule(state, 'queueControlGrants')) return;
  const gated = { option: 'controlsQueues', version: RULES.queueControlGrants };
  throw new QuorateError('upgradeUnfinished', formatTooEarly(gated, state.version));
}

function toView(token: JoinToken): TokenView {
  const { id, name, role, createdAt, expiresAt, labels, queues, hosts, controlsQueues } = token;
  const limits = { ...(labels && { labels }), ...(queues && { queues }), ...(hosts && { hosts }) };
  return {
    id,
    name,
    role,
    createdAt,
    expiresAt,
    ...limits,
    ...(controlsQueues && { controlsQueues }),
  };
}

const LOGIN_TTL_MS = 86_400_000;

/** Login events have no actor, so that a read-only caller cannot fill the long-lived audit log. */
export function loginHandlers({ replica, random }: HandlersOptions) {
  return implement({
    createLogin: async (_input, { caller = null }) => {
      // A login must not create another login, or its holder could keep access after the logout.
      if (caller === null || parseLogin(caller.authorization ?? '') !== null) throw tokenRequired();

      const { credential, hash } = newLogin(random, caller.token);
      const expiresAt = Math.round(replica.dateMs()) + LOGIN_TTL_MS;
      const [outcome] = await replica.propose(
        [{ type: 'login', tokenId: caller.token, login: { hash, expiresAt } }],
        COMMAND_BYTES,
      );
      if (outcome?.code !== 'ok') throw tokenRequired();
      return { credential, expiresAt };
    },

    deleteLogin: async (_input, { caller }) => {
      const login = parseLogin(caller?.authorization ?? '');
      if (login === null)
        throw new QuorateError(
          'invalidRequest',
          'this request carries no login to end; to end a token, use quorate tokens revoke',
        );
      await replica.propose([{ type: 'logout', ...login }], COMMAND_BYTES);
      return {};
    },
  });
}

const tokenRequired = (): QuorateError =>
  new QuorateError(
    'invalidRequest',
    'a login cannot be created from this credential: use a token that quorate tokens lists',
  );
