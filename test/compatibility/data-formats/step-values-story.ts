/**
 * Tasks that store the values of step-values.ts, and wait for a signal. The worker that continues
 * them has steps with nothing to give, so all that its handlers get are the stored values.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as Sdk from '../../../src/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';
import {
  CHECKPOINTS,
  Declined,
  describe,
  MISUSES,
  PYTHON_HANDLERS,
  RETURNED,
  type StepValue,
  THROWN,
} from './step-values.ts';

const STEPS = { ...RETURNED, ...THROWN };
/** The tasks of `MISUSES` store only these steps, to keep the fixture small. */
const LOSSY_STEPS = ['customer', 'job', 'registry', 'response', 'unlisted'];

const describeAs = ({ read }: StepValue, value: unknown): string =>
  describe(read === undefined ? value : read(value as never));

function createHandlers(mode: 'store' | 'replay'): Sdk.Handlers {
  async function runSteps(names: readonly string[], { step, waitForSignal }: Sdk.HandlerContext) {
    const values: Record<string, unknown> = {};
    for (const name of names) {
      const body = (): unknown => {
        if (mode === 'replay') return 'the step has run again';
        if (name in THROWN) throw STEPS[name]?.value;
        return STEPS[name]?.value;
      };
      const outcome = step(name, body);
      values[name] = await (name in THROWN
        ? outcome.then(
            () => 'no error',
            (e) => e,
          )
        : outcome);
    }

    await waitForSignal('recall');
    return values;
  }

  async function recall(_: unknown, context: Sdk.HandlerContext) {
    await context.step('checkpoints', async () => {
      for (const [name, value] of Object.entries(CHECKPOINTS))
        await context.setCheckpoint(name, mode === 'store' ? value : 'the step has run again');
    });
    const values = await runSteps(Object.keys(STEPS), context);

    return {
      steps: mapValues(STEPS, (step, name) => describeAs(step, values[name])),
      checkpoints: mapValues(CHECKPOINTS, (_, name) => describe(context.getCheckpoint(name))),
    };
  }

  const misuse = async (name: string, context: Sdk.HandlerContext) =>
    describe(MISUSES[name]?.((await runSteps(LOSSY_STEPS, context)) as never));

  return {
    recall: { errors: [Declined], run: recall },
    misuse: { errors: [Declined], run: misuse },
  };
}

const mapValues = <Value>(
  table: Readonly<Record<string, Value>>,
  convert: (value: Value, name: string) => string,
): Record<string, string> =>
  Object.fromEntries(Object.entries(table).map(([name, value]) => [name, convert(value, name)]));

/** Returns a client and a running worker. `await using` closes both. */
async function connect(t: Test, sdk: typeof Sdk, address: string, mode: 'store' | 'replay') {
  const pythonFile = join(temporary(t), 'values.py');
  writeFileSync(pythonFile, PYTHON_HANDLERS);

  const worker = new sdk.Worker({
    nodeId: mode,
    managers: [address],
    handlers: [createHandlers(mode), ...(NEEDS_PYTHON.skip ? [] : [pathToFileURL(pythonFile)])],
    ...(!NEEDS_PYTHON.skip && { python: PYTHON, processes: 1 }),
    exec: false,
    containers: false,
    dataDir: null,
    logger: silentLogger,
  });
  await worker.start();

  const client = new sdk.QuorateClient({ managers: [address] });
  async function close(): Promise<void> {
    await worker.close();
    await client.close();
  }
  return { client, [Symbol.asyncDispose]: close };
}

/** `sdk` is that of the release that writes the fixture. */
export async function storeStepValues(t: Test, sdk: typeof Sdk, address: string): Promise<void> {
  await using application = await connect(t, sdk, address, 'store');
  const { client } = application;

  await client.submit('recall', null, { id: 'values' });
  for (const name of Object.keys(MISUSES)) await client.submit('misuse', name, { id: name });
  for (const id of ['values', ...Object.keys(MISUSES)])
    await waitFor(`${id} to wait`, async () => {
      const { pendingReason, result } = await client.getTask(id);
      if (result !== null) throw new Error(`${id} has ended: ${result.error}`);
      return pendingReason === 'suspended';
    });

  await client.submit('store', null, { id: 'python', maxAttempts: 1 });
  t.match(await client.waitFor('python'), { state: 'failed' });
  t.equal((await client.listCheckpoints('python')).length, 5);
}

export async function checkStepValues(t: Test, sdk: typeof Sdk, address: string): Promise<void> {
  await using application = await connect(t, sdk, address, 'replay');
  const { client } = application;
  await client.cluster.finishUpgrade();

  const finish = async (id: string) => {
    await client.signal(id, 'recall', null);
    return (await client.waitFor(id, { timeout: '2m' })).result;
  };

  const steps = mapValues(STEPS, (step) => describeAs(step, step.value));
  const checkpoints = mapValues(CHECKPOINTS, (value) => describe(value));
  t.match(await finish('values'), { error: null, value: { steps, checkpoints } });

  for (const id of Object.keys(MISUSES))
    t.match(await finish(id), { value: null, errors: [{ code: 'invalidStep' }] }, id);

  await t.test('the checkpoints of Python', NEEDS_PYTHON, async (t) => {
    await client.retry('python');
    const { result } = await client.waitFor('python', { timeout: '2m' });
    const { expected } = (result?.value ?? {}) as { expected?: string[] };
    t.match(result, { error: null, value: { found: expected } });
  });
}
