import t from '../../support/exact-tap.ts';
import { parseModule } from '../refusal-coverage/find.ts';
import { readSource } from '../slot.ts';
import { addSwitches, describeFault, drawSample, findFaults } from './faults.ts';
import { listSources, listTestFiles, SUBJECTS } from './subjects.ts';
import type * as Switches from './switches.ts';

const EXAMPLE = parseModule(
  'admit.ts',
  `type Verdict = string;

  function admit(used: number, isOpen: boolean, isPaid: boolean): Verdict {
    if ((used ?? 0) >= 3) return 'full';
    return isOpen && isPaid && used > 0 ? 'yes' : 'no';
  }`,
);
const FAULTS = findFaults(EXAMPLE);

t.test('guards are deleted, conditions are negated, and boundaries are moved', async (t) => {
  t.same(FAULTS.map(describeFault).sort(), [
    'admit.ts:4 | (used ?? 0) >= 3 → >',
    'admit.ts:4 | (used ?? 0) >= 3 → false',
    'admit.ts:4 | (used ?? 0) >= 3 → negated',
    'admit.ts:5 | isOpen && isPaid && used > 0 → negated',
    'admit.ts:5 | isOpen → true',
    'admit.ts:5 | isPaid → true',
    'admit.ts:5 | used > 0 → >=',
    'admit.ts:5 | used > 0 → true',
  ]);
});

t.test('a value beside a condition is no guard', async (t) => {
  const module = parseModule('options.ts', 'run({ ...(hasGroup && { group }) });');
  t.same(findFaults(module).map(describeFault), ['options.ts:1 | hasGroup → true']);
});

/** Calls the example with the fault that has this description, or without any fault. */
async function admit(description: string | null, ...args: unknown[]): Promise<string> {
  const fault = FAULTS.find((each) => describeFault(each) === `admit.ts:${description}`);
  // The switches read the variable when they are loaded, so each call loads them again.
  process.env['PLANTED_FAULT'] = fault?.id ?? '';
  const switches: typeof Switches = await import(`./switches.ts?${fault?.id}`);
  delete process.env['PLANTED_FAULT'];
  return new Function('switches', `${addSwitches(EXAMPLE, FAULTS)}; return admit;`)(switches)(
    ...args,
  );
}

t.test('a fault changes the behaviour only while it is switched on', async (t) => {
  t.equal(await admit(null, 3, true, true), 'full');
  t.equal(await admit('4 | (used ?? 0) >= 3 → >', 3, true, true), 'yes');
  t.equal(await admit('4 | (used ?? 0) >= 3 → >', 4, true, true), 'full');
  t.equal(await admit('4 | (used ?? 0) >= 3 → false', 4, true, true), 'yes');

  t.equal(await admit(null, 1, true, false), 'no');
  t.equal(await admit('5 | isPaid → true', 1, true, false), 'yes');
  t.equal(await admit('5 | isOpen → true', 1, true, false), 'no');
  t.equal(await admit('4 | (used ?? 0) >= 3 → negated', 1, true, false), 'full');
});

t.test('a sample depends only on its seed, and is spread evenly over the groups', async (t) => {
  const groups = [[...'abcdefghijklmnop'], [...'ABCDEF'], ['1']];
  const sample = drawSample(groups, 7, 1);

  t.match(sample.join(''), /^[a-z][A-Z]1([a-z][A-Z]){2}$/);
  t.same(drawSample(groups, 7, 1), sample);
  t.notSame(drawSample(groups, 7, 2), sample);
  t.same(drawSample(groups, Infinity, 1).sort(), groups.flat().sort());
});

t.test('the sources of each subject exist, and each of its patterns finds a test', async (t) => {
  for (const subject of SUBJECTS) {
    t.doesNotThrow(() => listSources(subject).map(readSource), subject.name);
    const files = listTestFiles(subject);
    t.same(
      subject.tests.filter((pattern) => !files.some((file) => pattern.test(file))),
      [],
    );
  }
});
