import { useState } from 'preact/hooks';
import { attemptLimit } from '../../model/attempts.js';
import type { TaskView } from '../../protocol/schemas.js';
import type { QueryOf } from '../../protocol/http.js';
import { linkTo, navigate } from '../router.js';
import type { ViewProps } from '../view-props.js';
import { callApi } from '../api.js';
import { useAction, useQuery } from '../hooks.js';
import { Ago, ErrorMessage, State, TaskLink } from '../components/common.js';
import { count, duration, formatRun } from '../text.js';

const PAGE = 50;
const STATES = ['pending', 'assigned', 'running', 'succeeded', 'failed', 'cancelled'] as const;

type Query = QueryOf<'listTasks'>;

export function Tasks({
  overview,
  query,
}: ViewProps & { readonly query: { readonly [name: string]: string } }) {
  const { state, handler, queue, nodeId, text } = query;
  const requested = {
    ...(state === undefined ? {} : { state }),
    ...(handler === undefined ? {} : { handler }),
    ...(queue === undefined ? {} : { queue }),
    ...(nodeId === undefined ? {} : { nodeId }),
    ...(text === undefined ? {} : { text }),
  };
  const chosen = { ...requested, order: 'newest', limit: PAGE } as Query;
  const { response, error } = useQuery('listTasks', { query: chosen }, 3000);
  const { tasks } = overview.cluster;
  return (
    <>
      <h1>Tasks</h1>
      <form
        class="filter"
        key={JSON.stringify(requested)}
        onSubmit={(event) => {
          event.preventDefault();
          navigate(
            linkTo(
              ['tasks'],
              Object.fromEntries(
                [...new FormData(event.currentTarget)].map(([name, value]) => [
                  name,
                  String(value).trim(),
                ]),
              ),
            ),
          );
        }}
      >
        <label>
          State
          <select
            name="state"
            value={state ?? ''}
            onChange={({ currentTarget }) => currentTarget.form?.requestSubmit()}
          >
            <option value="">all</option>
            {STATES.map((each) => (
              <option key={each} value={each}>
                {each} ({count(tasks[each])})
              </option>
            ))}
          </select>
        </label>
        <label>
          Handler
          <input name="handler" value={handler ?? ''} />
        </label>
        <label>
          Queue
          <input name="queue" value={queue ?? ''} />
        </label>
        <label>
          Node
          <input name="nodeId" value={nodeId ?? ''} />
        </label>
        <label>
          Text
          <input
            name="text"
            type="search"
            value={text ?? ''}
            placeholder="id, command, output, error"
          />
        </label>
        <button type="submit">Show</button>
      </form>
      <ErrorMessage error={error} />
      {response !== null && (
        <More
          key={JSON.stringify(requested)}
          first={response.tasks}
          cursor={response.cursor}
          query={chosen}
        />
      )}
    </>
  );
}

/** Shows pages of tasks. Only the first is kept up to date. */
function More({
  first,
  cursor,
  query,
}: {
  readonly first: readonly TaskView[];
  readonly cursor: string | null;
  readonly query: Query;
}) {
  const [later, setLater] = useState<{
    readonly tasks: readonly TaskView[];
    readonly cursor: string | null;
  } | null>(null);
  const more = useAction(() => {});
  const next = later === null ? cursor : later.cursor;
  const shown = new Set(first.map(({ id }) => id));
  const tasks = [...first, ...(later?.tasks ?? []).filter(({ id }) => !shown.has(id))];
  return (
    <>
      {tasks.length === 0 && (
        <p class="quiet">
          {next === null
            ? 'No such tasks.'
            : 'None among the newest tasks. Older ones have not been searched yet.'}
        </p>
      )}
      {tasks.length > 0 && <TaskTable tasks={tasks} />}
      {next !== null && (
        <button
          type="button"
          disabled={more.busy}
          onClick={() =>
            more.run(async () => {
              const page = await callApi('listTasks', { query: { ...query, cursor: next } });
              setLater({ tasks: [...(later?.tasks ?? []), ...page.tasks], cursor: page.cursor });
            })
          }
        >
          {more.busy ? 'Loading…' : 'Older tasks'}
        </button>
      )}
      <ErrorMessage error={more.error} />
    </>
  );
}

const TaskTable = ({ tasks }: { readonly tasks: readonly TaskView[] }) => (
  <table class="tasks">
    <thead>
      <tr>
        <th>Task</th>
        <th>State</th>
        <th class="wide">Runs</th>
        <th class="wide">Node</th>
        <th class="number wide">Took</th>
        <th class="number">Submitted</th>
      </tr>
    </thead>
    <tbody>
      {tasks.map(({ id, state, run, nodeId, submittedAt, attempts, attempt, ...budget }) => {
        const last = attempts.at(-1);
        return (
          <tr key={id}>
            <th scope="row">
              <TaskLink id={id} />
            </th>
            <td>
              <State of={state} />
              {attempt > 1 && (
                <small>
                  {' '}
                  {attempt}/{attemptLimit(budget)}
                </small>
              )}
            </td>
            <td class="wide run">
              <code>{formatRun(run)}</code>
            </td>
            <td class="wide">{nodeId ?? '–'}</td>
            <td class="number wide">
              {last?.finishedAt == null ? '–' : duration(last.finishedAt - last.assignedAt)}
            </td>
            <td class="number">
              <Ago at={submittedAt} />
            </td>
          </tr>
        );
      })}
    </tbody>
  </table>
);
