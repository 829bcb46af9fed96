import { type Mutant, mutant, sim, unit } from '../mutant.ts';

/** A rule of workflows that was once wrong, and that the reference model finds. */
const wrongRule = (
  id: string,
  bug: string,
  file: string,
  from: string,
  to: string,
  test = 'random workflows run and end as the model',
): Mutant => mutant(`rule-${id}`, bug, `src/${file}.ts`, from, to, unit(test));

/** The test that names the seeds for the rules that few seeds reach. */
const RARE = 'rare situations end as the model says';

export const WORKFLOWS: readonly Mutant[] = [
  mutant(
    'any-end-is-success',
    'a dependency on success is met by any end',
    'src/model/workflow.ts',
    "return outcome === 'succeeded' || isAllowed;",
    'return true;',
    sim('storm', 20, 'nothing starts early', 'nothing is left waiting'),
  ),
  mutant(
    'purge-forgets-dependents',
    'a purge drops a result that a dependent still needs',
    'src/cluster/commands/tasks/purge.ts',
    'targets.size > 0 &&',
    'targets.size < 0 &&',
    unit('results outlive deletes'),
  ),
  wrongRule(
    'shared-succeeds',
    'a member whose key is taken succeeds at once',
    'cluster/commands/workflows/unique-keys',
    'changeLinks(context, task, { joined: rival.taskId });',
    "finishLike(context, task, null, 'succeeded');",
  ),
  wrongRule(
    'shared-drops-edges',
    'a member looks at its key before its dependencies are met',
    'cluster/state/workflows/graph-node',
    '!isStopping && !mustWait(node);',
    '!isStopping && !isHeldByWorkflow(node);',
  ),
  wrongRule(
    'shared-cancel',
    'the cancel of a holder cancels the members that joined it',
    'cluster/commands/workflows/unique-keys',
    "hasRun && outcome !== 'cancelled'",
    "hasRun || outcome === 'cancelled'",
    RARE,
  ),
  wrongRule(
    'early-cleanup',
    'a cleanup starts while a task before its dependency runs',
    'cluster/state/workflows/graph',
    'if (node.open > 0) this.addEarlyEnd',
    'if (node.open < 0) this.addEarlyEnd',
  ),
  wrongRule(
    'retry-keeps-cleanup',
    'a retry does not rerun what ran despite the failure',
    'cluster/commands/workflows/retry-members',
    'reopened.some(({ own }) => !own.links?.keepsFollowers)',
    'reopened.length < 0',
  ),
  wrongRule(
    'retry-overlaps',
    'a retry passes over a cleanup that still runs',
    'cluster/commands/workflows/retry-members',
    '(isOutdated && node.isActive)',
    '(isOutdated && node.isEarlyEnd)',
  ),
  wrongRule(
    'backoff-keeps-place',
    'an element in backoff counts towards maxParallel',
    'cluster/state/workflows/graph',
    '!node.isActive && node.delayedUntil === NEVER',
    '!node.isActive',
  ),
  wrongRule(
    'alarm-needs-all',
    'an alarm runs only if all its dependencies have failed',
    'cluster/state/workflows/graph-node',
    'if (needsFailure(on)) return null;',
    "if (needsFailure(on)) return 'skipped';",
    RARE,
  ),
  wrongRule(
    'rollback-without-run',
    'ranAndFailed is met by a task that never began',
    'model/workflow',
    "outcome === 'failed' && hasRun",
    "outcome === 'failed'",
    RARE,
  ),
  wrongRule(
    'retention-ends-retry',
    'the purge of a member ends the retries of its kept workflow',
    'cluster/commands/tasks/purge',
    '!isDeleted && !isComplete(task)',
    "task.status.state === 'pending'",
  ),
  wrongRule(
    'older-submit-wins',
    'a member runs although a later submit has had its key',
    'cluster/state/tasks/unique-keys',
    'lastSeq >= task.queuedSeq',
    'lastSeq < 0',
  ),
  wrongRule(
    'key-deadlock',
    'a member waits for a holder that waits for it',
    'cluster/commands/workflows/unique-keys',
    'awaited.ends.has(task.id) ||',
    '',
  ),
  wrongRule(
    'retry-ignores-key',
    'the retry of a replaced array runs beside the holder of its key',
    'cluster/commands/tasks/retry',
    'checkKey(state, task) ??',
    '(task.own.links?.lacksKey ? null : checkKey(state, task)) ??',
  ),
];
