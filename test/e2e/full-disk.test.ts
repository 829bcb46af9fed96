import { spawn, spawnSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { freePort } from '../unit/manager/process-helpers.js';
import { CLI, temporary, waitFor } from './cluster.js';

t.setTimeout(300_000);

/** The test needs a private mount namespace, which disappears with its processes. */
const mayMount =
  process.platform === 'linux' && spawnSync('unshare', ['--mount', 'true']).status === 0;
/**
 * Runs the command on a nearly full disk. Each line on stdin resizes the disk, or restarts the
 * command after it has exited.
 */
const SCRIPT = `mount -t tmpfs -o size=400m quorate "$DISK" && head -c 150000000 /dev/zero > "$DISK/others"
"$@" < /dev/null & run=$!
while read -r word; do
  case $word in
    again) wait $run; echo "ended with $?" >&2; "$@" < /dev/null & run=$! ;;
    full) mount -o "remount,size=$(($(du -sk "$DISK" | cut -f1) + 1000))k" "$DISK" ;;
    *) mount -o "remount,size=$word" "$DISK" ;;
  esac
done
wait $run`;
const INPUT = 'x'.repeat(100_000);

t.test(
  'on a nearly full disk tasks are refused until there is space again; on a full disk the manager exits with an error, and nothing is lost',
  { skip: mayMount ? false : 'needs the right to mount a file system (root on Linux)' },
  async (t) => {
    const disk = join(temporary(t), 'disk');
    mkdirSync(disk);
    const [peer, api] = [await freePort(), await freePort()];
    const address = `http://127.0.0.1:${api}`;
    const manager = [
      process.execPath,
      CLI,
      'manager',
      '--name',
      'm1',
      '--data-dir',
      join(disk, 'm1'),
    ];
    const places = [
      '--initial-cluster',
      `m1=127.0.0.1:${api}`,
      '--listen-peer',
      `127.0.0.1:${peer}`,
    ];
    const child = spawn('unshare', ['--mount', 'sh', '-c', SCRIPT, 'sh', ...manager, ...places], {
      detached: true,
      env: { ...process.env, DISK: disk },
      stdio: ['pipe', 'ignore', 'pipe'],
    });
    let output = '';
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      output += text;
    });
    const gone = new Promise<number | null>((resolve) => child.once('close', resolve));
    t.teardown(() => {
      try {
        process.kill(-(child.pid as number), 'SIGKILL');
      } catch {
        // It has ended.
      }
    });
    const ready = () =>
      fetch(`${address}/readyz`).then(
        (response) => response.ok,
        () => false,
      );
    const acknowledged: string[] = [];
    let last = '';
    /** Resolves with the HTTP status, or 0 if there is no response. */
    const submit = async (): Promise<number> => {
      const id = `t${acknowledged.length}`;
      try {
        const response = await fetch(`${address}/v1/tasks`, {
          method: 'POST',
          headers: { 'content-type': 'application/json' },
          body: JSON.stringify({ id, run: { type: 'handler', name: 'x', input: INPUT } }),
        });
        last = `${response.headers.get('retry-after')} ${await response.text()}`;
        if (response.ok) acknowledged.push(id);
        return response.status;
      } catch {
        return 0;
      }
    };
    const say = (word: string): boolean => child.stdin.write(`${word}\n`);
    const rejected = () =>
      waitFor(
        'a refusal',
        async () => (await submit()) === 507,
        () => output,
      );
    const taken = () =>
      waitFor(
        'a task to be accepted',
        async () => (await submit()) === 200,
        () => output,
      );
    await waitFor('the manager to serve', ready, () => output);
    await taken();

    say('168m');
    await rejected();
    t.match(last, /^10 .*"code":"storageNearlyFull".*quorate purge/);
    t.equal((await fetch(`${address}/v1/tasks/t0`)).status, 200, 'reads still work');
    say('400m');
    await taken();

    // A disk can fill up between two checks.
    while (!output.includes('error [storageWriteFailed]')) {
      say('full');
      let status = 200;
      while (status === 200) status = await submit();
      if (status !== 507)
        await waitFor(
          'its final error message',
          () => output.includes('error [storageWriteFailed]'),
          () => output,
        );
      else {
        say('400m');
        await taken();
      }
    }
    t.match(
      output,
      /^error \[storageWriteFailed\]: Writing to the data directory failed: .*No space left on device.* free space, then start the manager again\.$/m,
    );
    say('400m');
    say('again');
    await waitFor('the manager to serve again', ready, () => output);
    t.match(output, /^ended with [1-9]/m);
    for (const id of acknowledged) {
      const response = await fetch(`${address}/v1/tasks/${id}`);
      const task = (await response.json()) as {
        readonly state: string;
        readonly run: { readonly input: string };
      };
      if (response.status !== 200 || task.state !== 'pending' || task.run.input !== INPUT)
        t.fail(`${id} is lost`, { status: response.status });
    }
    await taken();
    process.kill(-(child.pid as number), 'SIGTERM');
    await gone;
  },
);
