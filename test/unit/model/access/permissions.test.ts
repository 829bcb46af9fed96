/** The roles and scopes of docs/operations/tls.md#teams, as tables over the functions that decide. */

import {
  ANONYMOUS,
  type Caller,
  checkRunPermission,
  permissionDenied,
  redactFor,
  requireOwnNode,
  requireQueueInScope,
  requireRole,
  toCallerKey,
} from '../../../../src/manager/shared/roles.ts';
import type { Role } from '../../../../src/model/access/credentials.ts';
import {
  allows,
  findDenial,
  getRestrictions,
  type RequiredRole,
  type Rights,
} from '../../../../src/model/access/permissions.ts';
import { canSee, EVERYTHING, inScope, isWithin } from '../../../../src/model/access/scope.ts';
import { job, PROGRAM, withLinks } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';

const PEOPLE = 'metrics read submit execute operate admin';
const ROLES = `${PEOPLE} worker manager`;

/** The roles that each requirement admits. `none` is a caller without a token. */
const ADMITTED: Record<RequiredRole, string> = {
  anybody: `none ${ROLES}`,
  known: ROLES,
  metrics: PEOPLE,
  read: 'read submit execute operate admin',
  submit: 'submit execute operate admin',
  execute: 'execute operate admin',
  operate: 'operate admin',
  admin: 'admin',
  certificate: 'admin worker manager',
  worker: 'admin worker manager',
  manager: 'admin manager',
};

t.test('each requirement admits exactly its roles', async (t) => {
  const roles = [null, ...(ROLES.split(' ') as Role[])];
  for (const [required, expected] of Object.entries(ADMITTED)) {
    const admitted = roles.filter((role) => allows(role, required as RequiredRole));
    t.equal(admitted.map((role) => role ?? 'none').join(' '), expected, required);
  }
});

t.test('a pattern covers one name, or with a star all names that begin with it', async (t) => {
  const names = ['mai', 'mail', 'mail-bulk', 'email', 'pay', 'pay-out', 'pa'];
  const covered = names.filter((name) => inScope(['mail*', 'pay'], name));
  t.same(covered, ['mail', 'mail-bulk', 'pay']);
  t.ok(inScope(EVERYTHING, 'any'));

  t.ok(isWithin(['mail-*', 'mail'], ['mail*']));
  t.ok(isWithin(EVERYTHING, EVERYTHING));
  t.notOk(isWithin(['mail*'], ['mail']));
  t.notOk(isWithin(['mail', 'pay'], ['mail*']));
  t.notOk(isWithin(EVERYTHING, ['mail*']));
});

const handlerNamed = (name: string) => ({ type: 'handler', name, input: null }) as const;
const OWN = { queue: 'shop.jobs', run: handlerNamed('shop.ship') };
const SHOP = ['shop.*'];

const workflowUsing = (...uses: { queue: string; run: typeof OWN.run | typeof PROGRAM }[]) =>
  withLinks(job('w'), { workflow: { digest: '', uses } });

function judge(rights: Rights | null, task: Parameters<typeof findDenial>[1]): string {
  const denial = findDenial(rights, task);
  if (denial === null) return 'allowed';
  return denial.code === 'role' ? `needs ${denial.needs}` : denial.subject;
}

t.test('programs and the secrets of applications need the role execute', async (t) => {
  const tasks = [
    job('a', OWN),
    job('a', { ...OWN, secrets: ['A_FILE_OF_THE_WORKER'] }),
    { run: OWN.run, options: { queue: OWN.queue, secrets: ['shop:KEY'] } },
    job('a', { ...OWN, run: PROGRAM }),
    workflowUsing(OWN, { ...OWN, run: PROGRAM }),
  ];
  const judgeAll = (rights: Rights | null) => tasks.map((task) => judge(rights, task));

  t.same(judgeAll({ role: 'read' }), Array(5).fill('needs submit'));
  t.same(judgeAll({ role: 'submit' }), ['allowed', 'allowed', ...Array(3).fill('needs execute')]);
  t.same(judgeAll({ role: 'execute', queues: SHOP }), Array(5).fill('allowed'));
  t.same(judgeAll(null), Array(5).fill('allowed'));
});

