import { inspect } from 'node:util';
import pLimit from 'p-limit';
import { hashText } from '../../../support/simulated/random.ts';
import { type Bank, BankError } from './bank.ts';
import type { Program, Statement, StepStatement } from './programs.ts';

/** The input of a task. Its `path` names it among its ancestors, and is the same on both machines. */
export interface Job {
  readonly path: string;
  readonly program: Program;
}

/** What a program runs on: the cluster, or the reference. Each call of a task has its own `name`. */
export interface Machine {
  readonly bank: Bank;
  step(name: string, statement: StepStatement, body: (key: string) => unknown): Promise<unknown>;
  sleep(name: string, ms: number): Promise<unknown>;
  waitForSignal(name: string, signal: string, timeout: number): Promise<unknown>;
  runChildren(name: string, jobs: Job[], allowFailure: boolean): Promise<unknown>;
  setCheckpoint(name: string, value: number): Promise<unknown>;
  continueAsNew(name: string, next: Job): Promise<unknown>;
  /** The limiter that tasks share. */
  limit(call: () => Promise<unknown>): Promise<unknown>;
  getCheckpoint(): unknown;
  nonCancellable(body: () => Promise<void>): Promise<void>;
  /** Called when the program sees the outcome of a call. */
  observe(name: string, outcome: string): void;
}

/** Describes what a `catch` could branch on. */
function describeError(error: unknown): string {
  const { reason, code } = error as { reason?: string; code?: string };
  if (!(error instanceof BankError)) return `error ${reason ?? code}`;
  return `${error.name} ${error.status} ${error.message} ${error.details.transfer}`;
}

function describeValue(value: unknown): string {
  if (value instanceof Uint8Array) return `bytes ${value.join()}`;
  return inspect(value, { maxStringLength: 20, depth: null, breakLength: Infinity });
}

const toValue = (receipt: number, type: StepStatement['returns']): unknown =>
  ({
    number: receipt,
    object: { receipt, at: new Date(receipt), absent: undefined },
    bytes: Uint8Array.of(receipt, receipt >> 8),
    nothing: undefined,
    large: String(receipt).repeat(2000),
  })[type];

/**
 * Runs a program with the language's own `try`, loops and promises. All branches share `memo`, a
 * hash of every outcome so far, in order. It goes into each transfer, each `if` and the result, so
 * a replay that sees anything else, or in another order, changes what the bank receives.
 */
