import type { ResponseOf, RequestInput } from '../../../protocol/http.js';
import { type JsonRoute, type Route, routes } from '../../../protocol/routes.js';
import type { Replica } from '../../replica/replica.js';
import type { CallContext, Handlers } from '../api.js';
import { makeBackup } from '../../backup/create.js';
import { calendarHandlers } from './calendar.js';
import { certificateHandlers } from './certificates.js';
import { changeHandlers } from './audit.js';
import { clusterHandlers } from './cluster.js';
import { eventHandlers } from './events.js';
import { forward } from './forward.js';
import { logHandlers } from './logs.js';
import { managerHandlers } from './managers.js';
import { nodeHandlers } from './nodes.js';
import type { HandlersOptions } from './options.js';
import { failureHandlers } from './overview/failures.js';
import { forgetHandlers } from './purge.js';
import { overviewHandlers } from './overview/overview.js';
import { pauseHandlers } from './pauses.js';
import { prometheusHandlers } from './prometheus.js';
import { scheduleHandlers } from './schedules.js';
import { taskHandlers } from './tasks.js';
import { loginHandlers, tokenHandlers } from './tokens.js';
import { workerHandlers } from './workers.js';

/** Creates the functions of the API. */
export function createHandlers(options: HandlersOptions): Handlers {
  const own: Handlers = {
    ...taskHandlers(options),
    ...logHandlers(options),
    ...scheduleHandlers(options),
    ...calendarHandlers(options),
    ...nodeHandlers(options),
    ...workerHandlers(options),
    ...managerHandlers(options),
    ...clusterHandlers(options),
    ...overviewHandlers(options),
    ...failureHandlers(options),
    ...pauseHandlers(options),
    ...forgetHandlers(options),
    ...prometheusHandlers(options),
    ...tokenHandlers(options),
    ...loginHandlers(options),
    ...changeHandlers(options),
    ...eventHandlers(options),
    ...certificateHandlers(options),
    getBackup: () => makeBackup(options),
  };
  const { watchAssignments, watchEvents, getBackup, ...answers } = own;
  const placed = Object.keys(answers).map((name) => [
    name,
    answerOrForward(options, name as keyof typeof answers, own),
  ]);
  // Streams are not forwarded: their readers choose another manager themselves.
  return {
    ...(Object.fromEntries(placed) as typeof answers),
    watchAssignments,
    watchEvents,
    getBackup,
  };
}

/** Answers or forwards the call to the leader, as the table of routes defines. */
function answerOrForward<Name extends JsonRoute>(
  options: HandlersOptions,
  name: Name,
  own: Handlers,
) {
  const handle = own[name] as (
    input: RequestInput<Name>,
    context: CallContext,
  ) => Promise<ResponseOf<Name>>;
  const { where } = routes[name];
  return (input: RequestInput<Name>, context: CallContext): Promise<ResponseOf<Name>> =>
    answersHere(
      where,
      (input.query as { readonly consistency?: string }).consistency === 'stale',
      options.replica,
    )
      ? handle(input, context)
      : forward(options, name, input, context);
}

function answersHere(where: Route['where'], stale: boolean, replica: Replica): boolean {
  // A witness has no state, not even a stale one.
  if (stale) return !replica.isWitness;
  switch (where) {
    case 'leader':
      return replica.isLeader || replica.isStopping;
    case 'any':
      return !replica.isWitness;
    case 'local':
      return true;
  }
}
