import type { QueryOf, ResponseOf } from '../../protocol/http.js';
import type { NodeView } from '../../protocol/schemas/nodes.js';
import { checkOptions } from '../check-options.js';
import { type DrainOptions, waitUntilDrained } from '../drain.js';
import type { AnyRun } from '../handler-types.js';
import { WorkflowClient } from './workflows.js';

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

  getNode(id: string): Promise<NodeView> {
    return this.request('getNode', { params: { id } });
  }

  /**
   * Assigns no new tasks to the node. With `wait`, rejects with `drainIncomplete` if only stuck
   * tasks are left after any deadline, or if the node is undrained.
   */
  async drain(id: string, options: DrainOptions = {}): Promise<NodeView> {
    checkOptions('drain', options, { deadline: true, wait: true, onProgress: true });
    const { deadline, wait } = options;
    const query = deadline === undefined ? {} : { deadline };
    const node = await this.request('drainNode', { params: { id }, query });
    return wait === true ? waitUntilDrained(this, this.context.clock, node, options) : node;
  }

  undrain(id: string): Promise<NodeView> {
    return this.request('undrainNode', { params: { id } });
  }

  /** Removes the node, revokes its certificate and frees its name, even if its worker is down. */
  removeNode(id: string): Promise<void> {
    return this.remove('removeNode', id, 'nodeNotFound');
  }
}
