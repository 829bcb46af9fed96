/*
 * Turns the option `handlers` into one executor. The option has one or more *sources*. An object
 * of functions runs in the main thread, the URL of a module runs in a pool of threads, and the URL
 * of a Python file or program runs in a pool of processes.
 */

import { statSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { fileURLToPath } from 'node:url';
import { isWindows } from '../../system/platform.ts';
import type { Handlers } from '../protocol/handlers.ts';
import type { Clock } from '../shared/clock.ts';
import type { Logger } from '../shared/logger.ts';
import type { Executor } from './executors/executor.ts';
import { checkHandlers, describeHandlers, type HandlerInfo } from './executors/handler/describe.ts';
import { createHandlerExecutor } from './executors/handler/handler.ts';
import { HandlerSets } from './executors/handler/handler-sets.ts';
import { KeptRuns } from './executors/handler/kept-runs.ts';
import { ProcessPool } from './executors/handler/processes/pool.ts';
import { HandlerThreads } from './executors/handler/threads.ts';
import { type HandlerOptions, parseDurationOption } from './options.ts';
import { readPythonFiles } from './shared/assets.ts';

export interface CreatedHandlers {
  /** The executor that runs tasks of the type `handler`. */
  readonly handler: Executor;
  /** The names and settings of the handlers. Rejects if a file cannot be loaded. */
  readonly handlers: Promise<HandlerInfo>;
  /** Returns a promise if there are processes to wait for. */
  readonly close: () => unknown;
}

type Source = Handlers | URL;

const MAIN_THREAD_SLOTS = 10;

const listSources = ({ handlers = {} }: HandlerOptions): readonly Source[] =>
  Array.isArray(handlers) && handlers.length > 0 ? handlers : [handlers as Source];

/** As in `python:shop.tasks`. */
const isPythonModule = (source: URL): boolean => source.protocol === 'python:';
const isPython = (source: URL): boolean =>
  isPythonModule(source) || source.pathname.endsWith('.py');

/** True for Python, and for an executable file that is not named like a module of Node.js. */
export function runsInProcesses(source: Source): boolean {
  if (!(source instanceof URL)) return false;
  if (isPython(source)) return true;
  if (/\.[mc]?[jt]sx?$/.test(source.pathname)) return false;
  try {
    const stats = statSync(source);
    const isExecutable = (stats.mode & 0o111) !== 0;
    return stats.isFile() && isExecutable;
  } catch {
    return false;
  }
}

const runsInThreads = (source: Source): boolean =>
  source instanceof URL && !runsInProcesses(source);

/** How many attempts a source runs at once, unless the worker's slots say otherwise. */
function countSlots(source: Source, { threads, processes, capacity }: HandlerOptions): number {
  if (!(source instanceof URL)) return MAIN_THREAD_SLOTS;
  const cores = availableParallelism();
  if (runsInThreads(source)) return threads ?? cores;
  return processes ?? Math.max(1, Math.min(cores, capacity?.slots ?? cores));
}

export const getDefaultSlots = (options: HandlerOptions): number =>
  listSources(options).reduce((sum, source) => sum + countSlots(source, options), 0);

/** Runs before any executor is created, so that a mistake leaves no thread or process behind. */
function checkHandlerOptions(options: HandlerOptions): void {
  const sources = listSources(options);
  if (options.threads !== undefined && !sources.some(runsInThreads))
    throw new TypeError(
      sources.every(runsInProcesses)
        ? 'threads: these handlers run in processes. Use the option processes'
        : 'threads: functions cannot be sent to other threads. Give handlers as the URL of their module: new URL("./handlers.js", import.meta.url)',
    );
  for (const name of ['processes', 'maxTasksPerProcess', 'python'] as const) {
    if (options[name] !== undefined && !sources.some(runsInProcesses))
      throw new TypeError(
        `${name}: no handlers run in processes. Give the URL of their file: new URL("./tasks.py", import.meta.url)`,
      );
  }

  for (const name of ['threads', 'processes', 'maxTasksPerProcess'] as const) {
    const { [name]: count = 1 } = options;
    if (!Number.isInteger(count) || count < 1)
      throw new RangeError(`${name}: expected a whole number from 1, got ${count}`);
  }

  for (const source of sources) {
    if (!(source instanceof URL)) checkHandlers(source);
  }
  if (isWindows && sources.some(runsInProcesses))
    throw Object.assign(
      new Error('handlers: on Windows, a worker runs only those of Node.js. Start it in WSL 2'),
      { code: 'invalidConfig' },
    );
}

/** `onChange` is called when the `concurrency` in `handlers` has changed. */
export function createHandlers(
  options: HandlerOptions,
  clock: Clock,
  logger: Logger,
  onChange: () => void = () => {},
): CreatedHandlers {
  const maxBlockMs = parseDurationOption('maxBlock', options.maxBlock ?? '5m');
  checkHandlerOptions(options);

  const createProcessPool = (source: URL, size: number): ProcessPool =>
    new ProcessPool({
      file: isPythonModule(source) ? source.pathname : fileURLToPath(source),
      python: isPython(source)
        ? { interpreter: options.python ?? 'python3', files: readPythonFiles() }
        : null,
      size,
      maxTasks: options.maxTasksPerProcess ?? Number.POSITIVE_INFINITY,
      isolation: options.isolation ?? null,
      onChange,
      clock,
      logger,
    });

  const create = (source: Source): CreatedHandlers => {
    if (!(source instanceof URL))
      return {
        handler: createHandlerExecutor({
          handlers: source,
          clock,
          logger,
          maxBlockMs,
          keptRuns: new KeptRuns(),
        }),
        handlers: Promise.resolve(describeHandlers(source)),
        close: () => {},
      };

    const size = countSlots(source, options);
    const pool = runsInThreads(source)
      ? new HandlerThreads({ module: source, threads: size, clock, logger })
      : createProcessPool(source, size);
    return { handler: pool, handlers: pool.handlers, close: () => pool.close() };
  };

  const sources = listSources(options);
  return sources.length === 1 ? create(sources[0] as Source) : combine(sources, create, logger);
}

/** Returns an executor that passes each task to the last source that has the task's handler. */
function combine(
  sources: readonly Source[],
  create: (source: Source) => CreatedHandlers,
  logger: Logger,
): CreatedHandlers {
  // An executor without handlers gets the tasks whose handler no source has.
  const sets = new HandlerSets(create({}).handler);
  const parts: CreatedHandlers[] = [];
  const close = () => Promise.all(parts.map((part) => part.close()));
  try {
    for (const source of sources) parts.push(create(source));
  } catch (error) {
    void close();
    throw error;
  }

  const loading = parts.map(({ handler, handlers, close }, index) =>
    handlers.then(
      (info) => ({ executor: handler, info, running: new Map(), close }),
      (cause: Error) => Promise.reject(new Error(`${sources[index]} ${cause.message}`, { cause })),
    ),
  );

  const handlers = Promise.all(loading).then((loaded): HandlerInfo => {
    for (const set of loaded) {
      const names = sets.info.names.filter((name) => set.info.names.includes(name));
      if (names.length > 0)
        logger.log('warn', 'some handlers are given twice: the later ones are used', { names });
      sets.add(set);
    }
    return {
      ...sets.info,
      extraSlots: loaded.reduce((sum, { info }) => sum + (info.extraSlots ?? 0), 0),
      // A getter, because the concurrency can change while the worker runs.
      get concurrency() {
        return sets.info.concurrency;
      },
    };
  });
  return { handler: sets, handlers, close };
}
