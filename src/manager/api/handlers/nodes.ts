import { isId, nodeId as toNodeId } from '../../../model/ids.js';
import { requireDuration } from './task-options.js';
import type { NodeEntry } from '../../../cluster/state/state.js';
import { nodeWithDates } from '../../../cluster/queries/dates.js';
import { nodeView } from '../../../cluster/queries/views.js';
import type { NodeView } from '../../../protocol/schemas.js';
import type { Caller } from '../access/roles.js';
import type { ApiHandlers } from '../api.js';
import { formatCursor, invalidCursor, parseCursor } from './cursors.js';
import type { HandlersOptions } from './options.js';
import { getActor, proposeOne, unexpected } from './outcomes.js';
import { takePage } from '../../shared/page-size.js';
import { untilConsistent, requireLeadership, requireNode, DEFAULT_PAGE_SIZE } from './reads.js';
import { nodeNotFound } from './errors.js';

type NodeHandlers = Pick<
  ApiHandlers,
  'listNodes' | 'getNode' | 'drainNode' | 'undrainNode' | 'removeNode'
>;

export function nodeHandlers({ replica, clock }: HandlersOptions): NodeHandlers {
  /** Only the leader knows which workers are busy. */
  const toView = (node: NodeEntry): NodeView => {
    const { leadership } = replica;
    const token = replica.state.access.nodeOwners.get(node.id)?.token;
    return {
      ...nodeWithDates(nodeView(node), replica.state.clockSegments),
      ...(node.queues && { queues: node.queues }),
      joinToken: token === undefined ? null : { id: token.id, name: token.name },
      busyMs:
        leadership === null ? null : leadership.busy.busyMs(node.id, node.session, clock.nowMs()),
    };
  };

  const setDraining = async (
    id: string,
    draining: boolean,
    caller: Caller | null | undefined,
    deadline?: number | string,
  ): Promise<NodeView> => {
    const outcome = await proposeOne(
      replica,
      {
        type: 'setDraining',
        nodeId: toNodeId(id),
        draining,
        ...(deadline !== undefined && { deadlineMs: requireDuration('deadline', deadline) }),
      },
      caller,
    );
    if (outcome.code === 'nodeNotFound') throw nodeNotFound(id);
    if (outcome.code !== 'ok') throw unexpected(outcome);
    return toView(requireNode(replica, id));
  };

  return {
    listNodes: async ({ query }) => {
      await untilConsistent(replica, query.consistency);
      const { state } = replica;
      const limit = query.limit ?? DEFAULT_PAGE_SIZE;
      const after = parseNodeCursor(parseCursor(replica, query.cursor));
      const ids = [...state.nodes.keys()].filter((id) => after === null || id > after).sort();
      const nodes = takePage(ids, limit, (id) => toView(state.nodes.get(id) as NodeEntry));
      return {
        nodes,
        cursor: formatCursor(
          replica,
          ids.length > nodes.length ? `${CURSOR_PREFIX}${nodes.at(-1)?.id}` : null,
        ),
        revision: state.revision,
      };
    },

    getNode: async ({ params, query }) => {
      await untilConsistent(replica, query.consistency);
      return toView(requireNode(replica, params.id));
    },

    drainNode: ({ params, query }, { caller }) =>
      setDraining(params.id, true, caller, query.deadline),
    undrainNode: ({ params }, { caller }) => setDraining(params.id, false, caller),

    removeNode: async ({ params }, { caller }) => {
      const nodeId = toNodeId(params.id);
      const outcome = (
        await replica.propose(
          [
            ...requireLeadership(replica).releaseUnsent(nodeId),
            { type: 'removeNode', nodeId, actor: getActor(caller) },
          ],
          256,
        )
      ).at(-1);
      if (outcome?.code === 'nodeNotFound') throw nodeNotFound(params.id);
      if (outcome?.code !== 'ok') throw unexpected(outcome);
      return { revision: outcome.revision };
    },
  };
}

const CURSOR_PREFIX = 'n:';

/** Returns the id of the last node on the previous page, or null. */
function parseNodeCursor(position: string | null): string | null {
  if (position === null) return null;
  const id = position.slice(CURSOR_PREFIX.length);
  if (position.startsWith(CURSOR_PREFIX) && isId(id)) return id;
  throw invalidCursor(position);
}
