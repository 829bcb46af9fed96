import { useEffect } from 'preact/hooks';
import { attemptLimit } from '../../model/attempts.js';
import type { TaskView } from '../../protocol/schemas.js';
import { linkTo } from '../router.js';
import type { ViewProps } from '../view-props.js';
import { callApi } from '../api.js';
import { follow } from '../follow.js';
import { useAction, useQuery } from '../hooks.js';
import { Log } from '../components/log.js';
import { Ago, ErrorMessage, Section, State, ConfirmButton } from '../components/common.js';
import {
  formatTime,
  pluralize,
  clusterNow,
  duration,
  formatDateTime,
  hasRole,
  memory,
  formatRun,
} from '../text.js';
import { Scheduling } from './scheduling.js';
import { stringifyJson } from '../../model/json-numbers.js';

const POLL_MS = 5000;
const SECONDS_BELOW_MS = 600_000;
const FINISHED: ReadonlySet<string> = new Set(['succeeded', 'failed', 'cancelled']);

export function Task({ id, role }: ViewProps & { readonly id: string }) {
  const {
    response: task,
    error,
    refresh,
  } = useQuery('getTask', { params: { id }, query: {} }, POLL_MS);
  const act = useAction(refresh);
  useEffect(() => {
    const controller = new AbortController();
    void follow({ task: id }, { onEvents: refresh, live: () => {} }, controller.signal);
    return () => controller.abort();
  }, [id]);
  if (task === null)
    return error === null ? <p role="status">Loading…</p> : <ErrorMessage error={error} />;
  const canSubmit = hasRole(role, 'submit');
  const params = { id };
  const force = task.stuckAt > 0;
  return (
    <>
      <div class="title">
        <h1 class="id">{id}</h1>
        <State of={task.state} />
        {canSubmit && !FINISHED.has(task.state) && (
          <ConfirmButton
            text={force ? 'Cancel by force' : 'Cancel'}
            disabled={act.busy || (task.cancelRequested && !force)}
            act={() =>
              act.run(() =>
                callApi('cancelTask', {
                  params,
                  body: { reason: 'cancelled in the dashboard', force },
                }),
              )
            }
          />
        )}
        {canSubmit && (task.state === 'failed' || task.state === 'cancelled') && (
          <button
            type="button"
            class="first"
            disabled={act.busy}
            onClick={() => act.run(() => callApi('retryTask', { params }))}
          >
            Try again
          </button>
        )}
      </div>
      <ErrorMessage error={act.error} />
      {force && (
        <p role="status">Stuck: its code does not stop, and keeps its slots and its key.</p>
      )}
      <pre class="command">{formatRun(task.run)}</pre>
      {task.state === 'pending' && <Scheduling id={id} />}
      {task.attempts.length > 0 && (
        <Section title="Attempts" aside={`${task.attempt} of ${attemptLimit(task)}`}>
          <Attempts task={task} />
        </Section>
      )}
      <Result task={task} />
      {task.attempts.length > 0 && <Log id={id} key={task.retriedAt} />}
      <Section title="Details">
        <Details task={task} />
      </Section>
    </>
  );
}

