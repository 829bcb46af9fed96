import { callApi } from '../api.js';
import { ErrorMessage, State } from '../components/common.js';
import { useAction, useQuery } from '../hooks.js';
import { linkTo } from '../router.js';
import { count, duration, hasRole } from '../text.js';
import type { ViewProps } from '../view-props.js';

const LIMIT = 500;

export function Queues({ role, overview }: ViewProps) {
  const { response, error, refresh } = useQuery('listQueues', { query: { limit: LIMIT } }, 3000);
  const act = useAction(refresh);
  const queues = response?.queues ?? [];
  const allPaused = overview.cluster.paused.some(({ queue }) => queue === null);
  return (
    <>
      <h1>Queues</h1>
      <ErrorMessage error={error ?? act.error} />
      {allPaused && (
        <p>
          The whole cluster is paused until <code>quorate resume</code>.
        </p>
      )}
      {response !== null && queues.length === 0 && (
        <p class="quiet">None yet. A submit creates its queue.</p>
      )}
      {queues.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>Queue</th>
              <th class="number wide">Running</th>
              <th class="number">Backlog</th>
              <th class="number wide">Longest wait</th>
              <th class="wide">Pending by reason</th>
              <th class="number wide">Failed</th>
              <th>
                <span class="hidden">Change</span>
              </th>
            </tr>
          </thead>
          <tbody>
            {queues.map(({ name, paused, counts, backlog, oldestDueAgeMs, pendingReasons }) => (
              <tr key={name}>
                <th scope="row">
                  <a href={linkTo(['tasks'], { queue: name })}>{name}</a>{' '}
                  {paused && <State of="paused" />}
                </th>
                <td class="number wide">{count(counts.assigned + counts.running)}</td>
                <td class="number">{count(backlog)}</td>
                <td class="number wide">{backlog === 0 ? '–' : duration(oldestDueAgeMs)}</td>
                <td class="wide">
                  {Object.entries(pendingReasons)
                    .flatMap(([reason, tasks]) => (tasks > 0 ? [`${reason} ${count(tasks)}`] : []))
                    .join(', ')}
                </td>
                <td class="number wide">{count(counts.failed)}</td>
                <td class="number">
                  {hasRole(role, 'operate') && !allPaused && (
                    <button
                      type="button"
                      disabled={act.busy}
                      onClick={() =>
                        act.run(() =>
                          callApi(paused ? 'resume' : 'pause', { body: { queue: name } }),
                        )
                      }
                    >
                      {paused ? 'Resume' : 'Pause'}
                    </button>
                  )}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {response?.cursor != null && (
        <p class="quiet">Only the first {LIMIT} are shown: quorate queues lists all.</p>
      )}
    </>
  );
}
