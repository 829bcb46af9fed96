/** A promise that is settled from outside. Only the first call has an effect. */
export interface Deferred<Value> {
  readonly promise: Promise<Value>;
  readonly settled: boolean;
  resolve(value: Value): void;
}

export function deferred<Value>(): Deferred<Value> {
  let resolvePromise: (value: Value) => void = () => {};
  let settled = false;
  const promise = new Promise<Value>((resolve) => {
    resolvePromise = resolve;
  });

  return {
    promise,
    get settled() {
      return settled;
    },
    resolve(value) {
      if (!settled) {
        settled = true;
        resolvePromise(value);
      }
    },
  };
}
