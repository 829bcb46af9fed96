/** `quorate cluster apply` asks a real leader, under virtual time, before it restarts a manager. */
import { makePlan } from '../../../src/installer/plan/make-plan.ts';
import { EMPTY_PLAN } from '../../../src/installer/plan/plan.ts';
import { type RunContext, StepRunner } from '../../../src/installer/steps.ts';
import t from '../../support/exact-tap.ts';
import { NEW, toSituation } from '../../support/installer/cluster-story.ts';
import { VirtualCluster, type VirtualManager } from '../../support/manager/virtual-cluster.ts';
import { containing } from '../../support/pattern.ts';

const BEGUN = 'the restart has begun';

const nameOf = ({ config }: VirtualManager): string => config.name;

/** Returns a function that tries one restart of an upgrade, and says how that restart has ended. */
function planUpgrade(sim: VirtualCluster) {
  const members = [sim.leader, ...sim.followers].map(nameOf).join(' ');
  const situation = toSituation({ members, release: NEW });
  const { steps } = makePlan(situation);

  // A restart first saves the way back. These machines end the run at that point.
  const hosts = situation.reached.map((machine) => {
    const saveRollback = () => Promise.reject(new Error(BEGUN));
    return [machine.name, { machine, assertMayChange() {}, saveRollback }] as const;
  });
  const api = {
    call: (route: 'listManagers', request = {}) => sim.wait(sim.call(sim.leader, route, request)),
    readMembers: async () => null,
  };
  const context = { api, hosts: new Map(hosts), timeoutMs: 0 } as unknown as RunContext;

  return (manager: VirtualManager): Promise<string> => {
    const own = steps.filter(
      (step) => step.kind === 'restart' && step.machine.name === nameOf(manager),
    );
    return new StepRunner(context, situation).run({ ...EMPTY_PLAN, steps: own }).then(
      () => 'the plan has no such restart',
      (error: Error) => error.message,
    );
  };
}

for (const hasTransfer of [false, true]) {
  const leader = hasTransfer ? 'a leader that is newer than the plan' : 'the leader';

  t.test(`${leader} is not restarted while its followers are separated`, async (t) => {
    const sim = await VirtualCluster.open({ managers: 3, noticesCuts: true });
    const restart = planUpgrade(sim);
    if (hasTransfer) {
      const params = { id: nameOf(sim.followers[0] as VirtualManager) };
      await sim.wait(sim.call(sim.leader, 'transferLeadership', { params }));
    }
    await sim.elapse(5000);

    const [a, b] = sim.followers as [VirtualManager, VirtualManager];
    sim.network.cutBoth(nameOf(a), nameOf(b));
    t.match(await restart(sim.leader), containing('could not elect a leader'));
    t.same([await restart(a), await restart(b)], [BEGUN, BEGUN]);

    sim.network.heal();
    t.equal(await restart(sim.leader), BEGUN);
  });
}