export async function interpret({ path, program }: Job, machine: Machine): Promise<number> {
  let memo = 0;
  let hasEnded = false;
  // The program then goes on through its `catch` and `finally` blocks, which must have no effect.
  let isSuspended = false;
  /** Set once the program has called `continueAsNew`, which settles only if it throws a cancel. */
  let continuation = null as Promise<unknown> | null;
  let onContinued = (): void => {};
  const continued = new Promise<void>((resolve) => {
    onContinued = resolve;
  });
  let hasHistory = false;
  let usesCheckpoint = false;
  const branches: Promise<void>[] = [];

  /** Awaits a call, and adds its outcome to `memo`. */
  async function see(name: string, call: Promise<unknown>): Promise<void> {
    const observe = (outcome: string): void => {
      memo = hashText(`${name} ${outcome}`, memo);
      if (!hasEnded && !isSuspended) machine.observe(name, outcome);
    };

    try {
      observe(describeValue(await call));
    } catch (error) {
      isSuspended ||= (error as Error).name === 'SuspendedError';
      observe(describeError(error));
      throw error;
    }
  }

  /** Before its first step or wait, a handler is told if its attempt does not count any more. */
  function giveUp(error: unknown): never {
    hasEnded = true;
    throw error;
  }

  function callStep(statement: StepStatement, name: string): Promise<unknown> {
    const { behaviour, maxAttempts, returns } = statement;
    const transfer = { id: `${path} ${name}`, memo, behaviour, isAtMostOnce: maxAttempts === 1 };
    return machine.step(name, statement, (key) =>
      toValue(machine.bank.transfer(key, transfer), returns),
    );
  }

  function fork(statements: Statement[], name: string, start = run): Promise<void>[] {
    const started = statements.map((each, index) => start(each, `${name}.${index}`));
    branches.push(...started);
    return started;
  }

  async function run(statement: Statement, name: string): Promise<void> {
    if (hasEnded) return;
    hasHistory ||= ['step', 'sleep', 'signal', 'children'].includes(statement.type);
    switch (statement.type) {
      case 'step':
        return see(name, callStep(statement, name));
      case 'shared': {
        const calls = statement.steps.map((each, index) =>
          machine.limit(() => callStep(each, `${name}.${index}`)),
        );
        for (const call of await Promise.allSettled(calls))
          isSuspended ||= call.status === 'rejected' && call.reason.name === 'SuspendedError';
        for (const [index, call] of calls.entries())
          await see(`${name}.${index}`, call).catch(() => {});
        return;
      }
      case 'continueAsNew':
        hasEnded = true;
        continuation = machine
          .continueAsNew(name, { path: `${path}~${memo}`, program: statement.next })
          .catch((error) => {
            machine.observe(name, describeError(error));
            throw error;
          });
        onContinued();
        return new Promise(() => {});
      case 'sleep':
        return see(name, machine.sleep(name, statement.ms));
      case 'signal':
        return see(name, machine.waitForSignal(name, statement.name, statement.timeout));
      case 'checkpoint':
        // Until the first step or wait, a new run is meant to read what the last one has stored.
        if (hasHistory) memo = hashText(`read ${machine.getCheckpoint()}`, memo);
        usesCheckpoint = true;
        return see(name, machine.setCheckpoint(name, memo).catch(hasHistory ? null : giveUp));
      case 'children': {
        const jobs = statement.of.map((program, index) => ({
          path: `${path}/${name}[${index}]#${memo}`,
          program,
        }));
        return see(name, machine.runChildren(name, jobs, statement.allowFailure));
      }
      case 'throw':
        throw Object.assign(new Error('outside a step'), { code: 'thrown' });
      case 'sequence':
        for (const [index, each] of statement.of.entries()) await run(each, `${name}.${index}`);
        return;
      case 'loop':
        for (let turn = 0; turn < statement.times; turn++)
          await run(statement.body, `${name}.${turn}`);
        return;
      case 'if':
        return run(statement.of[memo % 2] as Statement, `${name}.${memo % 2}`);
      case 'catch':
        try {
          return await run(statement.of[0], `${name}.try`);
        } catch {
          return run(statement.of[1], `${name}.catch`);
        }
      case 'finally':
        try {
          return await run(statement.of[0], `${name}.try`);
        } finally {
          await run(statement.of[1], `${name}.finally`);
        }
      case 'undo':
        return run(statement.of[0], `${name}.try`).finally(() =>
          machine.nonCancellable(() => run(statement.of[1], `${name}.undo`)),
        );
      case 'all':
        return void (await Promise.all(fork(statement.of, name)));
      case 'allSettled':
        return void (await Promise.allSettled(fork(statement.of, name)));
      case 'race':
        return Promise.race(fork(statement.of, name));
      case 'any':
        return Promise.any(fork(statement.of, name));
      case 'limit': {
        const limit = pLimit(statement.concurrency);
        await Promise.all(fork(statement.of, name, (...call) => limit(run, ...call)));
      }
    }
  }

  const [end] = await Promise.allSettled([Promise.race([run(program.body, 's'), continued])]);
  while (program.joins && branches.length > 0)
    await Promise.race([Promise.allSettled(branches.splice(0)), continued]);
  hasEnded = true;

  if (continuation !== null) await continuation;
  if (end.status === 'fulfilled') return memo;
  // Another attempt would be another call of the function, which begins with the last checkpoint.
  throw Object.assign(end.reason, usesCheckpoint && { nonRetryable: true });
}
