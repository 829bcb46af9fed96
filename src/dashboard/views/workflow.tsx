/**
 * The page of one workflow or array. An array runs one task for each index of a range. A stage is a
 * box in the graph of a workflow, and stands for one task or for many. The user can open a stage of
 * many tasks to list them.
 */

import { useEffect, useRef } from 'preact/hooks';
import { pluralize } from '../../model/text/counts.ts';
import { getGraphMaxAge } from '../../model/workflow.ts';
import type { WorkflowStage, WorkflowView } from '../../protocol/schemas/workflows.ts';
import { ActionButton, ConfirmButton } from '../components/action-button.tsx';
import { Ago, ErrorMessage, Section, State, TaskLink } from '../components/common.tsx';
import { FactList } from '../components/fact-list.tsx';
import { RetryChoices, useRetry } from '../components/retry-choices.tsx';
import { Cause, Holdup } from '../components/workflows/causes.tsx';
import { WorkflowGraphView } from '../components/workflows/graph.tsx';
import { Progress } from '../components/workflows/progress.tsx';
import {
  countNotRun,
  countNotRunInStage,
  formatCounts,
  formatRunTime,
  stageName,
} from '../components/workflows/stages.ts';
import { Members } from '../components/workflows/tasks.tsx';
import { Timeline } from '../components/workflows/timeline.tsx';
import { NO_POLLING, useAction, useQuery } from '../hooks.ts';
import { linkTo } from '../router.ts';
import { count, formatDateTime } from '../text.ts';
import type { DetailProps } from '../view-props.ts';
import { cancelTask } from './tasks/actions.ts';

const POLL_MS = 2000;
const MAX_SHOWN_DEPENDENCIES = 10;

export function Workflow({ id, query, scope }: DetailProps) {
  const params = { id };
  const { response: workflow, error, refresh } = useQuery('getWorkflow', { params }, POLL_MS);
  const act = useAction(refresh);
  const retry = useRetry(id);

  if (workflow === null || error?.code === 'workflowNotFound')
    return (
      <>
        <h1>{id}</h1>
        {error === null ? <p role="status">Loading…</p> : <ErrorMessage error={error} />}
      </>
    );

  const { state, canChange, cancelRequested, finishedAt, counts } = workflow;
  const isFinished = finishedAt !== null;
  const hasTasksToRetry = isFinished && (state !== 'succeeded' || counts.failed > 0);
  // Only a second cancel, after the first has not ended the workflow, uses force.
  const cancel = () => cancelTask(id, { force: cancelRequested });

  return (
    <>
      <div class="title">
        <h1 class="id">{id}</h1>
        <State of={cancelRequested && !isFinished ? 'cancelling' : state} />
        {canChange && !isFinished && (
          <ConfirmButton
            text={cancelRequested ? 'Cancel by force' : 'Cancel'}
            disabled={act.busy}
            act={() => act.run(cancel)}
          />
        )}
        {canChange && hasTasksToRetry && (
          <ActionButton
            class="first"
            title="Runs the failed and cancelled tasks again, and the tasks that depend on them"
            disabled={act.busy}
            act={() => act.run(retry)}
          >
            Retry
          </ActionButton>
        )}
      </div>
      <RetryChoices id={id} error={act.error} retry={(choice) => act.run(() => retry(choice))} />
      {workflow.parentId !== undefined && (
        <p>
          These tasks are children of <TaskLink id={workflow.parentId} />.
        </p>
      )}
      <Stages workflow={workflow} opened={query['stage']} showsNodes={scope === undefined} />
      <Section title="Details">
        <Details workflow={workflow} />
      </Section>
    </>
  );
}

interface StagesProps {
  readonly workflow: WorkflowView;
  readonly showsNodes: boolean;
}

/** Loads the graph of a workflow. The graph of a large workflow is costly, and is polled rarely. */
function useGraph(workflow: WorkflowView) {
  const { id, size, array, finishedAt } = workflow;
  const maxAgeMs = array === null ? getGraphMaxAge(size) : 0;
  const everyMs = finishedAt === null ? Math.max(POLL_MS, maxAgeMs) : NO_POLLING;
  const params = { id };
  const { response: graph, error, refresh } = useQuery('getWorkflowGraph', { params }, everyMs);

  // A finished workflow's graph is not polled. It is read again only after an error, or if a retry
  // has finished between two polls.
  const lastFinishedAt = useRef(finishedAt);
  useEffect(() => {
    const isOutdated = lastFinishedAt.current !== null && lastFinishedAt.current !== finishedAt;
    if (finishedAt !== null && (isOutdated || error !== null)) refresh();
    lastFinishedAt.current = finishedAt;
  }, [workflow]);

  return { graph, error, isPolledRarely: everyMs > POLL_MS };
}

