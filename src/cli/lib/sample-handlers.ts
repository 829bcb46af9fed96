import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import type { Handlers } from '../../worker/index.ts';

/** The handlers of the workers of `quorate dev`. They are also an example of a handlers module. */
export default {
  /** Returns its input. */
  echo: async (input: unknown) => input,

  /** {ms}: waits, and reports its progress. */
  sleep: async (input: { readonly ms?: number } | null, { signal, progress }) => {
    const ms = input?.ms ?? 1000;
    const parts = Math.max(1, Math.min(20, Math.floor(ms / 250)));
    for (let part = 0; part < parts; part += 1) {
      await pause(ms / parts, undefined, { signal });
      progress((part + 1) / parts);
    }
    return { slept: ms };
  },

  /** {path}: the SHA-256 of a file on the worker's machine. */
  sha256: async (input: { readonly path?: unknown } | null, { signal }) => {
    const path = input?.path;
    if (typeof path !== 'string') throw new TypeError('sha256 needs {"path":"..."}');
    const hash = createHash('sha256');
    for await (const chunk of createReadStream(path, { signal })) hash.update(chunk as Uint8Array);
    return { sha256: hash.digest('hex') };
  },

  /** {times}: fails this often, then succeeds. Shows what --max-attempts does. */
  flaky: async (input: { readonly times?: number } | null, { attempt }) => {
    const times = input?.times ?? 1;
    if (attempt <= times) throw new Error(`attempt ${attempt} fails, as asked`);
    return { succeededAt: attempt };
  },
} satisfies Handlers;
