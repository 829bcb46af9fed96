/**
 * Each rule of `apply` has stories that end differently with and without the rule. make-rules.ts
 * lets the last release without the rule write each story to a data directory.
 *
 * A story may use any harness that is built on `Replica`. The story is played at the version of that
 * release, so it must not assert what only the new rule would do.
 */

import type { Command, ReportItem } from '../../../src/model/command.ts';
import { nodeId, taskId } from '../../../src/model/ids.ts';
import { RENAMED_STEP } from '../../../src/model/steps/renamed-steps.ts';
import { EARLIER_UNDO_FAILED } from '../../../src/model/steps/undo.ts';
import { must } from '../../../src/model/util/invariant.ts';
import type { Rule } from '../../../src/model/versions.ts';
import { item, submit } from '../../support/cluster/replicas.ts';
import {
  after,
  RetryStory,
  startChildren,
  withContents,
} from '../../support/cluster/retry-story.ts';
import {
  A,
  add,
  array,
  cancel,
  children,
  deleteTask,
  type Entry,
  job,
  putSchedule,
  putToken,
  retry,
  S,
  SKIPS_OVERLAP,
  Story,
  setQueue,
  times,
  workflow,
} from '../../support/cluster/story.ts';
import { MISMATCH, Rollout } from '../../support/probation/rollout.ts';
import { program, serving } from '../../support/services/definitions.ts';

/** The rules that `apply` never reads, each with the test of the code that does read it. */
export const RULES_OUTSIDE_APPLY: Partial<Record<Rule, string>> = {
  // `apply` reads this rule only from a history's `rulesVersion`, which `taskRules` gates.
  exactValues: 'test/integration/cluster/task-rules.test.ts',
  sentArchives: 'test/integration/manager/api/archives.test.ts',
  declaredChunks: 'test/integration/sdk/steps/upgrades-and-failovers.test.ts',
  chunkMarks: 'test/integration/sdk/steps/upgrades-and-failovers.test.ts',
  irreversibleUndosFirst: 'test/integration/sdk/steps/upgrades-and-failovers.test.ts',
  undoOfIrreversibleSteps: 'test/integration/sdk/steps/upgrades-and-failovers.test.ts',
  irreversibleSteps: 'test/integration/sdk/steps/irreversible.test.ts',
  longStepNames: 'test/unit/sdk/steps/long-names.test.ts',
  coveredImageVolumes: 'test/integration/services/image-volumes.test.ts',
  isolatedRestores: 'test/integration/backups/safeguards.test.ts',
  // This rule changes how a task is written, and not what the state is.
  sharedErrors: 'test/unit/cluster/codec/task-record.test.ts',
  queueControlGrants: 'test/integration/manager/access/queue-control.test.ts',
  resultDates: 'test/integration/sdk/steps/result-dates.test.ts',
  localTokens: 'test/unit/manager/shared/local-token.test.ts',
  zstdPayloads: 'test/integration/manager/api/zstd.test.ts',
};

const UNDOABLE: Entry = { kind: 'undoable', name: 'charge' };
const KEY = { unique: { key: 'seat', onConflict: 'ignore' } } as const;

const startUndoing = () =>
  new RetryStory().start('a', KEY).append('a', UNDOABLE).end('a', 'failed');

/** Assigns two tasks of one group in a sharer of the queue `shop`, after a change to that queue. */
function assignToSharer(change: Command): void {
  const ids = ['a', 'b'];
  const cluster = new Story().accepts(setQueue('shop', { weight: 2 }), change);
  cluster.accepts(setQueue('orders', { limitedBy: 'shop' }));
  cluster.accepts(...ids.map((id) => submit(id, { queue: 'orders', group: 'acme' })));
  cluster.apply({
    type: 'assign',
    pairs: ids.map((id) => ({ taskId: taskId(id), nodeId: nodeId('n') })),
  });
}

const force = (id: string) => ({ ...cancel(id), force: true }) as const;

