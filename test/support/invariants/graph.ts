import { elementBytes } from '../../../src/cluster/state/sizes.ts';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import { getEdgeState, isOpenEdge } from '../../../src/cluster/state/workflows/graph-node.ts';
import { invariant } from '../../../src/model/util/invariant.ts';
import { workflowSize } from '../../../src/model/workflow.ts';

const EDGE_STATES = ['broken', 'stale', 'skipped', 'fired', 'aborted', 'interrupted'] as const;

/** Compares the counters of the task graph with a scan. */
export function checkGraph({ graph, tasks, queues }: ClusterState): void {
  let [linked, workflows, edges, reservedBytes] = [0, 0, 0, 0];
  for (const task of tasks.values()) {
    const { id } = task;
    const { links } = task.own;
    if (links === null) continue;
    const node = graph.nodes.get(id);
    const dependencies = links.skipsDependencies ? 0 : links.dependsOn.length;
    invariant(node?.edges.length === dependencies, 'a linked task has its edges', id);
    linked++;
    edges += node.edges.length + Number(node.joined !== null);

    const states = node.edges.map(getEdgeState);
    const count = (state: string): number =>
      states.filter((edgeState) => edgeState === state).length;
    invariant(
      node.open === node.edges.filter(isOpenEdge).length &&
        EDGE_STATES.every((state) => node[state] === count(state)),
      'a task counts its dependencies',
      id,
    );
    invariant(
      node.parent?.record.id === links.parent && node.parent?.members.has(node) !== false,
      'an unfinished member has an unfinished workflow',
      id,
    );

    if (links.workflow === undefined) continue;
    invariant(node.workflow === graph.workflows.get(id), 'a workflow has its record', id);
    const { record, members } = node.workflow;
    const { succeeded, failed, cancelled, skipped, unexpanded } = record;
    invariant(
      succeeded + failed + cancelled + skipped + unexpanded + members.size ===
        workflowSize(links.workflow),
      'the counts of a workflow add up to its size',
      id,
    );
    invariant(
      node.workflow.active ===
        [...members]
          .map((member) => tasks.get(member.id)?.status)
          .filter((status) => status?.state !== 'pending' || status.inProgress).length,
      'a workflow counts its active members',
      id,
    );
    workflows++;
    reservedBytes += unexpanded * elementBytes(task);
  }

  for (const node of graph.earlyEnds.values()) {
    invariant(!tasks.has(node.id), 'a task that has ended early is finished', node.id);
    edges += node.edges.length;
  }
  for (const { id, end, edges: own } of graph.targets.values()) {
    invariant(own.size > 0 && (end === null) === tasks.has(id), 'a dependency has its end', id);
    edges -= own.size;
  }

  invariant(
    edges === 0 &&
      linked === graph.nodes.size &&
      workflows === graph.workflows.size &&
      queues.releasedAt.size <= linked,
    'the graph has only unfinished tasks',
  );
  invariant(graph.reservedBytes === reservedBytes, 'space is reserved for unexpanded elements');
}
