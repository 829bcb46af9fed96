/** Tracks the state of a promise: 'waiting', its value as JSON, or its error code. */
export const track = (promise: Promise<unknown>): { text: string } => {
  const seen = { text: 'waiting' };
  promise.then(
    (value) => {
      seen.text = JSON.stringify(value);
    },
    (error: { code: string }) => {
      seen.text = error.code;
    },
  );
  return seen;
};

/** Waits one event loop iteration, so that pending promise callbacks have run. */
export const tick = (): Promise<void> =>
  new Promise((resolve) => {
    setImmediate(resolve);
  });
