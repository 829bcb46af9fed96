import type { QueryOf } from '../../protocol/http.ts';
import type { NodeView } from '../../protocol/schemas/nodes.ts';
import type { Caller } from '../caller.ts';
import { checkOptions } from '../check-options.ts';
import { type DrainOptions, type DrainSource, waitUntilDrained } from '../drain-node.ts';
import type { List } from '../list.ts';

/** `client.nodes`: the workers that have joined the cluster. */
export class NodesApi {
  readonly #caller: Caller;
  readonly #source: DrainSource;

  constructor(caller: Caller, source: DrainSource) {
    this.#caller = caller;
    this.#source = source;
  }

  /**
   * Lists the nodes. Each word of `text` must occur in a node's id, state or labels. `order` is
   * `id` (the default), `state`, `utilization`, `tasks` or `failures`. Put a minus in front, as in
   * `-tasks`, to sort in descending order.
   */
  list(filter: Pick<QueryOf<'listNodes'>, 'text' | 'order'> = {}): List<NodeView> {
    checkOptions('nodes.list', filter, { text: true, order: true });
    return this.#caller.list('listNodes', { query: filter }, (page) => page.nodes);
  }

  /**
   * A node with its state, labels, capacity, the resources in use, and its last ten failures.
   * `crashes` counts the crashes of its worker, `usage.worker` has the worker's memory in MiB, and
   * `runTimes` compares the node with the other nodes, handler by handler.
   *
   * @throws QuorateError nodeNotFound; permissionDenied for a token that is limited to queues.
   */
  get(id: string): Promise<NodeView> {
    return this.#caller.request('getNode', { params: { id } });
  }

  /**
   * Stops assigning new tasks to the node, and returns the node. Needs the role operate.
   * @throws QuorateError nodeNotFound. With `wait`, it throws drainIncomplete if only stuck tasks
   * are left after any deadline, if a single writer stays on the node because the drain has no
   * deadline, or if the node is undrained in the meantime.
   */
  async drain(id: string, options: DrainOptions = {}): Promise<NodeView> {
    checkOptions('nodes.drain', options, { deadline: true, wait: 'boolean', onProgress: true });
    const laterOptions = { ...options };
    const { deadline, wait } = options;
    const query = deadline === undefined ? {} : { deadline };
    const node = await this.#caller.request('drainNode', { params: { id }, query });
    return wait === true
      ? waitUntilDrained(this.#source, this.#caller.context.clock, node, laterOptions)
      : node;
  }

  /**
   * Assigns tasks to the node again, and returns it. Needs the role operate.
   *
   * @throws QuorateError nodeNotFound.
   */
  undrain(id: string): Promise<NodeView> {
    return this.#caller.request('undrainNode', { params: { id } });
  }

  /**
   * Removes the node, revokes its certificate and frees its name, even if its worker is down. Its
   * attempts are lost at once. Needs the role operate.
   *
   * @throws QuorateError nodeNotFound.
   */
  delete(id: string): Promise<void> {
    return this.#caller.remove('removeNode', id, 'nodeNotFound');
  }
}
