/**
 * The alerts about nodes. `scope` lists the queues that the reader may see, and a node is shown
 * only if it serves no other queues. At most `maxNamed` nodes get an alert of the same kind.
 */

import {
  findDegradedNodes,
  findFailingNodes,
  findStuckTasks,
} from '../../cluster/queries/nodes/failing-nodes.ts';
import { listBoundServices } from '../../cluster/queries/services/bound-services.ts';
import { describeWork, isDegraded } from '../../cluster/state/nodes/failure-rates.ts';
import type { NodeEntry } from '../../cluster/state/state.ts';
import { canSee, inScope, isWithin, scopeOf, toScope } from '../../model/access/scope.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import { isCrashLooping } from '../../model/nodes/crashes.ts';
import { isLow, MEMORY_LIMIT_ADVICE } from '../../model/nodes/usage.ts';
import { joinsNetwork } from '../../model/services/addresses.ts';
import type { Task } from '../../model/task.ts';
import { formatFirst, formatNames } from '../../model/text/counts.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { Leadership } from '../leadership/leadership.ts';
import { isStoppedOnPurpose } from '../membership/scrape-targets.ts';
import type { Replica } from '../replica/replica.ts';
import type { AlertQuery } from './sources.ts';

const MAX_NAMED_NODES = 5;

const createNodeAlert = (code: Alert['code'], id: string, text: string): Alert =>
  createAlert(code, id, text, `nodes/${encodeURIComponent(id)}`);

const runsContainerWithMemoryLimit = ({ assigned }: NodeEntry): boolean =>
  [...assigned.values()].some(
    ({ run, options }) => run.type === 'container' && options.resources.memoryMiB > 0,
  );

const hasApplicationNetwork = ({ assigned }: NodeEntry): boolean =>
  [...assigned.values()].some(({ options, run }) => options.application && joinsNetwork(run));

/** The problems that workers have declared to the leader. */
export function computeNodeProblemAlerts({ leadership }: Replica, query: AlertQuery): Alert[] {
  const { state, scope, maxNamed = MAX_NAMED_NODES } = query;
  const silent: Alert[] = [];
  const leftovers: Alert[] = [];
  const unlimited: Alert[] = [];

  for (const [id, problems] of leadership?.nodeProblems ?? []) {
    const { volumeLeftovers = [], limitsContainerMemory, silentEngine } = problems;
    const node = state.nodes.get(id);
    if (node === undefined || !isWithin(scopeOf(node), scope)) continue;

    if (silentEngine !== undefined) silent.push(describeSilentEngine(node, silentEngine));

    const leftover = volumeLeftovers.find(({ error }) => error !== null);
    if (leftover !== undefined) leftovers.push(describeLeftover(id, leftover));

    if (limitsContainerMemory === false && runsContainerWithMemoryLimit(node))
      unlimited.push(describeUnenforcedLimit(id));
  }

  return [silent, leftovers, unlimited].flatMap((alerts) => alerts.slice(0, maxNamed));
}

function describeSilentEngine({ id, draining }: NodeEntry, address: string): Alert {
  const text = `The container engine (Docker or Podman) of node ${id} does not respond at ${address}, so no container can start there, and the outcomes of its container jobs have to wait: start the engine, for example with systemctl start docker.`;
  const alert = createNodeAlert('engineSilent', id, text);
  // People drain a node in order to stop or upgrade its engine.
  return draining ? { ...alert, level: 'warn' } : alert;
}

function describeLeftover(
  id: string,
  { path, error }: { readonly path: string; readonly error: string | null },
): Alert {
  const text = `The files of a deleted volume remain in ${path} on node ${id} (${error}): remove that directory as root.`;
  return createNodeAlert('volumeDataLeft', id, text);
}

function describeUnenforcedLimit(id: string): Alert {
  const text = `The container engine of node ${id} cannot enforce memory limits, so the containers there can use more memory than they have asked for: ${MEMORY_LIMIT_ADVICE}.`;
  return createNodeAlert('memoryLimitUnenforced', id, text);
}