t.test('a scope must cover the queue, handler, volumes and secrets of a task', async (t) => {
  const judgeTask = (options: object, queues = SHOP, run: typeof OWN.run = OWN.run) =>
    judge({ role: 'execute', queues }, { run, options: { queue: OWN.queue, ...options } });

  t.equal(judgeTask({ volumes: [{ name: 'shop.db' }] }), 'allowed');
  t.equal(judgeTask({ queue: 'bank' }), 'queue bank');
  t.equal(judgeTask({}, SHOP, handlerNamed('bank')), 'handler bank');
  t.equal(judgeTask({ volumes: [{ name: 'shop.db' }, { name: 'bank' }] }), 'volume bank');
  t.equal(
    judgeTask({ secrets: ['shop:KEY'] }, ['shop.jobs', 'shop.ship']),
    'application shop, whose secrets it uses',
  );
});

t.test('a workflow is visible and allowed only if all of its members are', async (t) => {
  const mixed = workflowUsing(OWN, { ...OWN, queue: 'bank' });
  t.equal(judge({ role: 'submit', queues: SHOP }, mixed), 'queue bank');
  t.same(
    [canSee(SHOP, workflowUsing(OWN)), canSee(SHOP, mixed), canSee(EVERYTHING, mixed)],
    [true, false, true],
  );
});

t.test('a command carries only the limits that its caller has', async (t) => {
  t.same(getRestrictions({ role: 'execute' }), {});
  t.same(getRestrictions({ role: 'submit', queues: SHOP }), { handlersOnly: true, scope: SHOP });
});

const callerWith = (role: Role, fields: Partial<Caller> = {}): Caller => ({
  ...ANONYMOUS,
  name: 'ci',
  token: 'id',
  role,
  ...fields,
});

t.test('a refused submit says whether the role, the scope or a label is at fault', async (t) => {
  const limited = callerWith('execute', { queues: SHOP });
  const container = { type: 'container', image: 'web' } as const;
  const labelled = { ...OWN, run: { ...container, containerLabels: { route: 'bank' } } };

  t.equal(checkRunPermission(labelled, null), null);
  t.equal(checkRunPermission(labelled, callerWith('execute')), null);
  t.equal(checkRunPermission({ ...OWN, run: container }, limited), null);
  t.match(checkRunPermission(labelled, limited), /cannot have containerLabels/);
  t.match(checkRunPermission({ ...OWN, queue: 'bank' }, limited), /does not cover queue bank/);
  t.match(checkRunPermission(labelled, callerWith('submit')), /containers need execute/);
});

t.test('a handler requires a role or a queue only if tokens are on', async (t) => {
  const limited = callerWith('read', { queues: SHOP });
  for (const caller of [null, limited]) {
    t.doesNotThrow(() => requireRole(caller, 'read'));
    t.doesNotThrow(() => requireQueueInScope(caller, 'shop.jobs'));
  }

  t.throws(() => requireRole(limited, 'submit'), { message: /needs submit \(execute for/ });
  t.throws(() => requireQueueInScope(limited, 'bank'), { code: 'permissionDenied' });
  t.match(permissionDenied(limited, 'operate').message, /needs operate: ask/);
});

t.test("only a worker's certificate is tied to one node", async (t) => {
  const worker = callerWith('worker', { boundTo: 'n1' });
  t.throws(() => requireOwnNode(worker, 'n2'), { code: 'certificateUntrusted' });

  const manager = callerWith('manager', { boundTo: '1' });
  for (const caller of [null, worker, manager, callerWith('worker')])
    t.doesNotThrow(() => requireOwnNode(caller, 'n1'));
});

t.test('only the submitter and admins see the values of env', async (t) => {
  const run = { ...PROGRAM, cwd: null, env: { KEY: 'value' } };
  const sees = (caller: Caller | null, tokenId: string): boolean =>
    JSON.stringify(redactFor(caller, { run, tokenId })).includes('"KEY":"value"');

  t.ok(sees(null, 'other'));
  t.ok(sees(callerWith('admin'), 'other'));
  t.ok(sees(callerWith('read'), 'id'));
  t.notOk(sees(callerWith('operate'), 'other'));
  t.notOk(sees(callerWith('manager', { token: '' }), ''), 'no token is not the same token');

  for (const withoutEnv of [OWN.run, { ...PROGRAM, cwd: null, env: undefined as never }]) {
    const task = { run: withoutEnv, tokenId: 'other' };
    t.equal(redactFor(callerWith('read'), task), task);
  }
});

t.test('two tokens with one name are different callers', async (t) => {
  const callers = [null, callerWith('read'), callerWith('read', { token: 'later' })];
  t.equal(new Set(callers.map(toCallerKey)).size, 3);
});
