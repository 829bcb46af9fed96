/**
 * The routes that run a command in an instance of a service. `createExec` prepares the command on
 * the worker, and repeated calls of `continueExec` exchange its input and output. The worker holds
 * all the state, so any manager can continue a command
 * (docs/decisions/services.md#commands-in-instances).
 *
 * A command has a lease: the worker kills it if no call arrives for EXEC_LEASE_MS.
 */

import { checkApplication } from '../../../../cluster/queries/deployments/applications.ts';
import { inScope, scopeOf } from '../../../../model/access/scope.ts';
import type { NodeId } from '../../../../model/ids.ts';
import { getVersion, type Service } from '../../../../model/service.ts';
import { shell } from '../../../../model/text/shell.ts';
import { fieldError, QuorateError } from '../../../../protocol/errors.ts';
import { EXEC_LEASE_MS, EXEC_WAIT_MS } from '../../../../protocol/exec.ts';
import type { ExecProgress, ExecRequest, ExecResponse } from '../../../../protocol/schemas/exec.ts';
import { sleep } from '../../../../shared/clock.ts';
import { randomString } from '../../../../shared/random.ts';
import { stoppingError } from '../../../replica/errors.ts';
import type { Replica } from '../../../replica/replica.ts';
import { checkVersionRights, requireVisibleService } from '../../../services/rights.ts';
import { observeInOrder } from '../../../services/views.ts';
import { type Caller, getActor, outOfScope } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import type { NoResponse } from '../../workers/requests.ts';
import { forward } from '../forward.ts';
import type { HandlersOptions } from '../options.ts';
import { COMMAND_BYTES } from '../propose.ts';
import { findVisibleTask } from '../read-consistency.ts';

/** The size of a command is limited, because the audit log stores the whole command. */
const MAX_COMMAND_BYTES = 16 << 10;
const ID_LENGTH = 24;
const TOKEN_CHECK_MS = 1000;
const RETRY_MS = 100;
const RELAY_MS = EXEC_WAIT_MS + 2000;

const isUnanswered = (response: ExecResponse | NoResponse): response is NoResponse =>
  typeof response === 'string';

/** The functions with which the routes reach the worker of a command. */
function createWorkerLink({ replica, workerRequests, call, clock }: HandlersOptions) {
  /** For each command whose token is being watched, the time of its last call on this manager. */
  const lastCallAt = new Map<string, number>();

  const askDirectly = (nodeId: NodeId, request: ExecRequest) =>
    workerRequests.exec(nodeId, request, replica.state.access.nodeOwners.get(nodeId)?.token.id);

  /**
   * Asks the worker directly. If the worker is not connected here, asks through all other managers,
   * because a worker behind a proxy is connected to only one manager. Calls `createRequest` once
   * for each path, and returns the first response with its command's id.
   */
  const askDirectlyOrRelay = async (nodeId: NodeId, createRequest: () => ExecRequest) => {
    const request = createRequest();
    const response = await askDirectly(nodeId, request);
    if (response !== 'unconnected') return { id: request.id, response };

    const relayed = replica.members.managers
      .filter(({ id }) => id !== replica.config.serverId)
      .map(async ({ api }) => {
        const input = { params: { id: nodeId }, query: {}, body: createRequest() };
        const result = await call.call(api, 'relayExec', input, { timeoutMs: RELAY_MS });
        if (result.kind !== 'ok') throw new Error(result.kind);
        return { id: input.body.id, response: result.response };
      });
    return Promise.any(relayed).catch(() => ({ id: request.id, response }));
  };

  const sendStep = async (nodeId: NodeId, request: ExecRequest) =>
    (await askDirectlyOrRelay(nodeId, () => request)).response;

  const isTokenValid = (tokenId: string): boolean => {
    const token = replica.state.access.tokens.get(tokenId);
    return token !== undefined && (token.expiresAt === null || token.expiresAt > replica.dateMs());
  };

  /** Kills a command when its token is revoked or expires, instead of at the end of its lease. */
  const watchToken = async (nodeId: NodeId, id: string, tokenId: string): Promise<void> => {
    const isWatched = lastCallAt.has(id);
    lastCallAt.set(id, clock.nowMs());
    if (isWatched) return;

    const hasLease = (): boolean => clock.nowMs() - (lastCallAt.get(id) as number) < EXEC_LEASE_MS;
    while (!replica.isStopping && hasLease()) {
      await sleep(clock, TOKEN_CHECK_MS);
      // While a snapshot is replacing the state, its tokens are unreliable, so check again later.
      if (replica.isReplacing || isTokenValid(tokenId)) continue;
      await sendStep(nodeId, { id, tokenId, step: { close: true } });
      break;
    }
    lastCallAt.delete(id);
  };

  return { askDirectly, askDirectlyOrRelay, sendStep, isTokenValid, watchToken };
}