/** A missing firewall matters only where an application has a network. */
export function computeFirewallAlerts(query: AlertQuery): Alert[] {
  const { state, scope, maxNamed = MAX_NAMED_NODES } = query;
  const withoutFirewall = [...state.nodes.values()].filter(
    ({ capabilities, queues }) =>
      capabilities?.firewall === false && isWithin(toScope(queues), scope),
  );
  return withoutFirewall
    .filter(hasApplicationNetwork)
    .slice(0, maxNamed)
    .map(({ id }) => {
      const text = `The container engine of node ${id} seems to run without its firewall, so any container there can reach the private ports of applications: start dockerd with its defaults for iptables, ip-masq and bridge, or give Podman the firewall_driver nftables or iptables.`;
      return createNodeAlert('firewallMissing', id, text);
    });
}

/**
 * If more than `maxNamed` nodes are lost, they share one alert. A node that was drained before it
 * was switched off is lost too, but nothing is broken, so that node causes only a warning.
 */
export function computeLostNodeAlerts(query: AlertQuery): Alert[] {
  const { state, scope, maxNamed = 1 } = query;
  const lost = [...state.nodes.values()]
    .filter((node) => node.state === 'lost' && isWithin(toScope(node.queues), scope))
    .sort((a, b) => (a.id < b.id ? -1 : 1));
  if (lost.length <= maxNamed)
    return lost.map((node) => {
      const { id } = node;
      const isIntended = isStoppedOnPurpose(node);
      const text = isIntended
        ? `A node is lost: ${id}. The node had been drained, or its worker had been asked to stop.`
        : `A node is lost: ${id}. ${describeLostWork(query, [node])}`;
      const alert = createNodeAlert('nodeLost', id, text);
      return isIntended ? { ...alert, level: 'warn' } : alert;
    });

  const names = formatFirst(lost, MAX_NAMED_NODES, ({ id }) => id);
  const text = `${lost.length} nodes are lost: ${names}. ${describeLostWork(query, lost)}`;
  const alert = createAlert('nodeLost', null, text, 'nodes?text=lost');
  return [lost.every(isStoppedOnPurpose) ? { ...alert, level: 'warn' } : alert];
}

function describeLostWork({ state, scope }: AlertQuery, lost: readonly NodeEntry[]): string {
  const bound = listBoundServices(state, new Set(lost.map(({ id }) => id)))
    .filter(({ service }) => inScope(scope, service.queue))
    .map(({ service }) => service.id);
  const exception =
    bound.length > 0 ? `, except for ${formatNames('service', bound)}, whose data is there` : '';
  return `Work from a lost node is moved to other nodes${exception}.`;
}

/** If more than `maxNamed` workers keep crashing, a further alert says how many there are. */
export function computeNodeCrashAlerts(query: AlertQuery): Alert[] {
  const { state, scope, nowMs, maxNamed = MAX_NAMED_NODES } = query;
  const crashing = [...state.nodes.values()]
    .filter((node) => isCrashLooping(node.crashes, nowMs) && isWithin(scopeOf(node), scope))
    .sort((a, b) => (a.id < b.id ? -1 : 1));

  const alerts = crashing.slice(0, maxNamed).map((node) => describeCrashLoop(node, nowMs));
  if (crashing.length > maxNamed) {
    const text = `The workers of ${crashing.length} nodes keep crashing.`;
    alerts.push(createAlert('nodeCrashLooping', null, text, 'nodes?text=crashing'));
  }
  return alerts;
}

function describeCrashLoop(node: NodeEntry, nowMs: ClusterTime): Alert {
  const { id, crashes, draining } = node;
  const ago = formatDuration(nowMs - (crashes?.latest.at(-1) ?? nowMs));
  const text = `The worker of node ${id} keeps crashing: ${crashes?.count} times in all, most recently ${ago} ago. Look for the cause in the worker's log, and check whether the worker runs out of memory.`;
  const alert = createNodeAlert('nodeCrashLooping', id, text);
  // Somebody who has drained the node or stopped its worker is already taking care of the node.
  return draining || isStoppedOnPurpose(node) ? { ...alert, level: 'warn' } : alert;
}

