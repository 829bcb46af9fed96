import { describePayload } from '../../../model/tasks/payload.ts';
import { stringifyJson } from '../../../model/util/json-numbers.ts';
import type { CheckpointView } from '../../../protocol/schemas/checkpoints.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import type { Bar, TimeRow } from '../../components/time-chart.tsx';
import { linkTo } from '../../router.ts';
import { duration, formatDateTime, preciseDuration } from '../../text.ts';

const MAX_VALUE_CHARS = 200;

/** The row of a step, wait or signal in the timeline. An open wait is drawn until `now`. */
export function toStepRow(
  checkpoint: CheckpointView,
  key: number,
  { finishedAt }: TaskView,
  now: number,
): TimeRow {
  const { kind, name, createdAt, elapsedMs, endedAt, workflowId, error } = checkpoint;
  const isWait = kind === 'sleep' || kind === 'wait' || kind === 'children';
  const isOpen = endedAt === null && finishedAt === null;
  const end = Math.max(createdAt, endedAt ?? now);
  const text = error ?? describeValue(checkpoint)?.slice(0, MAX_VALUE_CHARS);

  // Work is recorded when it ends, and a wait when it begins. A backoff is a try and then a wait.
  const tone = getTone(checkpoint);
  const bars: Bar[] = [];
  if (!isWait) bars.push({ kind: 'work', from: createdAt - elapsedMs, to: createdAt, tone });
  if (isWait || kind === 'backoff') bars.push({ kind: 'wait', from: createdAt, to: end });

  return {
    key,
    label:
      workflowId === null ? (
        <span>{name || kind}</span>
      ) : (
        <a href={linkTo(['workflows', workflowId])}>{name}</a>
      ),
    bars,
    summary: (
      <span title={formatDateTime(createdAt - elapsedMs)}>
        {summarize(checkpoint, duration(end - createdAt), isOpen)}
      </span>
    ),
    details: text && <p class="quiet">{text}</p>,
  };
}

function getTone({ kind, error }: CheckpointView): string {
  if (kind === 'cancel') return 'cancelled';
  return error === null ? 'succeeded' : 'failed';
}

function summarize(
  { kind, tries, elapsedMs, wasAborted }: CheckpointView,
  waited: string,
  isOpen: boolean,
): string {
  const took = preciseDuration(elapsedMs);
  const tryPrefix = (tries ?? 0) > 1 ? `try ${tries} ` : '';
  const verb = isOpen ? 'has waited' : 'waited';
  switch (kind) {
    case 'step':
      if (wasAborted) return `${tryPrefix}was aborted after ${took}, and may be incomplete`;
      return `${tryPrefix}succeeded in ${took}`;
    case 'failure':
      return `${tryPrefix}failed in ${took}`;
    case 'backoff': {
      const outcome = tries ? `try ${tries} failed` : 'stopped';
      return `${outcome} in ${took}, ${verb} ${waited}`;
    }
    case 'sleep':
      return `${isOpen ? 'has slept' : 'slept'} ${waited}`;
    case 'wait':
      return `${verb} ${waited} for the signal`;
    case 'children':
      return `${verb} ${waited} for its children`;
    case 'cancel':
      return 'the task was cancelled';
    case 'value':
      return 'checkpoint';
    case 'signal':
      return 'unused signal';
  }
}

const describeValue = (checkpoint: CheckpointView): string | null =>
  checkpoint.value === null ? describePayload(checkpoint) : stringifyJson(checkpoint.value);
