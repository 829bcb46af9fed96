/** The part of the story with the fields of a probation. */
import type { Replica } from '../../../src/manager/replica/replica.ts';
import type { Command } from '../../../src/model/command.ts';
import type { TaskId } from '../../../src/model/ids.ts';
import type { AttemptResult } from '../../../src/model/task.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { register, submit } from '../../support/cluster/replicas.ts';

/** The manager, and the functions with which story.ts plays its workers and services. */
interface Stage {
  readonly replica: Replica;
  propose(...commands: Command[]): Promise<void>;
  assign(node: string, id: string): Promise<void>;
  report(
    node: string,
    id: string,
    state: 'running' | 'succeeded' | 'failed',
    result?: Partial<AttemptResult>,
  ): Promise<void>;
  upsert(service: string, replicas: number, program: string): Command;
  nextInstance(service: string): Promise<TaskId>;
  reportHealthy(instanceId: TaskId): Promise<void>;
  untilRollout(service: string, state: string): Promise<unknown>;
}

/** Leaves a rollout in the middle of a comparison. Needs the node `serving`. */
export async function playProbationStory(stage: Stage): Promise<void> {
  const { propose, assign, report } = stage;
  await stage.reportHealthy(await deployWorker(stage, 'old-mailer'));
  await stage.untilRollout('mailer', 'complete');
  await deployWorker(stage, 'new-mailer');

  const run = { type: 'handler', name: 'send' } as const;
  for (const id of ['compared', 'moved']) {
    await propose(submit(id, { run, backoff: { delay: 0 } }));
    for (let attempt = 1; attempt <= 2; attempt++) {
      await assign('new-mailer', id);
      await report('new-mailer', id, 'failed');
    }
  }

  await assign('old-mailer', 'compared');
  await report('old-mailer', 'compared', 'succeeded');

  // Another handler has a confirmed mismatch, which is one too few for a verdict.
  const errors = [{ name: 'Error', message: 'the code has changed', code: 'stepMismatch' }];
  await propose(
    submit('mismatched', { run: { type: 'handler', name: 'ship' }, backoff: { delay: 0 } }),
  );
  await assign('new-mailer', 'mismatched');
  await report('new-mailer', 'mismatched', 'failed', { error: 'the code has changed', errors });
  await assign('old-mailer', 'mismatched');
  await report('old-mailer', 'mismatched', 'succeeded');
}

/** Starts a new version of `mailer`, in whose instance a worker registers. Returns that instance. */
async function deployWorker(stage: Stage, name: string): Promise<TaskId> {
  await stage.propose(stage.upsert('mailer', 1, name));
  const taskId = await stage.nextInstance('mailer');
  await stage.assign('serving', taskId);
  await stage.report('serving', taskId, 'running');

  const { epoch } = must(stage.replica.state.tasks.get(taskId), 'the instance runs').status;
  const capabilities = { programs: false, handlers: ['send', 'ship'] };
  await stage.propose(register(name, { capabilities, instance: { taskId, epoch } }));
  return taskId;
}