/** The child `w:0` of `a` has begun a step with an `undo` when `id` is cancelled by force. */
const forceChild = (id: string) =>
  new RetryStory()
    .start('a')
    .append('a', children('a', 'w'))
    .run('w:0')
    .append('w:0', UNDOABLE)
    .accepts(force(id));

/** `failFast` cancels the member `w:b`, of which `startedId` is running. */
function stopHalfway(member: ReturnType<typeof job>, startedId: string): void {
  const flow = workflow('w', job(':a'), member, after(job(':rollback'), ':b', 'ranAndFailed'));
  const cluster = new RetryStory().accepts(add(withContents(flow, { failFast: true })));
  cluster.run('w:a').run(startedId).end('w:a', 'failed').end(startedId, 'cancelled');
}

/** `ship` has failed, and a refund that was submitted by itself is running. */
const beginRefund = () =>
  new RetryStory()
    .start('ship')
    .accepts(add(after(job('refund'), 'ship', 'ranAndFailed')))
    .end('ship', 'failed')
    .run('refund');

/** The saga `a` of 0.14.0 has charged a card, and then performs `entries`. */
function beginSaga(...entries: Entry[]): RetryStory {
  const cluster = new RetryStory().start('a');
  cluster.write('a', [UNDOABLE, ...entries], { rulesVersion: 11 });
  return cluster;
}

/** A handler of 0.14.0 can throw an error with any name and code. */
const failSaga = (error: { name: string; code: string }) =>
  beginSaga().report('a', 'failed', {
    error: 'no',
    errors: [{ ...error, message: 'no' }],
    nonRetryable: true,
  });

const PROGRAM = { type: 'exec', argv: ['false'], env: {}, cwd: null } as const;

/** `first` succeeds, and then the task `a` runs and fails. */
const failAfter = (task: ReturnType<typeof job>) =>
  new RetryStory()
    .start('first')
    .end('first', 'succeeded')
    .accepts(add(task))
    .run('a')
    .end('a', 'failed');

