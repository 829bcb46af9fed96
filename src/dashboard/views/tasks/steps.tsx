import { useEffect } from 'preact/hooks';
import { stringifyJson } from '../../../model/json-numbers.js';
import { describePayload } from '../../../model/payload.js';
import type { CheckpointView, TaskView } from '../../../protocol/schemas/tasks.js';
import { Ago, Section, State } from '../../components/common.js';
import { useQuery } from '../../hooks.js';
import { linkTo } from '../../router.js';
import { formatTime } from '../../text.js';

const POLL_MS = 30_000;
const MAX_VALUE_CHARS = 200;

/** The steps, waits and signals of a handler, if it has any. */
export function Steps({ task }: { readonly task: TaskView }) {
  const { response, refresh } = useQuery('listCheckpoints', { params: { id: task.id } }, POLL_MS);
  useEffect(() => void refresh(), [task.revision]);
  if (!response?.checkpoints.length) return null;
  return (
    <Section title="Steps">
      <ol class="task-attempts">
        {response.checkpoints.map((checkpoint) => {
          const { kind, name, createdAt, until, endedAt, workflowId } = checkpoint;
          return (
            <li key={`${kind} ${name}`}>
              <div class="facts-line">
                <b>{name}</b>
                <State of={getState(checkpoint, task)} />
                {workflowId === null ? (
                  kind
                ) : (
                  <a href={linkTo(['workflows', workflowId])}>{kind}</a>
                )}
                <span class="quiet">
                  <Ago at={createdAt} />
                  {endedAt === null && until !== null && `, until ${formatTime(until)}`}
                </span>
              </div>
              <p class="quiet">{describeValue(checkpoint)?.slice(0, MAX_VALUE_CHARS)}</p>
            </li>
          );
        })}
      </ol>
    </Section>
  );
}

function getState({ kind, endedAt, error }: CheckpointView, task: TaskView): string {
  if (endedAt === null) return task.finishedAt === null ? 'pending' : 'cancelled';
  return kind === 'failure' || error !== null ? 'failed' : 'succeeded';
}

const describeValue = (checkpoint: CheckpointView): string | null =>
  checkpoint.error ??
  (checkpoint.value === null ? describePayload(checkpoint) : stringifyJson(checkpoint.value));
