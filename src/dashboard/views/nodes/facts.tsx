import { toCondition } from '../../../model/nodes/sort-order.ts';
import type { NodeView } from '../../../protocol/schemas/nodes.ts';
import { State } from '../../components/common.tsx';
import { linkTo } from '../../router.ts';
import { count, memory } from '../../text.ts';

/** How much of one resource of a node is in use. */
export interface Usage {
  readonly name: string;
  /** For example `2.5 of 4`. */
  readonly text: string;
  readonly percent: number;
}

interface Resource {
  readonly name: string;
  readonly used: number;
  readonly total: number;
  /** The amount that the node keeps for the replicas of services. */
  readonly kept?: number | undefined;
  readonly format?: (amount: number) => string;
  /** Replaces the usual text. */
  readonly text?: string;
}

const exists = ({ total }: Resource): boolean => total !== 0;

function toUsage({ name, used, total, kept = 0, format = count, text }: Resource): Usage {
  const keptNote = kept > 0 ? `, ${format(kept)} kept for services` : '';
  return {
    name,
    text: text ?? `${format(used)} of ${format(total)}${keptNote}`,
    percent: Math.round((100 * used) / total),
  };
}

const toCores = (cpuMillis = 0): number => cpuMillis / 1000;

/** What the node's machine uses. Empty if that is unknown. */
export function listMeasured({ usage }: NodeView): Usage[] {
  if (usage === undefined) return [];

  const roundedCores = Math.round(usage.cpuMillis / 100) / 10;
  const resources: Resource[] = [
    { name: 'CPU', used: roundedCores, total: toCores(usage.totalCpuMillis) },
    { name: 'Memory', used: usage.memoryMiB, total: usage.totalMemoryMiB, format: memory },
  ];
  for (const [purpose, { freeMiB, totalMiB }] of Object.entries(usage.disks)) {
    resources.push({
      name: `Disk for ${purpose}`,
      used: totalMiB - freeMiB,
      total: totalMiB,
      text: `${memory(freeMiB)} free`,
    });
  }

  return resources.filter(exists).map(toUsage);
}

/** What the node's tasks have reserved of each resource that it offers. */
export function listReserved({ used, kept, capacity, devices, usedDevices }: NodeView): Usage[] {
  const resources: Resource[] = [
    { name: 'Slots', used: used.slots, total: capacity.slots, kept: kept?.slots },
    {
      name: 'Cores',
      used: toCores(used.cpuMillis),
      total: toCores(capacity.cpuMillis),
      kept: toCores(kept?.cpuMillis),
    },
    {
      name: 'Memory',
      used: used.memoryMiB,
      total: capacity.memoryMiB,
      kept: kept?.memoryMiB,
      format: memory,
    },
  ];
  for (const [kind, ids] of Object.entries(devices))
    resources.push({ name: kind, used: usedDevices[kind] ?? 0, total: ids.length });

  return resources.filter(exists).map(toUsage);
}

export function NodeState({ node }: { readonly node: NodeView }) {
  const { state, slowed, degraded, crashes } = node;
  const condition = toCondition(state, {
    isDegraded: degraded.length > 0,
    isCrashing: crashes?.isLooping === true,
  });
  return (
    <span class="node-state">
      <State of={condition} />
      {condition === 'ready' && slowed.length > 0 && <State of="slowed" />}
      {node.slowHandlers !== undefined && <State of="slow" />}
      {state === 'draining' && condition !== state && <State of={state} />}
    </span>
  );
}

/** Each label links to the nodes that have it. */
export function Labels({
  labels,
  max = Number.POSITIVE_INFINITY,
}: {
  readonly labels: NodeView['labels'];
  readonly max?: number;
}) {
  const all = Object.entries(labels).map(([name, value]) => `${name}=${value}`);
  return (
    <span class="node-labels">
      {all.slice(0, max).map((text) => (
        <a key={text} href={linkTo(['nodes'], { text })}>
          {text}
        </a>
      ))}
      {all.length > max && <small>and {all.length - max} more</small>}
    </span>
  );
}
