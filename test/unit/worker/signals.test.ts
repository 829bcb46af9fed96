/** What a process with a worker does when its application listens for a signal too. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import t from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';

const SIGNALS_MODULE = new URL('../../../src/worker/signals.ts', import.meta.url);

/** Runs the application beside a fake worker, sends it SIGHUP, and tells how the process has ended. */
async function hangUp(application: string) {
  const program = `
    import { writeSync } from 'node:fs';
    import { closeOnSignals } from '${SIGNALS_MODULE}';
    const say = (word) => writeSync(1, word + ' ');
    const raise = () => process.kill(process.pid, 'SIGHUP');
    closeOnSignals({ announceShutdown: () => say('announced'), close: async () => say('closed') });
    setTimeout(() => say('survived'), 60_000);
    ${application}
    raise();`;
  const child = spawn(process.execPath, ['--input-type=module', '--eval', program]);
  const [output, [, signal]] = await Promise.all([text(child.stdout), once(child, 'exit')]);
  return { output: output.trim(), signal };
}

t.test('a SIGHUP that the application sends again announces a shutdown', NEEDS_LINUX, async (t) => {
  // The first listener ends the process only if no other listener is left, as signal-exit does.
  const ended = await hangUp(`
    process.on('SIGHUP', function endIfLast() {
      if (process.listenerCount('SIGHUP') > 1) return;
      process.off('SIGHUP', endIfLast);
      say('cleaned');
      raise();
    });
    process.once('SIGHUP', () => setImmediate(raise));`);
  t.same(ended, { output: 'cleaned announced', signal: 'SIGHUP' });
});

t.test('a SIGHUP that only reloads announces nothing', NEEDS_LINUX, async (t) => {
  const ended = await hangUp(`
    let reloads = 0;
    process.once('SIGHUP', function reload() {
      say('reloaded');
      process.once('SIGHUP', reload);
      setImmediate(++reloads < 3 ? raise : () => process.exit());
    });`);
  t.same(ended, { output: 'reloaded reloaded reloaded', signal: null });
});

t.test("an application can remove the worker's listener", NEEDS_LINUX, async (t) => {
  const ended = await hangUp(`process.removeAllListeners('SIGHUP');`);
  t.same(ended, { output: '', signal: 'SIGHUP' });
});

t.test('all workers share the time for their announcements', NEEDS_LINUX, async (t) => {
  const ended = await hangUp(`
    let nowMs = 0;
    performance.now = () => nowMs;
    const announceShutdown = (timeoutMs) => {
      say(timeoutMs);
      nowMs += 3;
    };
    closeOnSignals({ announceShutdown });
    closeOnSignals({ announceShutdown });
    process.once('SIGHUP', raise);`);
  t.same(ended, { output: 'announced 5 2', signal: 'SIGHUP' });
});

t.test('only a signal that follows a second later ends a drain', NEEDS_LINUX, async (t) => {
  const ended = await hangUp(`
    let nowMs = 0;
    performance.now = () => nowMs;
    async function close() {
      for (nowMs of [5, 999, 1000, 2000]) {
        say(nowMs);
        raise();
        // The process handles a signal in the next turn of its event loop.
        for (let turn = 0; turn < 3; turn++) await new Promise(setImmediate);
      }
    }
    closeOnSignals({ close });`);
  t.same(ended, { output: 'closed 5 999 1000', signal: 'SIGHUP' });
});
