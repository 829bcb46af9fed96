import { ANONYMOUS_ACTOR } from '../../../model/event.js';
import type { Command, Outcome } from '../../../model/command.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { Replica } from '../../replica/replica.js';
import { type Caller, outOfScope } from '../access/roles.js';

/** The name of the caller in the event log. */
export const getActor = (caller: Caller | null | undefined): string =>
  caller?.name ?? ANONYMOUS_ACTOR;

/** The command with the caller's name and restrictions. */
export const withCaller = (command: Command, caller: Caller | null | undefined): Command => ({
  ...command,
  ...(caller?.role === 'submit' && { handlersOnly: true }),
  ...(caller?.queues && { scope: caller.queues }),
  actor: getActor(caller),
});

/** Proposes one command. Rejects if the caller's role or scope does not cover its target. */
export async function proposeOne(
  replica: Replica,
  command: Command,
  caller: Caller | null | undefined,
  bytes = 256,
): Promise<Outcome> {
  const [outcome] = await replica.propose([withCaller(command, caller)], bytes);
  if (outcome === undefined) throw unexpected(outcome);
  if (outcome.code === 'outOfScope') throw outOfScope(caller as Caller, outcome.subject);
  if (outcome.code === 'permissionDenied')
    throw new QuorateError(
      'permissionDenied',
      `${outcome.kind} ${outcome.id} runs a program or a container, and token ${getActor(caller)} has the role submit: use a token with the role execute`,
    );
  return outcome;
}

/** The error for an outcome that the command cannot have. */
export const unexpected = (outcome: Outcome | undefined): QuorateError =>
  new QuorateError('internal', `unexpected outcome ${JSON.stringify(outcome ?? null)}`);
