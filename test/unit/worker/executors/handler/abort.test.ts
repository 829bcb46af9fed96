/** Whether a handler has noticed its signal. The releases of Node.js differ in derived signals. */
import { abortAndWatch } from '../../../../../src/worker/executors/handler/abort.ts';
import t from '../../../../support/exact-tap.ts';

/** `use` gets the signal before the abort, and returns what the code does after the abort. */
function isNoticed(use: (signal: AbortSignal) => (() => unknown) | undefined): boolean {
  const controller = new AbortController();
  const afterAbort = use(controller.signal);

  let hasNoticed = false;
  abortAndWatch(controller, new Error('stopped'), () => {
    hasNoticed = true;
  });
  afterAbort?.();
  return hasNoticed;
}

const listen = (signal: AbortSignal) => void signal.addEventListener('abort', () => {});
const poll = (signal: AbortSignal) => () => signal.aborted;
const derive = (signal: AbortSignal): AbortSignal => AbortSignal.any([signal]);

t.test('code that reads its signal only before the abort has noticed nothing', async (t) => {
  t.notOk(isNoticed((signal) => void signal.throwIfAborted()));
});

t.test('code notices an abort through its signal, or through a derived signal', async (t) => {
  for (const use of [listen, poll]) {
    t.ok(isNoticed(use));
    t.ok(isNoticed((signal) => use(derive(signal))));
    t.ok(isNoticed((signal) => use(derive(derive(signal)))));
  }
});