/** Shows the attempts over time, with a line for each node. */
function Attempts({ task: { attempts, submittedAt, finishedAt } }: { readonly task: TaskView }) {
  const until = finishedAt ?? clusterNow();
  // Most of a long wait is left out, otherwise the attempts would be too thin to see.
  const firstAssignedAt = attempts[0]?.assignedAt ?? submittedAt;
  const startAt = Math.max(submittedAt, firstAssignedAt - (until - firstAssignedAt) / 4);
  const spanMs = Math.max(1, until - startAt);
  const nodes = [...new Set(attempts.map(({ nodeId }) => nodeId))];
  const percent = (ms: number): string => `${Math.max(0, Math.min(100, (ms / spanMs) * 100))}%`;
  return (
    <>
      <div class="line" aria-hidden="true">
        {nodes.map((node) => (
          <div key={node}>
            <span>{node}</span>
            <div>
              {attempts
                .filter(({ nodeId }) => nodeId === node)
                .map(({ epoch, assignedAt, finishedAt, outcome }) => (
                  <i
                    key={epoch}
                    class={outcome ?? 'running'}
                    style={{
                      left: percent(assignedAt - startAt),
                      width: percent((finishedAt ?? until) - assignedAt),
                    }}
                  />
                ))}
            </div>
          </div>
        ))}
        <p>
          <span>{formatTime(startAt, spanMs < SECONDS_BELOW_MS)}</span>
          <span>{finishedAt === null ? 'now' : formatTime(until, spanMs < SECONDS_BELOW_MS)}</span>
        </p>
      </div>
      <table class="attempts">
        <thead>
          <tr>
            <th class="number">Attempt</th>
            <th>Node</th>
            <th>End</th>
            <th class="number">Took</th>
            <th class="wide">Why</th>
          </tr>
        </thead>
        <tbody>
          {attempts.map(
            ({ attempt, epoch, nodeId, outcome, startedAt, assignedAt, finishedAt, reason }) => (
              <tr key={epoch}>
                <td class="number">{attempt}</td>
                <td>{nodeId}</td>
                <td>
                  <State of={outcome ?? (startedAt === null ? 'assigned' : 'running')} />
                </td>
                <td class="number">{duration((finishedAt ?? clusterNow()) - assignedAt)}</td>
                <td class="wide">{reason}</td>
              </tr>
            ),
          )}
        </tbody>
      </table>
    </>
  );
}

function Result({ task: { result, progress, finishedAt } }: { readonly task: TaskView }) {
  const { fraction = null, message = null } = (finishedAt === null ? progress : null) ?? {};
  return (
    <>
      {(fraction !== null || message !== null) && (
        <Section title="Progress">
          <p>
            {fraction !== null && <progress value={fraction} max={1} />} {message}
          </p>
        </Section>
      )}
      {result !== null &&
        (result.error !== null || (result.value !== null && result.value !== undefined)) && (
          <Section title="Result">
            {result.error !== null && <pre class="error">{result.error}</pre>}
            {result.value !== null && result.value !== undefined && (
              <pre>{stringifyJson(result.value, 2)}</pre>
            )}
          </Section>
        )}
    </>
  );
}

function Details({ task }: { readonly task: TaskView }) {
  const {
    resources,
    submittedAt,
    submittedBy,
    finishedAt,
    priority,
    timeout,
    labels,
    unique,
    result,
    devices,
    secrets,
  } = task;
  const rows: [string, unknown][] = [
    [
      'Submitted',
      <>
        {formatDateTime(submittedAt)}, <Ago at={submittedAt} />
        {submittedBy !== '' && ` by ${submittedBy}`}
      </>,
    ],
  ];
  if (finishedAt !== null)
    rows.push([
      'Ended',
      `${formatDateTime(finishedAt)}, after ${duration(finishedAt - submittedAt)}`,
    ]);
  if (result !== null && (result.exitCode !== null || result.signal !== null))
    rows.push(['Ended with', result.signal ?? `exit code ${result.exitCode}`]);
  rows.push([
    'Takes',
    `${resources.cpuMillis / 1000} cores, ${memory(resources.memoryMiB)}, ${pluralize(resources.slots, 'slot')}`,
  ]);
  const requested = Object.entries(devices).map(([kind, count]) => `${count} ${kind}`);
  if (requested.length > 0) rows.push(['Devices', requested.join(', ')]);
  if (secrets.length > 0) rows.push(['Secrets', secrets.join(', ')]);
  rows.push(['Queue', task.queue]);
  if (task.group !== '') rows.push(['Group', task.group]);
  if (priority !== 0) rows.push(['Priority', priority]);
  if (timeout > 0) rows.push(['Time limit', duration(timeout)]);
  if (unique !== null) rows.push(['Unique key', unique.key]);
  for (const [name, value] of Object.entries(labels))
    rows.push([name, name === 'schedule' ? <a href={linkTo(['schedules'])}>{value}</a> : value]);
  return (
    <dl class="facts">
      {rows.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value as never}</dd>
        </div>
      ))}
    </dl>
  );
}
