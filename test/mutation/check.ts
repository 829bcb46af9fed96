/** Runs a checker (a test, the model check or a simulation), and reads its verdict. */
import { spawn } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../support/package-root.ts';
import {
  type Checker,
  checkerText,
  type ModelChecker,
  type SimChecker,
  type UnitChecker,
} from './mutant.ts';
import type { Slot } from './slot.ts';

export interface Verdict {
  /**
   * green: the checker passed. seen: it detected the bug. hung: it timed out. other: something else
   * failed.
   */
  readonly kind: 'green' | 'seen' | 'hung' | 'other';
  /** A one-line summary of its output. */
  readonly text: string;
  readonly ms: number;
}

/**
 * A checker that exceeds its limit counts as having caught the mutant. So the limits are several
 * times what the slowest checkers need, or else a busy machine could hide a surviving mutant.
 */
const LIMIT_MS: Record<Checker['kind'], number> = { unit: 600_000, model: 180_000, sim: 1_200_000 };

/** Runs one checker on the tree in `slot`. */
export async function ask(slot: Slot, checker: Checker): Promise<Verdict> {
  const startedMs = performance.now();
  const finding = await askByKind(slot, checker);
  return { ...finding, ms: Math.round(performance.now() - startedMs) };
}

type Finding = Omit<Verdict, 'ms'>;

function askByKind(slot: Slot, checker: Checker): Promise<Finding> {
  switch (checker.kind) {
    case 'unit':
      return askUnit(slot, checker);
    case 'model':
      return askModel(slot, checker);
    case 'sim':
      return askSim(slot, checker);
  }
}

async function askUnit(slot: Slot, checker: UnitChecker): Promise<Finding> {
  const run = await runScript(slot, fileOf(checker), [], LIMIT_MS.unit, {
    TAP_GREP: `/^${escapeRegExp(checker.name)}/`,
    TAP_TIMEOUT: String(LIMIT_MS.unit / 1000),
  });
  if (run === null) return HUNG;

  const results = [...run.stdout.matchAll(/^(ok|not ok) \d+ - (.*)$/gm)].filter((line) =>
    (line[2] as string).startsWith(checker.name),
  );
  if (results.length === 0) return { kind: 'other', text: lastLine(run.stderr || run.stdout) };
  if (results.some((line) => line[1] === 'not ok'))
    return { kind: 'seen', text: firstReason(run.stdout) };
  return run.code === 0
    ? { kind: 'green', text: '' }
    : { kind: 'other', text: lastLine(run.stderr || run.stdout) };
}

async function askModel(slot: Slot, checker: ModelChecker): Promise<Finding> {
  return judgeReport(
    await runScript(slot, 'test/mutation/check-model.ts', [checker.family], LIMIT_MS.model),
    checker.rules,
  );
}

async function askSim(slot: Slot, checker: SimChecker): Promise<Finding> {
  return judgeReport(
    await runScript(
      slot,
      'test/mutation/check-sim.ts',
      [checker.profile, String(checker.seeds)],
      LIMIT_MS.sim,
    ),
    checker.checkers,
  );
}

/**
 * The child's last line is {"named": ..., "text": ...}, where `named` is null if nothing was found.
 */
function judgeReport(run: Run | null, expected: readonly string[]): Finding {
  if (run === null) return HUNG;

  const line = run.stdout.trimEnd().split('\n').at(-1) ?? '';
  let report: { readonly named: string | null; readonly text: string };
  try {
    report = JSON.parse(line);
  } catch {
    return { kind: 'other', text: lastLine(run.stderr || run.stdout) };
  }

  if (report.named === null) return { kind: 'green', text: report.text };
  const text = report.text.startsWith(report.named)
    ? report.text
    : `${report.named}: ${report.text}`;
  return { kind: expected.includes(report.named) ? 'seen' : 'other', text };
}

const HUNG: Finding = { kind: 'hung', text: 'timed out' };

