/** The worker's guards against bad archives, with the real GNU tar. e2e/backups has whole backups. */
import { execFileSync, spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { toRecipient } from '../../../../src/backups/keys.ts';
import { createRecoveryKey } from '../../../../src/manager/keys/recovery-key.ts';
import type { Clock } from '../../../../src/shared/clock.ts';
import { extractArchive, readArchive } from '../../../../src/worker/backups/archive.ts';
import { backUp } from '../../../../src/worker/backups/backup.ts';
import type { VolumeTaskContext } from '../../../../src/worker/backups/context.ts';
import { withIdleTimeout } from '../../../../src/worker/backups/idle-timeout.ts';
import { AttemptOutput } from '../../../../src/worker/executors/output.ts';
import t, { type Test } from '../../../support/exact-tap.ts';

const skip = !spawnSync('tar', ['--version']).stdout?.includes('GNU') && 'GNU tar is not installed';

/**
 * Creates the folders `data` (the volume) and `outside`, and the context of a backup task. `parts`
 * are added to that context.
 */
function prepare(t: Test, parts: object = {}) {
  const folder = fs.mkdtempSync(join(tmpdir(), 'quorate-archive-'));
  t.teardown(() => fs.rmSync(folder, { recursive: true, force: true }));
  const pathOf = (...names: string[]): string => join(folder, ...names);
  for (const name of ['data', 'outside']) fs.mkdirSync(pathOf(name));
  const context = {
    hooks: { progress() {}, output: new AttemptOutput() },
    privateOutput: new AttemptOutput(),
    signal: new AbortController().signal,
    ...parts,
  } as unknown as VolumeTaskContext;
  return { pathOf, context };
}

t.test('a file may change during its backup only with live: true', { skip }, async (t) => {
  const { pathOf, context } = prepare(t);
  const file = pathOf('data', 'invoice-of-alice');
  // The file is larger than the pipe, so tar is still reading it when the first chunk arrives.
  fs.writeFileSync(file, Buffer.alloc(4 << 20, 1));
  const archiveWhileWriting = async ({ isLive }: { isLive: boolean }): Promise<void> => {
    for await (const _chunk of readArchive(context, pathOf('data'), isLive))
      fs.appendFileSync(file, 'more');
  };

  await t.resolves(archiveWhileWriting({ isLive: true }));
  await t.rejects(archiveWhileWriting({ isLive: false }), {
    message: /during the backup \(file changed as we read it\)\. If/,
  });

  t.match(context.privateOutput.result().output, /invoice-of-alice/);
  t.equal(context.hooks.output.total, 0, "the task's log names no file");
});

t.test('even a live archive fails if tar cannot read the volume', { skip }, async (t) => {
  const { pathOf, context } = prepare(t);
  await t.rejects(buffer(readArchive(context, pathOf('missing'), true)), {
    message: 'tar has failed: No such file or directory',
  });
});

t.test("a file's name does not make an error look like a change", { skip }, async (t) => {
  const { pathOf, context } = prepare(t);
  // Root can read every file, so a script imitates tar.
  const complaint = 'tar: ./a: File shrank by 1: Cannot open: Input/output error';
  const script = `#!/bin/sh\n[ $1 = --version ] && echo GNU tar && exit\necho '${complaint}' >&2; exit 2`;
  fs.writeFileSync(pathOf('outside', 'tar'), script, { mode: 0o755 });
  t.intercept(process, 'env', { value: { ...process.env, PATH: pathOf('outside') } });

  await t.rejects(buffer(readArchive(context, pathOf('data'), true)), {
    message: 'tar has failed: Input/output error',
  });
});

t.test('a file may shrink during a live backup', { skip }, async (t) => {
  const { pathOf, context } = prepare(t);
  fs.writeFileSync(pathOf('data', 'log'), Buffer.alloc(4 << 20, 1));
  for await (const _chunk of readArchive(context, pathOf('data'), true))
    fs.truncateSync(pathOf('data', 'log'));
  t.match(context.privateOutput.result().output, /File shrank by/);
});

t.test('a volume that disappears during its backup is not saved', { skip }, async (t) => {
  const steps: string[] = [];
  const recipient = toRecipient(createRecoveryKey().publicKey);
  const connection = {
    findLeader: async () => 'm1',
    async call(_leader: string, _route: string, { body }: { body: { step: { type: string } } }) {
      steps.push(body.step.type);
      if (steps.length > 1) throw new Error('the upload has begun');
      return { kind: 'ok', response: { recipient, isLive: true, commands: null } };
    },
  };
  const { pathOf, context } = prepare(t, {
    assignment: { volumes: [{ name: 'db', id: '1' }] },
    leader: { connection },
    volumes: { has: () => false },
  });

  await t.rejects(backUp(context, pathOf('data')), { message: /db has disappeared/ });
  t.same(steps, ['beginBackup']);
});

t.test('no link in a forged archive leads a restore out of the volume', { skip }, async (t) => {
  // Each script makes an archive whose last member would change something in `outside`.
  // The archive is called `a`. `--transform` renames a member, `-r` appends, and `-P` keeps unsafe
  // paths.
  const throughLink = (target: string): string =>
    `ln -s ${target} link; tar -cf a link; tar -rf a --transform s,file,link/kept, file`;
  for (const script of [
    throughLink('$PWD/outside'),
    throughLink('../outside'),
    'tar -Pcf a --transform s,file,../outside/kept, file',
    'tar -Pcf a --transform s,file,$PWD/outside/kept, file',
    // `Rh` rewrites only the target of the hard link.
    'ln file hard; tar -Pcf a --transform s,^file,$PWD/outside/kept,Rh file hard',
  ]) {
    const { pathOf, context } = prepare(t);
    fs.writeFileSync(pathOf('outside', 'kept'), 'private');
    fs.writeFileSync(pathOf('file'), 'forged');
    execFileSync('sh', ['-ec', script], { cwd: pathOf() });

    // The extraction may fail or skip the member. Only its effect on `outside` matters.
    await extractArchive(context, pathOf('data'), fs.createReadStream(pathOf('a'))).catch(() => {});
    t.same(
      [
        fs.readFileSync(pathOf('outside', 'kept'), 'utf8'),
        fs.statSync(pathOf('outside', 'kept')).nlink,
      ],
      ['private', 1],
      script,
    );
  }
});

t.test('the wait for a dump has a limit, but the wait for the store does not count', async (t) => {
  const timers = new Set<() => void>();
  const after = (_ms: number, fire: () => void) => {
    timers.add(fire);
    return { cancel: () => timers.delete(fire) };
  };
  async function* hangAfterOneChunk(): AsyncIterable<Uint8Array> {
    yield Buffer.from('row');
    await new Promise(() => {});
  }
  const dump = withIdleTimeout(hangAfterOneChunk(), { after } as unknown as Clock, 3_600_000);
  const chunks = dump[Symbol.asyncIterator]();

  await chunks.next();
  t.equal(timers.size, 0, 'no timer runs while the chunk is being uploaded');

  const next = chunks.next();
  await new Promise(setImmediate);
  for (const fire of timers) fire();
  await t.rejects(next, { message: /has written nothing for 1h/ });
});