/** Most nodes have fallen silent at once, so the leader waits before it declares them lost. */
export function computeSilentNodeAlerts({ liveness }: Leadership): Alert[] {
  const text = liveness.warning();
  return text === null ? [] : [createAlert('nodesSilent', null, text)];
}

/**
 * Names the nodes with the least free space for their volumes or images. A node that had no space
 * to pull an image is listed too, even if its disk has free space now, because the engine deletes
 * the parts of a failed pull.
 */
export function computeNodeDiskAlerts(
  { host, usage, nodeProblems }: Leadership,
  maxNamed = MAX_NAMED_NODES,
): Alert[] {
  const { nodes } = host.state;
  const low = [...usage].flatMap(([id, { disks }]) => {
    const failedPull = nodeProblems.get(id)?.imageWithoutSpace;
    if (failedPull !== undefined) {
      const { images } = disks;
      const free = images ? ` (${images.freeMiB} of ${images.totalMiB} MiB free)` : '';
      const directory = failedPull.directory ?? "its container engine's directory";
      const text = `Node ${id} had no space for the image ${failedPull.image} in ${directory}${free}, and could not remove any further old image: free some space, or enlarge the disk.`;
      // Counting the disk as full puts this node at the top of the list.
      return [{ id, text, freeMiB: 0 }];
    }

    const hasVolumes = Boolean(nodes.get(id)?.readyVolumes.length);
    const use = hasVolumes && isLow(disks.volumes) ? 'volumes' : 'images';
    const disk = disks[use];
    if (disk === undefined || !isLow(disk)) return [];
    const text = `Node ${id} has ${disk.freeMiB} of ${disk.totalMiB} MiB free on the disk of its ${use}: free some space, or enlarge the disk.`;
    return [{ id, text, freeMiB: disk.freeMiB }];
  });

  return low
    .sort((a, b) => a.freeMiB - b.freeMiB)
    .slice(0, maxNamed)
    .map(({ id, text }) => createNodeAlert('nodeDiskLow', id, text));
}

/** The broken nodes and stuck tasks that a caller with this scope may see. */
export function listTrouble(query: AlertQuery): Alert[] {
  const { state, scope, maxNamed = MAX_NAMED_NODES } = query;
  const nodes = findDegradedNodes(state).filter(({ queues }) => isWithin(toScope(queues), scope));
  const tasks = findStuckTasks(state).filter((task) => canSee(scope, task));

  const alerts = nodes.slice(0, maxNamed).map(describeDegraded);
  if (nodes.length > maxNamed) {
    const text = `There are ${nodes.length} degraded nodes in all.`;
    alerts.push(createAlert('nodeDegraded', null, text, 'nodes?text=degraded'));
  }

  const failingNodes = [...findFailingNodes(state, scope)];
  alerts.push(...failingNodes.slice(0, maxNamed).map(describeFailing));

  alerts.push(...tasks.slice(0, maxNamed).map(describeStuck));
  if (tasks.length > maxNamed)
    alerts.push(createAlert('taskStuck', null, `There are ${tasks.length} stuck tasks in all.`));
  return alerts;
}

function describeDegraded({ id, failureRates }: NodeEntry): Alert {
  const work = failureRates.filter(isDegraded).map((rate) => rate.work);
  const text = `Node ${id} is degraded for ${work.join(', ')}: it fails tasks that other nodes complete, and will get fewer of these tasks until they succeed there as often as elsewhere. Check its worker's log.`;
  return createNodeAlert('nodeDegraded', id, text);
}

function describeFailing([{ id }, task]: [NodeEntry, Task]): Alert {
  const text = `Node ${id} fails most tasks of ${describeWork(task)}, so their last attempts wait for another node. Either the node is broken or their inputs are bad. See the errors with: ${shell`quorate tasks ${task.id}`}`;
  return createNodeAlert('nodeFailing', id, text);
}

function describeStuck(task: Task): Alert {
  const text = `Task ${task.id} is stuck on node ${task.status.nodeId}: its code does not stop. Restart that worker, or release the task's slot and key with: ${shell`quorate cancel --force ${task.id}`}`;
  return createAlert('taskStuck', task.id, text, `tasks/${encodeURIComponent(task.id)}`);
}
