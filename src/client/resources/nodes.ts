import type { QueryOf, ResponseOf } from '../../protocol/http.js';
import type { NodeView } from '../../protocol/schemas/nodes.js';
import { checkOptions } from '../check-options.js';
import { type DrainOptions, waitUntilDrained } from '../drain.js';
import type { AnyRun } from '../handler-types.js';
import { WorkflowClient } from './workflows.js';

/** One page of nodes. `cursor` is null on the last one. */
export type NodeList = ResponseOf<'listNodes'>;

/** The methods of `Client` for nodes. */
export abstract class NodeClient<Name extends string, Run extends AnyRun> extends WorkflowClient<
  Name,
  Run
> {
  /**
   * Reads all pages. Each word of `text` must occur in the id, state or labels. `order` is `id` (the
   * default), `state`, `utilization`, `tasks` or `failures`, with a minus for downwards.
   */
  async listNodes(filter: Pick<QueryOf<'listNodes'>, 'text' | 'order'> = {}): Promise<NodeView[]> {
    checkOptions('listNodes', filter, { text: true, order: true });
    const nodes: NodeView[] = [];
    for await (const page of this.pages('listNodes', { query: filter })) nodes.push(...page.nodes);
    return nodes;
  }

  /**
   * A node with its state, labels, capacity, the resources in use, and its last ten failures.
   *
   * @throws QuorateError nodeNotFound; permissionDenied for a token that is limited to queues.
   */
  getNode(id: string): Promise<NodeView> {
    return this.request('getNode', { params: { id } });
  }

  /**
   * Assigns no new tasks to the node, and returns it. Needs the role operate.
   *
   * @throws QuorateError nodeNotFound; with `wait`, drainIncomplete if only stuck tasks are left
   * after any deadline, if a single writer stays for want of one, or if the node is undrained.
   */
  async drain(id: string, options: DrainOptions = {}): Promise<NodeView> {
    checkOptions('drain', options, { deadline: true, wait: true, onProgress: true });
    const { deadline, wait } = options;
    const query = deadline === undefined ? {} : { deadline };
    const node = await this.request('drainNode', { params: { id }, query });
    return wait === true ? waitUntilDrained(this, this.context.clock, node, options) : node;
  }

  /**
   * Assigns tasks to the node again, and returns it. Needs the role operate.
   *
   * @throws QuorateError nodeNotFound.
   */
  undrain(id: string): Promise<NodeView> {
    return this.request('undrainNode', { params: { id } });
  }

  /**
   * Removes the node, revokes its certificate and frees its name, even if its worker is down. Its
   * attempts are lost at once. Needs the role operate.
   *
   * @throws QuorateError nodeNotFound.
   */
  removeNode(id: string): Promise<void> {
    return this.remove('removeNode', id, 'nodeNotFound');
  }
}
