import type { AuditEvent } from '../protocol/schemas/events.js';
import type { EventView } from '../protocol/events.js';
import type { QueryOf } from '../protocol/http.js';
import { type EventOptions, follow } from './events.js';
import type { AnyRun, ByHandler } from './handler-types.js';
import { toQuery } from './request.js';
import { NodeClient } from './resources/nodes.js';

/**
 * A client of the cluster over a given transport. It finds the leader, repeats calls that failed,
 * and sends concurrent submits in one request. If the cluster rejects a call, the error is a
 * QuorateError with a stable `code`.
 *
 * The methods of each resource are in a class of resources/. Each of those extends another, so that
 * callers get one flat object.
 */
export class Client<Name extends string = string, Run extends AnyRun = AnyRun> extends NodeClient<
  Name,
  Run
> {
  /**
   * The events of the cluster: `for await (const event of client.events({ after }))`. None is
   * missing or comes twice, also after a failover. To continue after a restart or in another
   * client, give the `cursor` of the last event as `after`.
   *
   * @throws CompactedError if the events after that cursor have been deleted. Its `cursor` is the
   * oldest one that works.
   */
  events(options: ByHandler<EventOptions, Name> = {}): AsyncGenerator<EventView, void, undefined> {
    return follow(this.context, toQuery(options), this.timeoutMs);
  }

  /**
   * Iterates over the event log, newest first. `since` is in milliseconds since 1970. Only admins
   * see changes of tokens and CAs.
   *
   * @throws QuorateError invalidRequest for an unknown `type` or `action`.
   */
  async *audit(
    filter: Omit<ByHandler<QueryOf<'listAuditEvents'>, Name>, 'cursor'> = {},
  ): AsyncIterable<AuditEvent> {
    for await (const page of this.pages('listAuditEvents', { query: toQuery(filter) }))
      yield* page.events;
  }
}
