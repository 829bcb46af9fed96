/** The CPU and memory of running tasks and of services, next to their limits. */
import { HIGH_MEMORY_SHARE, UNAVAILABLE_USAGE } from '../../model/tasks/usage.ts';
import type { QueryOf } from '../../protocol/http.ts';
import type { ServiceUsage, TaskUsage, Usage } from '../../protocol/schemas/usage.ts';
import { useQuery } from '../hooks.ts';
import { duration, formatCores, memory } from '../text.ts';
import { Meter, Section } from './common.tsx';
import { FactList } from './fact-list.tsx';
import type { Column } from './table.tsx';

const POLL_MS = 3000;

type Figures = TaskUsage | ServiceUsage;

/**
 * Polls the usage. Returns null before the first response, and also while requests fail (for
 * example without a leader), because old figures would look current.
 */
export function useUsage(query: QueryOf<'getUsage'>): Usage | null {
  const { response, error } = useQuery('getUsage', { query }, POLL_MS);
  return error === null ? response : null;
}

function Amount({
  used,
  limit,
  text,
  isHigh = false,
}: {
  readonly used: number;
  readonly limit: number | null;
  readonly text: string;
  readonly isHigh?: boolean;
}) {
  return (
    <span class={isHigh ? 'usage error' : 'usage'}>
      {text}
      {limit !== null && <Meter percent={(100 * used) / limit} />}
    </span>
  );
}

function Cpu({ figures }: { readonly figures: Figures | undefined }) {
  if (figures?.cpuMillis == null) return <span class="quiet">–</span>;
  const { cpuMillis, cpuLimitMillis: limit } = figures;
  const unit = limit === null ? 'cores' : `of ${formatCores(limit)}`;
  return (
    <Amount used={cpuMillis} limit={limit} text={`${(cpuMillis / 1000).toFixed(2)} ${unit}`} />
  );
}

function Memory({ figures }: { readonly figures: Figures | undefined }) {
  if (figures === undefined) return <span class="quiet">–</span>;
  if (figures.memoryMiB == null) {
    const reason = 'unavailable' in figures ? figures.unavailable : null;
    if (!reason) return <span class="quiet">not measured</span>;
    return <small title={UNAVAILABLE_USAGE[reason].text}>{UNAVAILABLE_USAGE[reason].short}</small>;
  }

  const { memoryMiB, memoryLimitMiB: limit } = figures;
  const text = memory(memoryMiB) + (limit === null ? '' : ` of ${memory(limit)}`);
  const isHigh = limit !== null && memoryMiB >= limit * HIGH_MEMORY_SHARE;
  return <Amount used={memoryMiB} limit={limit} text={text} isHigh={isHigh} />;
}

/** The columns for a table whose rows have the ids of these tasks or services. */
export function usageColumns(all: readonly Figures[] = []): Column<{ readonly id: string }>[] {
  const byId = new Map(all.map((figures) => [figures.id, figures]));
  return [
    { title: 'CPU', isLabelled: true, cell: ({ id }) => <Cpu figures={byId.get(id)} /> },
    { title: 'Memory', isLabelled: true, cell: ({ id }) => <Memory figures={byId.get(id)} /> },
  ];
}

const [WIDTH, HEIGHT] = [240, 48];

/**
 * Plots an instance's memory over time, so that a leak shows as a slope. The top of the chart is
 * the memory limit, or the highest value if that is more.
 */
function MemoryTrend({ usage }: { readonly usage: TaskUsage }) {
  const { memoryHistory, memoryMiB, memoryLimitMiB, measuredAt } = usage;
  const [first] = memoryHistory;
  if (memoryMiB === null || measuredAt === null) return null;
  const hasEarlierPoint = first !== undefined && first.at < measuredAt;
  if (!hasEarlierPoint) return null;

  const points = [...memoryHistory, { at: measuredAt, memoryMiB }];
  const top = Math.max(1, memoryLimitMiB ?? 0, ...points.map((point) => point.memoryMiB));
  const line = points.map((point) => {
    const x = (WIDTH * (point.at - first.at)) / (measuredAt - first.at);
    const y = HEIGHT * (1 - point.memoryMiB / top);
    return `${x},${y}`;
  });

  return (
    <figure class="memory-trend">
      <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
        <polygon points={`0,${HEIGHT} ${line.join(' ')} ${WIDTH},${HEIGHT}`} />
        <polyline points={line.join(' ')} />
      </svg>
      <figcaption>
        <small>
          From {memory(first.memoryMiB)} to {memory(memoryMiB)} in {duration(measuredAt - first.at)}
        </small>
      </figcaption>
    </figure>
  );
}

const MAX_TRENDS = 4;

/** For the page of a service. `tasks` are its instances, those with the most memory first. */
export function MemoryTrends({ tasks = [] }: { readonly tasks: readonly TaskUsage[] | undefined }) {
  const shown = tasks.filter((usage) => usage.memoryMiB !== null && usage.memoryHistory.length > 1);
  const reasons = new Set(tasks.flatMap(({ unavailable }) => unavailable ?? []));
  reasons.delete('notMeasuredYet');
  if (shown.length === 0 && reasons.size === 0) return null;

  return (
    <Section
      title="Memory over time"
      aside={shown.length > MAX_TRENDS && `the ${MAX_TRENDS} instances that use the most`}
    >
      {[...reasons].map((reason) => (
        <p key={reason} class="quiet">
          {UNAVAILABLE_USAGE[reason].text}
        </p>
      ))}
      <div class="memory-trends">
        {shown.slice(0, MAX_TRENDS).map((usage) => (
          <div key={usage.id}>
            <span class="id">{usage.id}</span>
            <MemoryTrend usage={usage} />
          </div>
        ))}
      </div>
    </Section>
  );
}

/** For the page of a running task. */
export function TaskUsageSection({ id }: { readonly id: string }) {
  const usage = useUsage({ taskId: id })?.tasks[0];
  if (usage === undefined) return null;
  return (
    <Section title="CPU and memory">
      {usage.unavailable === null ? (
        <div class="task-usage">
          <FactList facts={{ CPU: <Cpu figures={usage} />, Memory: <Memory figures={usage} /> }} />
          <MemoryTrend usage={usage} />
        </div>
      ) : (
        <p class="quiet">{UNAVAILABLE_USAGE[usage.unavailable].text}</p>
      )}
    </Section>
  );
}