interface Run {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** Resolves with null if the child was killed after `limitMs`. */
function runScript(
  slot: Slot,
  script: string,
  args: readonly string[],
  limitMs: number,
  env: Record<string, string> = {},
): Promise<Run | null> {
  return new Promise((resolve, reject) => {
    const running = spawn(process.execPath, [script, ...args], {
      cwd: slot.directory,
      stdio: ['ignore', 'pipe', 'pipe'],
      env: { ...cleanEnv(slot.env), ...env },
    });

    let stdout = '';
    let stderr = '';
    running.stdout.setEncoding('utf8').on('data', (text: string) => {
      stdout += text;
    });
    running.stderr.setEncoding('utf8').on('data', (text: string) => {
      stderr += text;
    });

    let hasTimedOut = false;
    const timer = setTimeout(() => {
      hasTimedOut = true;
      running.kill('SIGKILL');
    }, limitMs);

    running.once('error', reject);
    running.once('close', (code) => {
      clearTimeout(timer);
      resolve(hasTimedOut ? null : { code, stdout, stderr });
    });
  });
}

/** The environment without the variables set by an enclosing test runner. */
function cleanEnv(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  return Object.fromEntries(
    Object.entries(env).filter(([name]) => !/^TAP|^NODE_TEST|^NODE_V8|^SEEDS$/.test(name)),
  );
}

const titles: { readonly file: string; readonly name: string }[] = [];

/** The file of the only test whose title starts with the checker's name. */
export function fileOf(checker: UnitChecker): string {
  if (titles.length === 0) titles.push(...testTitles());

  const found = titles.filter(({ file, name }) => {
    if (checker.file === null) return name.startsWith(checker.name);
    // A title made at run time: its fixed beginning must match, and the rest must begin a string in
    // the same file.
    const [fixed = ''] = name.split('${');
    if (file !== checker.file || !checker.name.startsWith(fixed)) return false;
    return readFileSync(join(packageRoot(), file), 'utf8').includes(
      `'${checker.name.slice(fixed.length)}`,
    );
  });

  if (found.length !== 1) {
    const where = found.map(({ file, name }) => `${file}: ${name}`).join('; ') || 'none';
    throw new Error(
      `a checker's name must be the beginning of exactly one test title; ${JSON.stringify(checker.name)} begins ${found.length} (${where})`,
    );
  }
  return (found[0] as { file: string }).file;
}

/** Every test in the sources whose title is a literal. */
export function testTitles(): { readonly file: string; readonly name: string }[] {
  const root = packageRoot();
  const files = readdirSync(join(root, 'test'), { recursive: true, encoding: 'utf8' }).filter(
    (file) => file.endsWith('.test.ts'),
  );

  return files.flatMap((file) =>
    [
      ...readFileSync(join(root, 'test', file), 'utf8').matchAll(
        /^ {0,2}(?:t|slow)\.test\(\s*(?:'((?:[^'\\]|\\.)*)'|"((?:[^"\\]|\\.)*)"|`([^`]*)`)/gm,
      ),
    ].map((match) => ({
      file: join('test', file),
      name: (match[1] ?? match[2] ?? match[3] ?? '').replace(/\\(.)/g, '$1'),
    })),
  );
}

const escapeRegExp = (text: string): string => text.replace(/[.*+?^${}()|[\]\\/]/g, '\\$&');
const lastLine = (text: string): string =>
  text.trimEnd().split('\n').slice(-6).join(' | ').slice(0, 300);

/** The innermost failed assertion. */
function firstReason(tap: string): string {
  const lines = [...tap.matchAll(/^ +not ok \d+ - (.*)$/gm)].map((match) => match[1] as string);
  return (lines[0] ?? '').replace(/ # time=.*$/, '').slice(0, 200);
}

/** The distinct checkers of the whole run, for the control. */
export function distinct(checkers: Iterable<Checker>): Checker[] {
  const seen = new Map<string, Checker>();
  for (const checker of checkers) {
    const key = getRunKey(checker);
    const known = seen.get(key);
    const hasMoreSeeds =
      known?.kind === 'sim' && checker.kind === 'sim' && checker.seeds > known.seeds;
    if (known === undefined || hasMoreSeeds) seen.set(key, checker);
  }
  return [...seen.values()];
}

/** Checkers with the same key run the same program, although they may expect different failures. */
function getRunKey(checker: Checker): string {
  if (checker.kind === 'model') return `model ${checker.family}`;
  if (checker.kind === 'sim') return `sim ${checker.profile}`;
  return checkerText(checker);
}
