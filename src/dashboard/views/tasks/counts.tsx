/* Counts the tasks of a filter for which the managers have no counters, such as a label. */
import { useState } from 'preact/hooks';
import { pluralize } from '../../../model/text/counts.ts';
import { MAX_COUNT_MS } from '../../../protocol/routes/tasks.ts';
import { callApi } from '../../api.ts';
import { ErrorMessage } from '../../components/common.tsx';
import { useLoader } from '../../hooks.ts';
import { count } from '../../text.ts';
import { type Filter, toApiQuery } from './filter.ts';

const POLL_MS = 10_000;

const readCounts = (filter: Filter) =>
  callApi('countTasks', { query: toApiQuery(filter) }, { timeoutMs: MAX_COUNT_MS });

/** A count reads every matching task, so it begins only when the user asks for it. */
export function CountButton({ filter }: { readonly filter: Filter }) {
  const [isCounting, setCounting] = useState(false);
  // The API takes only one label, and a schedule is a label too.
  if (filter.schedule !== undefined && filter.label !== undefined) return null;

  return (
    <div class="task-status">
      <button type="button" onClick={() => setCounting(!isCounting)}>
        {isCounting ? 'Stop counting' : 'Count by state'}
      </button>
      {isCounting && <Counts filter={filter} />}
    </div>
  );
}

function Counts({ filter }: { readonly filter: Filter }) {
  const { response, error } = useLoader(readCounts, filter, POLL_MS);
  if (error !== null) return <ErrorMessage error={error} />;
  if (response === null) return <p role="status">Counting…</p>;

  const parts = Object.entries(response.counts)
    .filter(([, tasks]) => tasks > 0)
    .map(([state, tasks]) => `${count(tasks)} ${state}`);
  return (
    <p role="status">
      {pluralize(response.total, 'task')}
      {parts.length > 0 && `: ${parts.join(', ')}`}
    </p>
  );
}