export const RULE_STORIES: Partial<Record<Rule, Record<string, () => unknown>>> = {
  confirmedMismatches: {
    strikes() {
      const rollout = Rollout.begin();
      times(2, () => rollout.strike(MISMATCH));
    },
    continued() {
      const rollout = Rollout.begin().passWoken();
      rollout.succeed(rollout.run(rollout.mismatch(), 'old'));
    },
  },

  withdrawnReplacements: {
    async returned() {
      const cluster = await serving([4], program('v1'));
      cluster.lose('n1');
      cluster.join('n1');
    },
  },

  undoingCountsAsEnded: {
    key: () => startUndoing().apply(submit('b', KEY)),
    signal: () => startUndoing().apply({ type: 'signal', taskId: A, name: 'paid', payload: '1' }),
  },

  undoingCoversAllowedFailures: {
    retry() {
      const cluster = new RetryStory().start('a');
      cluster.append('a', children('a', 'w', job(':0', { allowFailure: true })));
      cluster.run('w:0').end('w:0', 'failed').append('a', UNDOABLE).end('a', 'failed');
      cluster.apply({ type: 'retry', taskId: taskId('w:0'), unlessGivenUp: true });
    },
    continued() {
      const cluster = new RetryStory()
        .start('a')
        .append('a', { kind: 'note', name: '', payload: '1' });
      const suspend = { length: 1, nextInputIndex: 0 };
      const released = item('a', cluster.task('a').status.epoch, 'released');
      cluster.wait(1).accepts(cluster.reportOf({ ...released, suspend } as ReportItem));
    },
  },

  undoingWithoutDependencies: {
    retry() {
      const cluster = new RetryStory().start('first').end('first', 'succeeded');
      cluster.accepts(add(job('a', {}, 'first')));
      cluster.run('a').append('a', UNDOABLE).end('a', 'failed').run('a').end('a', 'failed');
      cluster.accepts(deleteTask('first')).apply(retry('a'));
    },
  },

  rollbacksAfterFailFast: {
    member: () => stopHalfway(job(':b'), 'w:b'),
    array: () => stopHalfway(array(':b', 2), 'w:b:0'),
    cancelled() {
      const cluster = new RetryStory().accepts(add(array('b', 2))).run('b:0');
      cluster.accepts(cancel('b')).end('b:0', 'cancelled');
    },
  },

  boundedResults: {
    ownError() {
      const errors = [{ name: 'Error', message: '', code: 'resultsTooLarge' }];
      const cluster = new RetryStory().start('a').append('a', UNDOABLE);
      cluster.report('a', 'failed', { error: 'too large', errors, nonRetryable: true });
    },
  },

  keptChunks: {
    rewind() {
      const cluster = new RetryStory().start('a');
      cluster.write('a', [], { segments: [{ name: 'book', chunks: ['1'] }] });
      cluster.write('a', [], { keptSteps: ['book'] });
      cluster.write('a', [], { segments: [{ name: 'book', chunks: [] }] });
    },
  },

  forcedCancelsStay: {
    child: () => forceChild('w:0').end('a', 'failed').apply(retry('a')),
    parent: () => forceChild('a').apply(retry('a')),
    member() {
      const cluster = new RetryStory().accepts(add(workflow('w', job(':a'))));
      cluster.run('w:a').append('w:a', UNDOABLE).accepts(force('w:a')).apply(retry('w'));
    },
  },

  undoingKeepsDependencies: {
    deleted() {
      const cluster = new RetryStory().start('first').end('first', 'succeeded');
      cluster.accepts(add(job('a', {}, 'first')));
      cluster.run('a').append('a', UNDOABLE).accepts(force('a')).accepts(deleteTask('first'));
      cluster.apply(submit('first'));
    },
  },

  taskRules: {
    first: () => new RetryStory().start('a').write('a', [UNDOABLE], { rulesVersion: 11 }),
  },

  healthyOverlaps: {
    skip() {
      const cluster = new RetryStory().accepts(putSchedule(SKIPS_OVERLAP));
      for (const id of ['runs', 'overlaps']) {
        const { revision } = must(cluster.state.schedules.get(S), 'the schedule is stored');
        const runs = [{ taskId: taskId(id), dueAt: cluster.at }];
        const nextDueAt = cluster.at + 1000;
        cluster.accepts({ type: 'runSchedule', id: S, revision, runs, missedRuns: 0, nextDueAt });
        cluster.wait(1000);
      }
    },
  },

  keptQueueUpdates: {
    update: () =>
      new RetryStory().accepts({
        type: 'upsertQueue',
        name: 'mail',
        merge: true,
        settings: { concurrency: 2 },
      }),
  },

  backupsAfterRevocations: {
    revoke() {
      const token = {
        id: 'a',
        name: 'a',
        role: 'read',
        hash: 'h',
        createdAt: 1,
        expiresAt: null,
      } as const;
      new RetryStory()
        .accepts({ type: 'putToken', token })
        .accepts({ type: 'removeToken', id: 'a' });
    },
  },

  alwaysAwaitedWorkers: {
    someInstances: () => new Rollout().startInstance('idle').wait(10_000).update(),
    unnamedWorker: () => new Rollout().update().startInstance('new').register('third-party'),
    movedHandlers() {
      const rollout = new Rollout().update().startInstance('new').update({ id: 'other' });
      rollout.startWorker('other', { serviceId: 'other' }).wait(20_000).register('new');
    },
  },

  failedVersions: {
    rolledBack: () => Rollout.begin().change({ failure: 'no progress' }),
  },

  retriesAfterRollback: {
    refunded() {
      const refund = after(job(':refund'), ':ship', 'ranAndFailed');
      const cluster = new RetryStory().accepts(
        add(workflow('w', job(':charge'), job(':ship'), refund)),
      );
      cluster.run('w:charge').end('w:charge', 'succeeded').run('w:ship').end('w:ship', 'failed');
      cluster.run('w:refund').end('w:refund', 'succeeded').apply(retry('w'));
    },
  },

  separateRollbacks: {
    running: () => beginRefund().apply(retry('ship')),
    finished: () => beginRefund().end('refund', 'succeeded').apply(retry('ship')),
  },

  retriesWithoutDependencies: {
    retry: () =>
      failAfter(job('a', {}, 'first'))
        .accepts(deleteTask('first'))
        .apply(retry('a')),
    program: () => failAfter({ ...job('a', {}, 'first'), run: PROGRAM }),
  },

  renamedSteps: {
    ownError: () => failSaga(RENAMED_STEP),
  },

  irreversibleAlone: {
    ownError: () => failSaga({ name: 'Error', code: EARLIER_UNDO_FAILED }),
  },

  undoHeldByDescendants: {
    shipped: () =>
      beginSaga(children('a', 'w'))
        .run('w:0')
        .append('w:0', { kind: 'irreversibleDone', name: 'ship' })
        .end('w:0', 'succeeded')
        .end('a', 'failed'),
    outstanding: () =>
      beginSaga(children('a', 'w'))
        .run('w:0')
        .append('w:0', UNDOABLE)
        .accepts(force('w:0'))
        .end('a', 'failed'),
  },

  manualRunCallers: {
    trigger: () =>
      new RetryStory()
        .accepts(putSchedule())
        .accepts({ type: 'triggerSchedule', id: S, taskId: A, actor: 'ann' }),
  },

  deletedDescendants: {
    unfinishedRoot() {
      const cluster = new RetryStory().start('a').start('b').end('b', 'succeeded');
      cluster.apply({ type: 'purge', upTo: 1, rootId: A });
    },
  },

  recordedRemovals: {
    deleted() {
      const cluster = new RetryStory().start('a', { unique: { key: 'k', onConflict: 'coalesce' } });
      cluster.end('a', 'succeeded').accepts(add(job('b', {}, 'a')), deleteTask('a'));
    },
  },

  deleteMarks: {
    interrupted() {
      const cluster = new RetryStory().accepts(add(array('a', 2)));
      cluster.drain('a:1');
      cluster.accepts({ type: 'purge', upTo: 1, rootId: A }).apply(retry('a'));
    },
  },

  erasedErrors: {
    child() {
      const cluster = new RetryStory().start('a');
      cluster.append('a', startChildren('a', 'w', job(':0'), job(':1')));
      cluster.run('w:0').end('w:0', 'failed').accepts(deleteTask('w:0')).drain();
    },
  },

  keptUntilReleased: {
    dependency() {
      const cluster = new RetryStory().start('first').end('first', 'succeeded');
      cluster.accepts(add(job('a', {}, 'first')), deleteTask('first'), cancel('a'));
      cluster.accepts({ type: 'purge', upTo: 1 }).apply(submit('first'));
    },
  },

  boundedTaskBytes: {
    cancel() {
      const run = { type: 'exec', argv: ['x'.repeat(100_000)] } as const;
      new RetryStory().accepts(add(array('a', 25, { run }))).accepts(cancel('a'));
    },
  },

  sharedGroups: {
    concurrency: () => assignToSharer(setQueue('shop', { perGroup: { concurrency: 1 } })),
    rate: () =>
      assignToSharer(
        setQueue('shop', { perGroup: { rateLimit: { max: 9, per: 1000, burst: 9 } } }),
      ),
    pause: () => assignToSharer({ type: 'pauseGroup', queue: 'shop', group: 'acme' }),
  },

  tokenRotation: {
    newToken() {
      const claim = (tokenId: string, key: string, proof = {}) => {
        const worker = { nodeId: nodeId('w'), tokenId, key, renewsKey: null, ...proof };
        return { type: 'issueCertificate', id: `worker/w/${key}`, worker } as const;
      };
      const cluster = new RetryStory().accepts(putToken('a'), putToken('b'), claim('a', 'k1'));
      cluster.apply(claim('b', 'k2', { previousKey: 'k1' }));
    },
  },
};
