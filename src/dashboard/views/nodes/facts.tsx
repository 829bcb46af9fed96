import { toCondition } from '../../../model/node-order.js';
import type { NodeView } from '../../../protocol/schemas/nodes.js';
import { State } from '../../components/common.js';
import { linkTo } from '../../router.js';
import { count, memory } from '../../text.js';

export interface Usage {
  readonly name: string;
  /** For example `2.5 of 4`. */
  readonly text: string;
  readonly percent: number;
}

const usage = (name: string, part: number, all: number, keptPart = 0, format = count): Usage[] =>
  all === 0
    ? []
    : [
        {
          name,
          text: `${format(part)} of ${format(all)}${keptPart > 0 ? `, ${format(keptPart)} kept for services` : ''}`,
          percent: Math.round((100 * part) / all),
        },
      ];

/** What the node's machine uses. Empty if that is unknown. */
export function listMeasured({ usage: measured }: NodeView): Usage[] {
  if (measured === undefined) return [];
  return [
    ...usage('CPU', Math.round(measured.cpuMillis / 100) / 10, measured.totalCpuMillis / 1000),
    ...usage('Memory', measured.memoryMiB, measured.totalMemoryMiB, 0, memory),
    ...Object.entries(measured.disks).flatMap(([use, { freeMiB, totalMiB }]) =>
      usage(`Disk for ${use}`, totalMiB - freeMiB, totalMiB).map((each) => ({
        ...each,
        text: `${memory(freeMiB)} free`,
      })),
    ),
  ];
}

/** What the node's tasks have reserved of each resource that it offers. */
export function listUsage({ used, kept, capacity, devices, usedDevices }: NodeView): Usage[] {
  return [
    ...usage('Slots', used.slots, capacity.slots, kept?.slots),
    ...usage(
      'Cores',
      used.cpuMillis / 1000,
      capacity.cpuMillis / 1000,
      (kept?.cpuMillis ?? 0) / 1000,
    ),
    ...usage('Memory', used.memoryMiB, capacity.memoryMiB, kept?.memoryMiB, memory),
    ...Object.entries(devices).flatMap(([kind, ids]) =>
      usage(kind, usedDevices[kind] ?? 0, ids.length),
    ),
  ];
}

export function NodeState({ node: { state, slowed, degraded } }: { readonly node: NodeView }) {
  const condition = toCondition(state, degraded.length > 0);
  return (
    <span class="node-state">
      <State of={condition} />
      {condition === 'ready' && slowed.length > 0 && <State of="slowed" />}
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
