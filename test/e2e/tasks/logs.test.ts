/** Logs of real programs on real workers, with dying leaders, dying workers and slow readers. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { LogChunk } from '../../../src/client/index.ts';
import { EXIT } from '../../../src/terminal/exit.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { getPeakMiB } from '../../support/memory.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

const sh = (script: string, env: Record<string, string> = {}) => ({
  type: 'exec' as const,
  argv: ['/bin/sh', '-c', script],
  env,
});
/** A shell function that waits until the test creates a file. */
const UNTIL = 'until_there() { until [ -e "$DIR/$1" ]; do sleep 0.05; done; }; ';

async function collect(pieces: AsyncIterable<LogChunk>): Promise<LogChunk[]> {
  const found: LogChunk[] = [];
  for await (const piece of pieces) found.push(piece);
  return found;
}

/** A gate is a file for which a task waits. The task finds the folder through `env`. */
function createGates(t: Test) {
  const directory = temporary(t);
  return {
    env: { DIR: directory },
    openGate: (name: string) => writeFileSync(join(directory, name), ''),
  };
}

t.test('logs of tasks', async (t) => {
  const cluster = await TestCluster.start(t, {
    workers: ['w1'],
    workerArgs: ['--max-log-size', '8MiB'],
  });
  const { client, local } = cluster;

  await t.test('can be followed live across leader changes', async (t) => {
    const { env, openGate } = createGates(t);
    await client.submit({
      id: 'live',
      run: sh(
        `${UNTIL}echo one; until_there two; echo two; until_there three; echo three >&2`,
        env,
      ),
    });
    const following = cluster.startCli('logs', '-f', 'live');
    await waitFor(
      'the first line',
      () => following.stdout() === 'one\n',
      () => `it said ${following.stdout()}${following.stderr()}`,
    );

    const { serverId } = await cluster.killLeader();
    openGate('two');
    await waitFor(
      'the second line',
      () => following.stdout() === 'one\ntwo\n',
      () => `it said ${following.stdout()}${following.stderr()}`,
    );

    const tail = cluster.startCli('logs', '-f', '-n', '1', 'live');
    await waitFor('the last line', () => tail.stdout() === 'two\n', tail.stderr);
    const leaving = cluster.startCli('logs', '-f', 'live');
    await waitFor('another reader', () => leaving.stdout() === 'one\ntwo\n', leaving.stderr);
    leaving.process.kill('SIGINT');
    t.match(await leaving.done, { signal: 'SIGINT', stderr: '' });
    t.match(
      await client.getTask('live'),
      { state: 'running' },
      'a reader that disconnects does not affect the task',
    );

    openGate('three');
    // A command checks once, soon after its start, whether there is a leader. If that moment falls
    // into the election, the command prints a notice.
    const stderr = /^(no manager leads yet .*\n)?three\n$/;
    t.match(await following.done, { code: 0, stdout: 'one\ntwo\n', stderr });
    t.match(
      await tail.done,
      { code: 0, stdout: 'two\n', stderr: 'three\n' },
      'from the last line on',
    );
    await cluster.restart(serverId);

    // The same from every manager, now that it is over.
    for (const address of local.addresses) {
      const page = (await (await cluster.fetch(`${address}/v1/tasks/live/log`)).json()) as object;
      t.match(page, {
        state: 'succeeded',
        attempt: 1,
        nodeId: 'w1',
        output: 'one\ntwo\nthree\n',
        // Eight bytes of stdout are followed by six bytes of stderr.
        outputSegments: [8, 6],
        next: null,
      });
    }
  });

  await t.test('nothing is repeated and nothing left out while managers die', async (t) => {
    const { env, openGate } = createGates(t);
    const script = 'i=0; until [ -e "$DIR/end" ]; do echo $i; i=$((i+1)); sleep 0.01; done';
    await client.submit({ id: 'counts', run: sh(script, env) });
    const reading = collect(client.logs('counts', { follow: true }));

    for (let round = 0; round < 2; round++)
      await cluster.restart((await cluster.killLeader()).serverId);
    openGate('end');

    const lines = Buffer.concat((await reading).map(({ bytes }) => bytes))
      .toString()
      .trimEnd()
      .split('\n');
    t.ok(lines.length > 50, `${lines.length} lines`);
    t.same(
      lines.filter((line, index) => line !== String(index)),
      [],
    );
  });

  await t.test('continue across attempts', async (t) => {
    const { env, openGate } = createGates(t);
    const script = `${UNTIL}if [ "$QUORATE_ATTEMPT" = 1 ]; then echo first; until_there read; echo no more; exit 1; fi; echo second`;
    await client.submit({
      id: 'retried',
      run: sh(script, env),
      maxAttempts: 2,
      backoff: { delay: 0 },
    });
    const following = cluster.startCli('logs', '-f', 'retried');
    await waitFor(
      'the first attempt',
      () => following.stdout() === 'first\n',
      () => following.stderr(),
    );

    openGate('read');
    t.match(await following.done, {
      code: 0,
      stdout: 'first\nno more\nsecond\n',
      stderr: /^retried: attempt 2, on w1\n$/,
    });
    t.equal((await cluster.cli('logs', 'retried')).stdout, 'second\n', 'the latest attempt');
    t.equal((await cluster.cli('logs', '--all', 'retried')).stdout, 'first\nno more\nsecond\n');

    await client.submit({ id: 'silent', run: sh('exit 1'), maxAttempts: 2, backoff: { delay: 0 } });
    await client.waitFor('silent');
    t.match(await cluster.cli('logs', '--all', 'silent'), {
      code: 0,
      stdout: '',
      stderr: 'silent has written nothing (failed)\n',
    });
  });

  await t.test('run prints output as it arrives', async (t) => {
    const { env, openGate } = createGates(t);
    const running = cluster.startCli(
      'run',
      '--env',
      `DIR=${env.DIR}`,
      '--',
      '/bin/sh',
      '-c',
      `${UNTIL}echo out; echo err >&2; until_there end; echo bye; exit 3`,
    );
    await waitFor(
      'its output',
      () => running.stdout() === 'out\n' && running.stderr().includes('err\n'),
      () => running.stderr(),
    );
    openGate('end');
    t.match(await running.done, { code: 3, stdout: 'out\nbye\n' });
  });

  await t.test('handlers log, too', async (t) => {
    // The handler `logs` logs a line, waits for the file, logs another line, and returns 7.
    const { env, openGate } = createGates(t);
    const running = cluster.startCli(
      'run',
      '--quiet',
      '--handler',
      'logs',
      '--input',
      JSON.stringify({ file: join(env.DIR, 'end') }),
    );
    await waitFor('its first line', () => running.stderr() === 'waits\n', running.stderr);
    openGate('end');
    t.match(await running.done, { code: 0, stdout: '7\n', stderr: 'waits\ngoes on\n' });
  });

  await t.test(
    'a slow reader blocks nothing, uses bounded memory, and learns how much it missed',
    async (t) => {
      const pids = [...local.managers.values(), ...local.workers.values()]
        .filter(({ alive }) => alive)
        .map(({ pid }) => pid);
      const before = pids.map(getPeakMiB);
      const size = 300_000_000;

      await client.submit({ id: 'huge', run: sh(`head -c ${size} /dev/zero | tr '\\0' x`) });
      const reading = client.logs('huge', { follow: true });
      const first = (await reading.next()).value as LogChunk;

      // A result keeps the last 64 KiB of the output, and this worker keeps the last 8 MiB.
      t.match(await client.waitFor('huge'), {
        state: 'succeeded',
        result: { outputOffset: size - 65_536, outputTruncated: true },
      });

      const rest = await collect(reading);
      const pieces = [first, ...rest];
      const [read, skipped] = [
        pieces.reduce((sum, { bytes }) => sum + bytes.length, 0),
        pieces.reduce((sum, piece) => sum + piece.skipped, 0),
      ];
      t.equal(read + skipped, size, 'each byte was read, or is known to be missing');
      t.ok(read > 7 << 20 && read <= (8 << 20) + 65_536, `the end was there: ${read} bytes`);

      // A process that buffered the output would grow by 300 MB.
      const grown = pids.map((pid, index) => getPeakMiB(pid) - (before[index] as number));
      t.ok(
        grown.every((more) => more < 120),
        `memory grew by ${grown.map(Math.round).join(', ')} MiB`,
      );
    },
  );

  await t.test('are kept whole on their node, for as long as the task asked', async (t) => {
    const lines = Array.from({ length: 30_000 }, (_, index) => `line ${index}\n`).join('');
    const script = 'i=0; while [ $i -lt 30000 ]; do echo "line $i"; i=$((i+1)); done';
    const run = await cluster.cli(
      'run',
      '--id',
      'kept',
      '--log-retention',
      '1h',
      '--',
      '/bin/sh',
      '-c',
      script,
    );
    t.equal(run.stdout, lines);
    t.equal((await cluster.cli('logs', '--tail', '2', 'kept')).stdout, 'line 29998\nline 29999\n');
    t.equal(
      (await cluster.cli('logs', '--tail', '20000', 'kept')).stdout,
      lines.slice(lines.indexOf('line 10000')),
      'more lines than the result has',
    );
    t.match(await client.getTask('kept'), {
      logRetention: 3_600_000,
      result: { outputTruncated: true },
    });

    await cluster.killWorker('w1');
    const gone = await cluster.cli('logs', 'kept');
    t.ok(
      lines.endsWith(gone.stdout) && gone.stdout.length > 60_000,
      'the tail is available without the node',
    );
    t.match(gone.stderr, /kept: \d{3},\d{3} bytes before this are missing/);

    await local.startWorker('w1').ready;
    t.equal(
      (await cluster.cli('logs', 'kept')).stdout,
      lines,
      'and all of it when the node is back',
    );
  });

  await t.test('of a node that is gone', async (t) => {
    await client.submit({ id: 'cut', run: sh('echo alive; exec sleep 1000'), maxAttempts: 1 });
    const following = cluster.startCli('logs', '-f', 'cut');
    await waitFor(
      'its output',
      () => following.stdout() === 'alive\n',
      () => following.stderr(),
    );

    await cluster.killWorker('w1');
    const { code, stdout, stderr } = await following.done;
    t.same([code, stdout], [74, 'alive\n'], 'it ends with the task, which is lost');
    t.match(stderr, /cut: node w1 does not respond: the output of attempt 1 is not available now/);
  });

  t.match(await cluster.cli('logs', 'nobody'), {
    code: EXIT.notFound,
    stdout: '',
    stderr: /error \[taskNotFound\]/,
  });
});
