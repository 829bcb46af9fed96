/*
 * Runs tests on a copy of the sources that has a switch for each fault.
 *
 * Suppose that a fault turns `used < limit` into `used <= limit`. Only a test in which the two are
 * equal can notice it: that test *reaches* the fault. The control run notes which tests reach which
 * faults. Each fault then runs against those tests alone, cheapest first, until one of them fails.
 */
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { pathToFileURL } from 'node:url';
import { Slot } from '../slot.ts';
import { addSwitches, type Fault } from './faults.ts';

/** One top-level test of a file, or all of them. */
export interface Job {
  readonly file: string;
  readonly index?: number;
  /** How long the test took in the control run. */
  readonly wallMs?: number;
}

export interface TestResult extends Required<Job> {
  readonly title: string;
  readonly hasPassed: boolean;
  readonly cpuMs: number;
  readonly reached: readonly string[];
}

interface Run {
  readonly results: readonly TestResult[];
  readonly end: 'finished' | 'failed' | 'hung';
}

export interface Verdict {
  readonly outcome: 'caught' | 'hung' | 'survived' | 'undecided';
  /** How many of the tests that reach the fault have passed with it. */
  readonly passed: number;
  readonly detail: string;
}

/** A loaded machine must not turn a slow test into a catch. */
const getTimeLimitMs = (job?: Job): number => 120_000 + 5 * (job?.wallMs ?? 120_000);

export class FaultyTree {
  readonly #slot: Slot;
  readonly #passesAlone = new Map<TestResult, boolean>();

  constructor(directory: string, faults: readonly Fault[]) {
    this.#slot = new Slot(directory);
    const switches = pathToFileURL(join(directory, 'test/mutation/generated/switches.ts'));
    for (const module of new Set(faults.map((fault) => fault.module))) {
      const ownFaults = faults.filter((fault) => fault.module === module);
      writeFileSync(
        join(directory, module.file),
        `import * as switches from '${switches}';\n${addSwitches(module, ownFaults)}`,
      );
    }
  }

  /** Runs whole files without a fault. */
  async runControl(files: readonly string[]): Promise<readonly TestResult[]> {
    const { results, end } = await this.#run(files.map((file) => ({ file })));
    if (end !== 'finished')
      throw new Error(
        `the control run ${end} after "${results.at(-1)?.title}". Run ${files.join(' ')}`,
      );
    return results;
  }

  /**
   * Runs the tests that reach the fault, except for the first `passed`, which an earlier run has
   * tried. Gives up before the tests would cost more than `maxCpuMs` in all.
   */
  async judge(
    fault: Fault,
    control: readonly TestResult[],
    passed: number,
    maxCpuMs: number,
  ): Promise<Verdict> {
    const reaching = control
      .filter((test) => test.hasPassed && test.reached.includes(fault.id))
      .sort((a, b) => a.cpuMs - b.cpuMs);
    let cpuMs = 0;
    const affordable = reaching.filter((test, index) => {
      cpuMs += test.cpuMs;
      return index === 0 || cpuMs <= maxCpuMs;
    });

    while (passed < affordable.length) {
      const { results, end } = await this.#run(affordable.slice(passed), fault);
      passed += results.filter((result) => result.hasPassed).length;
      const suspect = affordable[passed];
      if (suspect === undefined) break;

      if (await this.#isDueToFault(suspect, fault)) {
        const outcome = end === 'hung' ? 'hung' : 'caught';
        return { outcome, passed, detail: `${suspect.file}: ${suspect.title}` };
      }
      passed += 1;
    }

    const outcome = passed < reaching.length ? 'undecided' : 'survived';
    return { outcome, passed, detail: `${reaching.length} tests reach it, ${passed} have run` };
  }

  /** A test can also fail because it needs the earlier tests of its file. Then the whole file decides. */
  async #isDueToFault(test: TestResult, fault: Fault): Promise<boolean> {
    if (!this.#passesAlone.has(test))
      this.#passesAlone.set(test, (await this.#run([test])).results[0]?.hasPassed === true);
    if (this.#passesAlone.get(test)) return true;
    return (await this.#run([{ file: test.file }], fault)).end !== 'finished';
  }

  /** With a fault, the run stops at the first test that fails. */
  async #run(jobs: readonly Job[], fault?: Fault): Promise<Run> {
    const { directory } = this.#slot;
    const scratch = mkdtempSync(join(directory, 't'));
    const reachedFile = join(scratch, 'reached');
    writeFileSync(reachedFile, '');

    const child = spawn(process.execPath, ['test/mutation/generated/test-process.ts'], {
      cwd: directory,
      detached: true,
      stdio: ['pipe', 'ignore', 'ignore', 'pipe'],
      env: {
        ...this.#slot.env,
        ...(fault ? { PLANTED_FAULT: fault.id } : { REACHED_FAULTS_FILE: reachedFile }),
        TMPDIR: scratch,
        TAP_TIMEOUT: '0',
      },
    });
    const kill = () => killGroup(child.pid as number);
    process.prependListener('exit', kill);
    child.stdin?.end(JSON.stringify(jobs));

    const results: TestResult[] = [];
    const lines = createInterface(child.stdio[3] as Readable);
    let end: Run['end'] = 'failed';
    const startTimer = () =>
      setTimeout(() => {
        end = 'hung';
        lines.close();
      }, getTimeLimitMs(jobs[results.length]));

    let timer = startTimer();
    for await (const line of lines) {
      const result = JSON.parse(line) as TestResult | null;
      if (result === null) end = 'finished';
      else results.push(result);
      if (result === null || (fault && !result.hasPassed)) break;
      clearTimeout(timer);
      timer = startTimer();
    }
    clearTimeout(timer);

    kill();
    process.off('exit', kill);
    rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
    return { results, end };
  }
}

function killGroup(pid: number): void {
  try {
    process.kill(-pid, 'SIGKILL');
  } catch {
    // All of its processes have already ended.
  }
}
