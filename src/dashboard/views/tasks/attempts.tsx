import { attemptLimit } from '../../../model/attempts.js';
import type { TaskView } from '../../../protocol/schemas/tasks.js';
import { Ago, Section, State } from '../../components/common.js';
import { ErrorView } from '../../components/error-view.js';
import { linkTo } from '../../router.js';
import { clusterNow, duration, formatTime } from '../../text.js';
import { isFailure } from './facts.js';

const SECONDS_BELOW_MS = 600_000;

export const Attempts = ({ task }: { readonly task: TaskView }) => (
  <Section title="Attempts" aside={`${task.attempt} of ${attemptLimit(task)}`}>
    {task.attempts.length > 1 && <Timeline task={task} />}
    <ol class="task-attempts">
      {task.attempts.map(
        ({
          attempt,
          epoch,
          nodeId,
          outcome,
          startedAt,
          assignedAt,
          finishedAt,
          reason,
          errors,
        }) => (
          <li key={epoch}>
            <div class="facts-line">
              <b>Attempt {attempt}</b>
              <State of={outcome ?? (startedAt === null ? 'assigned' : 'running')} />
              <a href={linkTo(['nodes', nodeId])}>{nodeId}</a>
              <span class="quiet">
                <Ago at={assignedAt} />, for {duration((finishedAt ?? clusterNow()) - assignedAt)}
                {assignedAt < task.retriedAt && ', before the task was retried'}
              </span>
            </div>
            {reason !== null &&
              (isFailure(outcome) || errors.length > 0 ? (
                <ErrorView error={reason} errors={errors} />
              ) : (
                <p class="quiet">{reason}</p>
              ))}
          </li>
        ),
      )}
    </ol>
  </Section>
);

/** Shows the attempts over time, with a line for each node. */
function Timeline({ task: { attempts, submittedAt, finishedAt } }: { readonly task: TaskView }) {
  const until = finishedAt ?? clusterNow();
  // Most of a long wait is left out, otherwise the attempts would be too thin to see.
  const firstAssignedAt = attempts[0]?.assignedAt ?? submittedAt;
  const startAt = Math.max(submittedAt, firstAssignedAt - (until - firstAssignedAt) / 4);
  const spanMs = Math.max(1, until - startAt);
  const nodes = [...new Set(attempts.map(({ nodeId }) => nodeId))];
  const percent = (ms: number): string => `${Math.max(0, Math.min(100, (ms / spanMs) * 100))}%`;
  return (
    <div class="task-timeline" aria-hidden="true">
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
  );
}
