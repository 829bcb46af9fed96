/** The real `apply` and scheduler of a build, without log, disk or network. */
import type { SpecRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { AssignedPair, Command } from '../../../src/model/command.ts';
import { nodeId, revision, taskId } from '../../../src/model/ids.ts';
import type { NodeSpec } from '../../../src/model/node.ts';
import type { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { importFromBuild } from '../other-build.ts';

export type Build = typeof import('../../../src/cluster/commands/apply.ts') &
  typeof import('../../../src/cluster/commands/tasks/spec.ts') &
  typeof import('../../../src/cluster/state/state.ts') &
  typeof import('../../../src/cluster/state/usage.ts') &
  typeof import('../../../src/cluster/queries/nodes/failing-nodes.ts') &
  typeof import('../../../src/scheduler/timers.ts') &
  typeof import('../../../src/model/node.ts') &
  typeof import('../../../src/model/task.ts') &
  typeof import('../../../src/model/versions.ts') &
  typeof import('../../../src/scheduler/scheduler.ts');

export async function loadBuild(root: string): Promise<Build> {
  const modules = [
    'cluster/commands/apply',
    'cluster/commands/tasks/spec',
    'cluster/state/state',
    'cluster/state/usage',
    'cluster/queries/nodes/failing-nodes',
    'scheduler/timers',
    'model/task',
    'model/node',
    'model/versions',
    'scheduler/scheduler',
  ].map((name) => importFromBuild(root, `src/${name}.ts`));
  return Object.assign({}, ...(await Promise.all(modules)));
}

export type Request = Partial<SpecRequest>;
const MAX_PAIRS = 2048;

export class ReplayCluster {
  readonly state: ClusterState;
  readonly scheduler: Scheduler;
  nowMs = 1;
  readonly #build: Build;
  readonly #defaults: Request;

  constructor(build: Build, defaults: Request = {}) {
    this.#build = build;
    this.#defaults = defaults;
    this.state = build.createState();
    // A build applies the newest rules that it knows.
    this.state.version = { ...this.state.version, number: build.getNewestVersion(build.VERSIONS) };
    this.scheduler = new build.Scheduler(this.state).attach();
  }

  apply(command: Command) {
    const batch = { at: this.nowMs, commands: [command] };
    const index = revision(this.state.revision + 1);
    return this.#build.applyBatch(this.state, batch, index, () => undefined).outcomes[0];
  }

  register(id: string, spec: Partial<NodeSpec>): void {
    const node = { ...this.#build.NODE_SPEC, ...spec };
    this.apply({ type: 'registerNode', nodeId: nodeId(id), incarnation: 'a', held: [], ...node });
  }

  submit(id: string, request: Request = {}): void {
    const run = { type: 'handler', name: 'work' } as const;
    const task = this.#build.specFromRequest({ run, ...this.#defaults, ...request }, taskId(id));
    const outcome = this.apply({ type: 'submit', task });
    if (outcome?.code !== 'submitted') throw new Error(`submit ${id}: ${outcome?.code}`);
  }

  cancel(id: string): void {
    this.apply({ type: 'cancel', taskId: taskId(id), reason: '' });
  }

  finish(id: string, state: 'succeeded' | 'released' = 'succeeded'): void {
    const status = this.state.tasks.get(taskId(id))?.status;
    const node = status?.nodeId ? this.state.nodes.get(status.nodeId) : undefined;
    if (status === undefined || node === undefined) throw new Error(`task ${id} is on no node`);

    const result = this.#build.NO_RESULT;
    const item = { taskId: taskId(id), epoch: status.epoch, state, result } as const;
    this.apply({ type: 'report', nodeId: node.id, session: node.session, items: [item] });
  }

  /** Makes one plan and applies it. */
  pass(): AssignedPair[] {
    const pairs = this.scheduler.plan(MAX_PAIRS);
    if (pairs.length === 0) return pairs;

    const outcome = this.apply({ type: 'assign', pairs });
    if (outcome?.code !== 'assigned' || outcome.epochs.some((epoch) => epoch === 0))
      throw new Error('assign rejected a part of the plan');
    return pairs;
  }

  /** Stops the jobs whose capacity urgent work needs, and returns their ids. */
  preempt(): string[] {
    const { preemptions } = this.scheduler;
    const stopped = preemptions.plan(this.nowMs).flatMap((command) => {
      if (this.apply(command)?.code !== 'ok') throw new Error('a preemption was rejected');
      return command.victims.map((victim) => victim.taskId);
    });
    return preemptions.hasMore ? [...stopped, ...this.preempt()] : stopped;
  }

  /** Places everything that can start. */
  place(): AssignedPair[] {
    const all: AssignedPair[] = [];
    for (;;) {
      const pairs = this.pass();
      all.push(...pairs);
      if (!this.scheduler.hasMore) return all;
    }
  }
}

export const gpuNode = (gpus: number, cores = 128, memoryGiB = 768): Partial<NodeSpec> => ({
  capacity: { cpuMillis: cores * 1000, memoryMiB: memoryGiB * 1024, slots: 1000 },
  devices: gpus === 0 ? {} : { gpu: Array.from({ length: gpus }, (_, i) => String(i)) },
});
