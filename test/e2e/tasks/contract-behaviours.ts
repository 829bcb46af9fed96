/** What the tasks of contract.test.ts do, once as a shell script and once as a handler. */
import { appendFileSync, existsSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import {
  defineHandlers,
  type HandlerContext,
  NonRetryableError,
  PostponeError,
} from '../../../src/worker/index.ts';

export const NON_RETRYABLE_EXIT_CODE = 64;

interface Behaviour {
  /** `begin` writes `begun`, and creates the file `path`. `wait_go` waits for `path.go`. */
  readonly script: string;
  /** Runs after the same beginning. */
  run(path: string, context: HandlerContext): unknown;
}

async function waitForGo(path: string, signal?: AbortSignal): Promise<void> {
  while (!existsSync(`${path}.go`) && signal?.aborted !== true) await pause(50);
}

const BEHAVIOURS = {
  succeeds: { script: 'begin', run() {} },
  fails: { script: 'begin; exit 3', run: () => Promise.reject(new Error('failed')) },
  failsForGood: {
    script: `begin; exit ${NON_RETRYABLE_EXIT_CODE}`,
    run: () => Promise.reject(new NonRetryableError('failed')),
  },
  crashes: {
    script: 'begin; kill -KILL $$',
    run: () => new Promise(() => void Promise.reject(new Error('not handled'))),
  },
  exitsProcess: { script: 'begin; exit 3', run: () => process.exit(3) },
  /** Only handlers can postpone a task, or return a value. */
  postponesOnce: {
    script: '',
    run(path) {
      if (existsSync(`${path}.go`)) return;
      appendFileSync(`${path}.go`, '');
      throw new PostponeError(1);
    },
  },
  returnsSecret: { script: '', run: (_, { secrets }) => secrets },
  logsSecret: {
    script: 'begin; echo "$TOKEN"',
    run: (_, { log, secrets }) => log(`${secrets['TOKEN']}`),
  },
  /** Gives up when it is asked to stop, with every sign of success. */
  obeys: {
    script: 'trap "echo saved; exit 0" TERM; begin; wait_go',
    async run(path, { log, signal }) {
      await waitForGo(path, signal);
      if (signal.aborted) log('saved');
    },
  },
  /** When it is asked to stop, it cleans up until `path.go` exists. */
  cleansUp: {
    script: `trap 'trap "" TERM; echo cleaning; wait_go; exit 0' TERM; begin; wait_go`,
    async run(path, { log, signal }) {
      await waitForGo(path, signal);
      log('cleaning');
      await waitForGo(path);
    },
  },
  ignores: { script: 'trap "" TERM; begin; wait_go', run: (path) => waitForGo(path) },
} satisfies Record<string, Behaviour>;
export type BehaviourName = keyof typeof BEHAVIOURS;

export const toArgv = (name: BehaviourName, path: string): string[] => [
  'sh',
  '-c',
  `exec 2>/dev/null
   begin() { echo begun; echo >> ${path}; }
   wait_go() { until [ -e ${path}.go ]; do sleep 0.1; done; }
   ${BEHAVIOURS[name].script}`,
];

export default defineHandlers({
  rejectsInput: {
    input: {
      '~standard': {
        version: 1,
        vendor: 'test',
        validate: () => ({ issues: [{ message: 'no' }] }),
      },
    } as const,
    run() {},
  },
  behave({ name, path }: { readonly name: BehaviourName; readonly path: string }, context) {
    context.log('begun');
    appendFileSync(path, '\n');
    return (BEHAVIOURS[name] as Behaviour).run(path, context);
  },
});