export function execHandlers(options: HandlersOptions) {
  const { replica, random } = options;
  const { askDirectly, askDirectlyOrRelay, sendStep, isTokenValid, watchToken } =
    createWorkerLink(options);

  return implement({
    relayExec: async ({ params, body }, { caller }) => {
      // Only a manager may relay, because the sender is trusted to have checked the user's rights
      // and written the audit record. `boundTo` is the id in the caller's certificate, and is null
      // for a caller with a token. Without authentication, there is no caller.
      const lacksCertificate = caller != null && caller.boundTo === null;
      if (lacksCertificate)
        throw new QuorateError(
          'invalidRequest',
          'only a manager can relay a command: connect with its certificate, not a token',
        );

      const response = await askDirectly(params.id as NodeId, body);
      if (!isUnanswered(response)) return response;
      throw new QuorateError(
        'execUnavailable',
        `node ${params.id} does not respond to this manager`,
      );
    },

    createExec: async ({ params, body }, { caller = null }) => {
      const detail = encodeCommand(body.command);
      await replica.read();

      const service = requireVisibleService(replica, params.id, caller);
      checkRights(replica, service, service.version, caller);
      const { task, instance } = chooseInstance(replica, service, body.instanceId);
      // During an update, the instance may run another version, which needs other rights.
      checkRights(replica, service, instance.version, caller);

      const nodeId = task.status.nodeId as NodeId;
      const terminal = task.run.type === 'container' ? (body.terminal ?? null) : null;
      const tokenId = caller?.token ?? '';
      const create = { command: body.command, terminal, epoch: task.status.epoch };
      // Each path to the worker uses its own id. With a shared id, a copy of the request that
      // arrived late would let the command start again.
      const { id, response } = await askDirectlyOrRelay(nodeId, () => ({
        id: randomString(random, ID_LENGTH),
        tokenId,
        create,
      }));
      if (isUnanswered(response))
        throw new QuorateError(
          'execUnavailable',
          `node ${nodeId} of instance ${task.id} does not respond to the leader: try again, or choose another instance`,
        );
      requireProgress(response);

      // The command starts only on a later call that has its id. The caller learns the id after the
      // audit record is stored, so no command can run without a record.
      const note = {
        type: 'note',
        action: 'exec',
        kind: 'instance',
        id: task.id,
        actor: getActor(caller),
        exec: { command: detail, queue: service.queue, nodeId },
      } as const;
      await replica.propose([note], COMMAND_BYTES + Buffer.byteLength(detail));

      if (isTokenValid(tokenId)) void watchToken(nodeId, id, tokenId);
      return { id, instanceId: task.id, nodeId, hasTerminal: terminal !== null };
    },

    continueExec: async (input, context) => {
      if (replica.isStopping) throw stoppingError();

      const { id } = input.params;
      const { instanceId, ...step } = input.body;
      const tokenId = context.caller?.token ?? '';
      const findNode = () =>
        findVisibleTask(replica, instanceId, context.caller)?.status.nodeId ?? null;
      // This manager may be installing a snapshot, or may not know the instance yet. `read` waits
      // until its state is up to date.
      if (replica.isReplacing || findNode() === null) await replica.read();
      const nodeId = findNode();
      if (nodeId === null) throw interrupted(`instance ${instanceId} has ended`);

      // The token may be revoked while the worker holds the call, so check it before and after.
      // The caller is already authorized, so a false `hasToken` is no error. It means that there is
      // no stored token to watch, as in a cluster without authentication.
      const hasToken = isTokenValid(tokenId);
      const response = await sendStep(nodeId, { id, tokenId, step });
      const hasLostToken = hasToken && !replica.isReplacing && !isTokenValid(tokenId);
      if (hasLostToken)
        throw new QuorateError(
          'tokenInvalid',
          `token ${tokenId} was revoked or has expired, so the command is killed`,
        );

      if (!isUnanswered(response)) {
        const progress = requireProgress(response);
        if (hasToken) void watchToken(nodeId, id, tokenId);
        return progress;
      }

      if (response === 'unconnected' && !replica.isLeader)
        return forward(options, 'continueExec', input, context);
      const node = replica.state.nodes.get(nodeId);
      if (node === undefined || node.state === 'lost') throw interrupted(`node ${nodeId} is lost`);
      throw new QuorateError(
        'overloaded',
        `node ${nodeId} does not respond now: repeat the call`,
        RETRY_MS,
      );
    },
  });
}

