/** The cases of operands that no commands can bring about, as the check names them without a line. */
export const IMPOSSIBLE: readonly string[] = [
  // The tombstone of children stays while their parent can be retried. Only disk damage removes it.
  'steps/manual-retry.ts: no test is refused because this is true: workflow === null',
  // This call returns the function that refuses, and no refusal itself.
  'deployments/apply-manifest.ts: no test is refused here: createPartCheck(context, manifest, checkPermission)',
  // The outcome that is then passed on is `existing`, which is a success.
  'schedules/runs.ts: no test is refused because this is false: outcome.taskId === runId',
  // A submit is compared only with the task that has its id.
  'tasks/spec.ts: no test is refused because this is false: a.id === b.id',
  // A task without deadlines has returned before, so this only narrows the type.
  'tasks/submit.ts: no test makes this false: next !== null',
  // `cancel` refuses only a task that is unknown or has finished, and never a pending task.
  "tasks/finish.ts: no test is refused because this is true: task.status.state === 'pending'",
];
