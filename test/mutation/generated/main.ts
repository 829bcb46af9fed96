/**
 * The command that generates faults, and reports which of them the tests notice.
 *
 * The program first runs the tests without any fault. For each fault, it notes the tests in which
 * the faulty condition would have had another value than the real condition. These tests *reach*
 * the fault. The program then turns the fault on, and runs only these tests, cheapest first.
 *
 * - `caught`: a test fails with the fault, and passes without it.
 * - `hung`: a test is still running after five times its usual time plus two minutes. This counts
 *   as noticed.
 * - `survived`: all tests that reach the fault pass. Write a test, unless the fault changes no
 *   behaviour.
 * - `undecided`: the tests have used up the CPU time of `--max-seconds` without a failure. This
 *   counts as not noticed.
 *
 * The tests run in a copy of the sources. A test that fails there without a fault is reported and
 * left out. The tests in `e2e/` do not count, because they take too long.
 *
 * Why not StrykerJS? Its runner for tap treats a whole file as one test, and many of our files need
 * ten seconds of CPU, so a sample would take hours. Its instrumenter alone would add 67 packages,
 * to replace about a hundred lines on top of the parser that `test/mutation/refusal-coverage`
 * already uses.
 */
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import pLimit from 'p-limit';
import { parseModule } from '../refusal-coverage/find.ts';
import { readSource } from '../slot.ts';
import { describeFault, drawSample, type Fault, findFaults } from './faults.ts';
import { FaultyTree, type TestResult, type Verdict } from './run.ts';
import { listSources, listTestFiles, SUBJECTS, type Subject } from './subjects.ts';

const USAGE = `usage: node test/mutation/generated/main.ts [options]
  --seed 1 --count 100    draw a sample, evenly over the subjects (default: all faults)
  --subject NAME,NAME     ${SUBJECTS.map(({ name }) => name).join(', ')}
  --at FILE[:FROM[-TO]]   only the faults in this source file, or in these lines; can be repeated
  --tests FILE,FILE       run these test files in place of the subject's
  --list                  list the faults, and run nothing
  --jobs 1                how many processes run tests
  --max-seconds N         leave a fault undecided after tests that need this much CPU
  --record FILE           keep the results here, and resume from them (same sources and faults only)
  --min-percent 100       fail if the tests notice fewer of the faults`;

const { values: options } = parseArgs({
  options: {
    seed: { type: 'string', default: '1' },
    count: { type: 'string', default: 'Infinity' },
    subject: { type: 'string' },
    at: { type: 'string', multiple: true },
    tests: { type: 'string' },
    list: { type: 'boolean', default: false },
    jobs: { type: 'string', default: '1' },
    'max-seconds': { type: 'string', default: 'Infinity' },
    record: { type: 'string' },
    'min-percent': { type: 'string', default: '100' },
    help: { type: 'boolean', default: false },
  },
});

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const limit = pLimit(Number(options.jobs));

/** The control results by test file, and the verdicts by fault. */
const record = new Map<string, unknown>();

function remember(key: string, value: unknown): void {
  record.set(key, value);
  if (options.record) appendFileSync(options.record, `${JSON.stringify([key, value])}\n`);
}

function loadRecord(faults: readonly Fault[]): void {
  if (options.record && existsSync(options.record))
    for (const line of readFileSync(options.record, 'utf8').trim().split('\n'))
      record.set(...(JSON.parse(line) as [string, unknown]));

  const ids = faults.map(({ id }) => id).join();
  if (!record.has('faults')) remember('faults', ids);
  if (record.get('faults') !== ids)
    throw new Error(`${options.record} is the record of other faults. Name a new file.`);
}

function isWanted({ module, line }: Fault): boolean {
  const isAt = (place: string): boolean => {
    const [file, lines = '1-Infinity'] = place.split(':');
    const [from, to = from] = lines.split('-');
    return file === module.file && line >= Number(from) && line <= Number(to);
  };
  return options.at?.some(isAt) ?? true;
}

const listFaults = (subject: Subject): Fault[] =>
  listSources(subject)
    .filter((file) => options.at?.some((place) => place.startsWith(file)) ?? true)
    .flatMap((file) => findFaults(parseModule(file, readSource(file))))
    .filter(isWanted);

async function runControl(tree: FaultyTree, files: readonly string[]): Promise<TestResult[]> {
  // Files share a process to save CPU, but only a few, so that an interruption loses little.
  const missing = files.filter((file) => !record.has(file));
  const size = Math.min(8, Math.ceil(missing.length / limit.concurrency));
  const groups: string[][] = [];
  while (missing.length > 0) groups.push(missing.splice(0, size));

  await limit.map(groups, async (group) => {
    const results = await tree.runControl(group);
    for (const file of group)
      remember(
        file,
        results.filter((test) => test.file === file),
      );
  });

  const control = files.flatMap((file) => record.get(file) as TestResult[]);
  for (const { file, title } of control.filter((test) => !test.hasPassed))
    print(`left out, because it fails without a fault: ${file}: ${title}`);
  return control;
}

const isNoticed = ({ outcome }: Verdict): boolean => outcome === 'caught' || outcome === 'hung';

/** Returns how many of the faults the subject's tests notice. */
async function runSubject(tree: FaultyTree, subject: Subject, faults: Fault[]): Promise<number> {
  const control = await runControl(tree, options.tests?.split(',') ?? listTestFiles(subject));
  const maxCpuMs = Number(options['max-seconds']) * 1000;

  const verdicts = await limit.map(faults, async (fault) => {
    let verdict = record.get(fault.id) as Verdict | undefined;
    if (verdict === undefined || verdict.outcome === 'undecided') {
      verdict = await tree.judge(fault, control, verdict?.passed ?? 0, maxCpuMs);
      remember(fault.id, verdict);
    }
    print(`${verdict.outcome} ${subject.name} ${describeFault(fault)}  [${verdict.detail}]`);
    return verdict;
  });

  const noticed = verdicts.filter(isNoticed).length;
  print(`${subject.name}: ${noticed} of ${faults.length} noticed`);
  return noticed;
}

async function main(): Promise<number> {
  const subjects = SUBJECTS.filter(
    ({ name }) => options.subject?.split(',').includes(name) ?? true,
  );
  const candidates = subjects.map(listFaults);
  const sample = drawSample(candidates, Number(options.count), Number(options.seed));
  if (sample.length === 0) throw new Error(`no fault matches these options\n${USAGE}`);
  const drawn = subjects
    .map((subject, index) => ({
      subject,
      faults: candidates[index]?.filter((fault) => sample.includes(fault)) ?? [],
    }))
    .filter(({ faults }) => faults.length > 0);

  print(`seed ${options.seed}: ${sample.length} of ${candidates.flat().length} faults`);
  if (options.list) {
    for (const { subject, faults } of drawn)
      for (const fault of faults) print(`${subject.name} ${describeFault(fault)}`);
    return 0;
  }

  loadRecord(sample);
  const directory = mkdtempSync(join(tmpdir(), 'faults-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }));
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1));

  const tree = new FaultyTree(directory, sample);
  let noticed = 0;
  for (const { subject, faults } of drawn) noticed += await runSubject(tree, subject, faults);

  const percent = Math.floor((100 * noticed) / sample.length);
  print(`${noticed} of ${sample.length} faults noticed (${percent} %)`);
  return percent >= Number(options['min-percent']) ? 0 : 1;
}

if (options.help) print(USAGE);
else process.exitCode = await main();
