import { UNAVAILABLE_USAGE } from '../../../model/tasks/usage.ts';
import type { ServiceUsage, TaskUsage } from '../../../protocol/schemas/usage.ts';
import { formatCount, formatDuration } from '../../../terminal/output.ts';
import { numberColumn } from './table.ts';

type Figures = TaskUsage | ServiceUsage;

/** `0.25/0.5` in cores. Table cells have no spaces, so that awk finds the later columns. */
function formatCpu(figures: Figures | undefined): string {
  if (figures?.cpuMillis == null) return '-';
  const { cpuMillis, cpuLimitMillis: limit } = figures;
  return (cpuMillis / 1000).toFixed(2) + (limit === null ? '' : `/${limit / 1000}`);
}

/** `120/512MiB` */
function formatMemoryUse(figures: Figures | undefined): string {
  if (figures?.memoryMiB == null) return '-';
  const { memoryMiB, memoryLimitMiB: limit } = figures;
  return `${memoryMiB}${limit === null ? '' : `/${limit}`}MiB`;
}

export const usageColumns = <Item>(find: (item: Item) => Figures | undefined) => [
  numberColumn<Item>('CPU', (item) => formatCpu(find(item))),
  numberColumn<Item>('MEMORY', (item) => formatMemoryUse(find(item))),
];

/** Returns null unless the memory of an instance has grown by a fifth, and by at least 10 MiB. */
export function describeGrowth({ memoryHistory, memoryMiB, measuredAt }: TaskUsage): string | null {
  const [first] = memoryHistory;
  if (first === undefined || memoryMiB === null || measuredAt === null) return null;
  if (memoryMiB < Math.max(1.2 * first.memoryMiB, first.memoryMiB + 10)) return null;
  return `grew from ${formatCount(first.memoryMiB)} to ${formatCount(memoryMiB)} MiB in ${formatDuration(measuredAt - first.at)}`;
}

/** The lines for the details of one task. */
export function describeUsage(usage: TaskUsage): [string, string][] {
  const { cpuMillis, cpuLimitMillis, memoryMiB, memoryLimitMiB, unavailable } = usage;
  if (cpuMillis === null || memoryMiB === null)
    return [['usage', UNAVAILABLE_USAGE[unavailable ?? 'notMeasuredYet'].text]];

  const cores = (cpuMillis / 1000).toFixed(2);
  const cpu =
    cpuLimitMillis === null
      ? `${cores} cores, without a limit`
      : `${cores} of ${cpuLimitMillis / 1000} cores`;
  const memory =
    memoryLimitMiB === null
      ? `${formatCount(memoryMiB)} MiB, without a limit`
      : `${formatCount(memoryMiB)} of ${formatCount(memoryLimitMiB)} MiB (${Math.round((100 * memoryMiB) / memoryLimitMiB)}%)`;
  const growth = describeGrowth(usage);
  return [
    ['cpu', cpu],
    ['memory', growth === null ? memory : `${memory}; it ${growth}`],
  ];
}