const interrupted = (reason: string): QuorateError =>
  new QuorateError('execInterrupted', `the command was interrupted: ${reason}`);

function requireProgress(response: ExecResponse): ExecProgress {
  if ('progress' in response) return response.progress;
  throw new QuorateError(response.code, response.detail);
}

/** Returns the command as JSON. Throws if it cannot be run, or is too long for the audit. */
function encodeCommand(command: readonly string[]): string {
  if (command[0] === '' || command.some((word) => word.includes('\0')))
    throw fieldError(['command'], 'expected a program and its arguments, without NUL');
  const text = JSON.stringify(command);
  if (Buffer.byteLength(text) <= MAX_COMMAND_BYTES) return text;
  throw fieldError(
    ['command'],
    `it may have ${MAX_COMMAND_BYTES} bytes: pass longer texts through stdin`,
  );
}

/** Throws unless the caller could apply this version, with the services that it names. */
function checkRights(replica: Replica, service: Service, number: number, caller: Caller | null) {
  if (caller === null) return;
  const { application } = service;
  const denial = application && checkApplication(replica.state, scopeOf(caller), application);
  if (denial) throw outOfScope(caller, denial.subject);

  const version = getVersion(service, number);
  checkVersionRights(replica, service, version, caller);

  const named = version.template.addresses?.map((address) => address.service) ?? [];
  for (const id of [...named, ...(version.settings.dependsOn ?? [])]) {
    const other = replica.state.services.byId.get(id);
    if (other && !inScope(scopeOf(caller), other.queue)) throw outOfScope(caller, `service ${id}`);
  }
}

/** The named instance, else the newest healthy one, else the newest that runs at all. */
function chooseInstance(replica: Replica, service: Service, wanted: string | undefined) {
  const running = observeInOrder(replica, service.id).flatMap(({ instance, state }) => {
    const task = replica.state.tasks.get(instance.id);
    if (task?.status.state !== 'running') return [];
    const matches = wanted === undefined || wanted === task.id;
    return matches ? { instance, state, task } : [];
  });

  const chosen =
    running.findLast(({ state }) => state === 'healthy') ??
    running.findLast(({ state }) => state === 'starting' || state === 'unhealthy') ??
    running.at(-1);
  if (chosen !== undefined) return chosen;

  const subject = wanted ? `instance ${wanted}` : 'instance';
  throw new QuorateError(
    'execUnavailable',
    `service ${service.id} has no running ${subject}: see ${shell`quorate services ${service.id}`}`,
  );
}