function Stages({
  workflow,
  opened,
  showsNodes,
}: StagesProps & { readonly opened: string | undefined }) {
  const { id, size, array, counts, finishedAt } = workflow;
  const { graph, error, isPolledRarely } = useGraph(workflow);

  const stages = graph?.stages ?? [];
  const notRun = countNotRun(workflow, stages);
  // Only the stages count each element of an inner array, but they are older than `counts`.
  const hasInnerArrays = array === null && stages.some(({ type }) => type === 'array');
  const failed = hasInnerArrays
    ? stages.reduce((sum, stage) => sum + stage.counts.failed - countNotRunInStage(stage), 0)
    : counts.failed - notRun;
  // A workflow that was cancelled names no cause, although one of its tasks may have failed before.
  const firstFailed = stages.find(({ failedTask }) => failedTask !== null)?.failedTask ?? null;
  const cause = workflow.state === 'succeeded' ? null : (workflow.causedBy ?? firstFailed);
  const openedStage = stages.find(
    (candidate) => candidate.id === opened && candidate.type !== 'task',
  );
  const age = graph !== null && isPolledRarely && (
    <>
      as of <Ago at={graph.at} />
    </>
  );

  return (
    <>
      <Summary workflow={workflow} notRun={notRun} />
      {cause !== null && (
        <Cause key={`${cause} ${finishedAt}`} workflow={workflow} id={cause} failed={failed} />
      )}
      {finishedAt === null && <Holdup workflow={workflow} />}
      {array === null ? (
        <Section title="Graph" aside={age}>
          <ErrorMessage error={error} />
          {graph === null && error === null && <p role="status">Loading…</p>}
          {graph !== null && <WorkflowGraphView workflowId={id} stages={stages} opened={opened} />}
        </Section>
      ) : (
        <Section title="Tasks">
          <Members id={id} counts={counts} notRun={notRun} size={size} showsNodes={showsNodes} />
        </Section>
      )}
      {openedStage !== undefined && array === null && (
        <OpenedStage
          key={openedStage.id}
          workflow={workflow}
          stage={openedStage}
          showsNodes={showsNodes}
        />
      )}
      <Timeline workflowId={id} stages={stages} />
    </>
  );
}

function Summary({
  workflow,
  notRun,
}: {
  readonly workflow: WorkflowView;
  readonly notRun: number;
}) {
  const { size, counts, notRetried } = workflow;
  return (
    <div class="flow-summary">
      <Progress counts={counts} notRun={notRun} />
      <p>
        {pluralize(size, 'task')}: {formatCounts(counts, { notRun })}
        {notRetried > 0 &&
          `. The last retry left out ${count(notRetried)}: retry one of them to see why.`}
      </p>
    </div>
  );
}

function OpenedStage({
  workflow,
  stage,
  showsNodes,
}: StagesProps & { readonly stage: WorkflowStage }) {
  const title = `Tasks of ${stageName(workflow.id, stage)}`;
  const section = useRef<HTMLElement>(null);
  useEffect(() => section.current?.focus(), []);
  const source =
    stage.type === 'array'
      ? { id: stage.id, size: stage.size }
      : { id: workflow.id, stage: stage.id, size: workflow.size };

  return (
    <section class="flow-opened" aria-label={title} ref={section} tabIndex={-1}>
      <h2>
        {title} <a href={linkTo(['workflows', workflow.id])}>Close</a>
      </h2>
      <Members
        {...source}
        counts={stage.counts}
        notRun={countNotRunInStage(stage)}
        showsNodes={showsNodes}
      />
    </section>
  );
}

function describeIndexes({ from, to, maxParallel }: NonNullable<WorkflowView['array']>): string {
  const range = `${from} to ${to}`;
  return maxParallel === null ? range : `${range}, at most ${count(maxParallel)} at once`;
}

function Details({ workflow }: { readonly workflow: WorkflowView }) {
  const { parent, array, submittedAt, submittedBy, finishedAt, dependsOn, labels, queue } =
    workflow;
  const links = (ids: readonly string[]) =>
    ids.length > 0 && (
      <>
        {ids.slice(0, MAX_SHOWN_DEPENDENCIES).map((id) => (
          <p key={id}>
            <TaskLink id={id} />
          </p>
        ))}
        {ids.length > MAX_SHOWN_DEPENDENCIES &&
          `and ${count(ids.length - MAX_SHOWN_DEPENDENCIES)} more`}
      </>
    );

  return (
    <FactList
      facts={{
        'Part of': parent && <a href={linkTo(['workflows', parent])}>{parent}</a>,
        Submitted: `${formatDateTime(submittedAt)}${submittedBy && ` ${workflow.startedBy ? 'with the rights of' : 'by'} ${submittedBy}`}`,
        'Started by hand': workflow.startedBy && `by ${workflow.startedBy}`,
        Retried: workflow.retriedAt !== undefined && formatDateTime(workflow.retriedAt),
        Ended:
          finishedAt !== null && `${formatDateTime(finishedAt)}, after ${formatRunTime(workflow)}`,
        Reason: workflow.causedBy === null && workflow.error,
        Indexes: array && workflow.size > 0 && describeIndexes(array),
        'Depends on': links(dependsOn.map(({ id }) => id)),
        'Unique key': workflow.uniqueKey,
        'Fails fast': workflow.failFast && 'Yes',
        'Allowed failures': workflow.allowedFailures > 0 && count(workflow.allowedFailures),
        Queue: <a href={linkTo(['queues', queue])}>{queue}</a>,
        Labels: Object.entries(labels)
          .map((pair) => pair.join('='))
          .join(', '),
      }}
    />
  );
}
