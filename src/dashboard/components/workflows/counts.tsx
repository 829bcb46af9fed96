/** The counts of a workflow in a list, where no graph is at hand. */
import { useEffect, useState } from 'preact/hooks';
import type { WorkflowView } from '../../../protocol/schemas/workflows.ts';
import { callApi } from '../../api.ts';
import { count } from '../../text.ts';
import { Progress } from './progress.tsx';
import { countNotRun, formatCounts } from './stages.ts';

/** A graph costs the manager a read of each task, so the rows of a list take turns. */
let lastRead: Promise<unknown> = Promise.resolve();

/** Whether `counts.failed` may include tasks that could not run because of another task. */
function mayIncludeNotRun({ id, array, causedBy, counts: { failed } }: WorkflowView): boolean {
  if (failed === 0 || causedBy === null) return false;
  const hasOwnCause = causedBy.startsWith(`${id}:`);
  return !hasOwnCause || (array === null && failed > 1);
}

/** How many of the failed tasks have not run, or null while that is unknown. */
function useNotRun(workflow: WorkflowView): number | null {
  const { id, counts, finishedAt } = workflow;
  const needsGraph = mayIncludeNotRun(workflow);
  const [notRun, setNotRun] = useState<number | null>(null);

  useEffect(() => {
    if (!needsGraph) return;

    let isCurrent = true;
    const read = async (): Promise<void> => {
      if (!isCurrent) return;
      const graph = await callApi('getWorkflowGraph', { params: { id } }).catch(() => null);
      // The graph does not tell how a deleted task has ended.
      const isWhole = graph?.stages.every((stage) => stage.counts.purged === 0);
      if (isCurrent)
        setNotRun(graph !== null && isWhole ? countNotRun(workflow, graph.stages) : null);
    };
    lastRead = lastRead.then(read);
    return () => {
      isCurrent = false;
    };
  }, [id, needsGraph, counts.failed, finishedAt]);

  return needsGraph ? notRun : 0;
}

function describeCounts(counts: WorkflowView['counts'], notRun: number | null): string {
  if (notRun !== null) return formatCounts(counts, { notRun });

  const { failed, ...others } = counts;
  return [`${count(failed)} failed or not run`, formatCounts(others)].filter(Boolean).join(', ');
}

export function WorkflowCounts({ workflow }: { readonly workflow: WorkflowView }) {
  const notRun = useNotRun(workflow);
  return (
    <>
      <Progress counts={workflow.counts} notRun={notRun ?? 0} />
      <small>{describeCounts(workflow.counts, notRun)}</small>
    </>
  );
}
