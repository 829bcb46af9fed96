import { unreachable } from '../../../client/transport/response.ts';
import { fromProblem, QuorateError } from '../../../protocol/errors.ts';
import type { RequestInput, ResponseOf } from '../../../protocol/http.ts';
import { isWrite, type JsonRoute } from '../../../protocol/routes.ts';
import { stoppingError } from '../../replica/errors.ts';
import {
  countCharacters,
  MAX_TEXT_DEPTH,
  measureJson,
  NOT_A_NUMBER,
  TOO_DEEP,
  tooDeep,
} from '../../shared/json-size.ts';
import { requireDuration } from '../../tasks/options.ts';
import type { CallContext } from '../api.ts';
import type { HandlersOptions } from './options.ts';

/** A leader that has handed over has at least this long to finish its responses. */
const CHECK_LEADER_MS = 250;

/** Forwards a call to the leader. Rejects if it was forwarded already or no leader is known. */
export async function forward<Name extends JsonRoute>(
  { replica, config, call, clock }: HandlersOptions,
  name: Name,
  input: RequestInput<Name>,
  context: CallContext,
): Promise<ResponseOf<Name>> {
  if (replica.isStopping) throw stoppingError();
  const { leader } = replica;
  if (context.forwarded || leader === null || leader.id === config.serverId)
    throw replica.noLeader();
  requireForwardable(input.body);

  // A long poll: the leader can take this long to respond.
  const waitMs = requireDuration('wait', (input.query as { wait?: number | string }).wait);
  const pending = call.call(leader.api, name, input, {
    timeoutMs: config.timing.writeTimeoutMs + waitMs,
    getPatience: context.beginForwarding?.(),
    forwarded: true,
    authorization: context.caller?.authorization ?? null,
    stamp: context.stamp,
    // Abort a long poll when its caller disconnects. Other calls, such as writes, run to the end.
    ...(waitMs > 0 ? { signal: context.signal } : {}),
  });

  // If the leader's machine dies, the connection stays open and silent. So stop waiting for the
  // response once another manager has become the leader.
  const result = await new Promise<Awaited<typeof pending>>((resolve, reject) => {
    let wasReplaced = false;
    const check = (): void => {
      const wasSent = true;
      if (wasReplaced) resolve(unreachable(wasSent, 'another manager has become the leader'));
      else timer = clock.after(CHECK_LEADER_MS, check);
      // This takes effect at the next check, which leaves the old leader time to respond.
      const current = replica.leader;
      wasReplaced = current !== null && current.id !== leader.id;
    };
    let timer = clock.after(CHECK_LEADER_MS, check);
    pending.then(resolve, reject).finally(() => timer.cancel());
  });

  switch (result.kind) {
    case 'ok':
      return result.response;
    case 'rejected':
      throw fromProblem(result.problem);
    case 'unreachable':
      // A read, or a write that did not arrive, can be repeated.
      if (!result.sent || !isWrite(name))
        throw new QuorateError(
          'noLeader',
          `manager ${leader.name} leads, but did not respond (${result.reason}); nothing was changed, try again`,
          200,
        );
      throw new QuorateError(
        'outcomeUnknown',
        `the write was forwarded to manager ${leader.name}, which did not respond (${result.reason}); send it again with the same ids`,
      );
  }
}

/** Throws unless the leader would get the same value. JSON.stringify turns 1e999 into null. */
function requireForwardable(body: unknown): void {
  const size = measureJson(body, MAX_TEXT_DEPTH, countCharacters);
  if (size === TOO_DEEP) throw tooDeep();
  if (size === NOT_A_NUMBER)
    throw new QuorateError(
      'invalidRequest',
      'body: it has a number that is too large for JSON (like 1e999): send it as a string',
    );
}
