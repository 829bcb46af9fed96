/**
 * Prints the logs of all tasks of a workflow as one stream, with lines such as `build | done`.
 *
 * Each call of `WorkflowLogs.print` is one round. It lists the tasks, and reads what each task has
 * written since the previous round. A few logs are read ahead, but they are printed in the order of
 * the list, so that the last line of `build` comes before the first line of its dependent `test`.
 */
import type { Client } from '../../../client/client.ts';
import type { LogChunk, LogOffset, LogOptions } from '../../../client/tasks/logs.ts';
import type { WorkflowTask } from '../../../protocol/schemas/workflows.ts';
import { formatError } from '../../../terminal/exit.ts';
import { formatCount } from '../../../terminal/output.ts';
import { sanitize } from '../../../terminal/text.ts';
import type { LogGaps } from '../tasks/log-gaps.ts';
import { formatLineTime, LogLines } from '../tasks/log-lines.ts';
import type { PrintedOutput } from '../tasks/printed-output.ts';

type LogSource = Pick<Client, 'logs'> & {
  readonly workflows: { listTasks(id: string): AsyncIterable<WorkflowTask> };
};

/** How many logs are read at once, and how much of each is held in memory. */
const MAX_CONCURRENT_READS = 8;
const MAX_READ_BYTES = 1 << 20;

/** Receives the output of one task. */
export interface LogPrinter {
  push(chunk: LogChunk): void;
  /** Why a part of the output is missing. */
  notice(text: string): void;
  /** The task has ended, or nothing more will be read. */
  flush(): void;
}

export interface WorkflowLogOptions {
  /** Whether `print` is called until the workflow has ended. */
  readonly follow: boolean;
  /** `name` is the task's id without that of the workflow. */
  createPrinter(name: string, id: string): LogPrinter;
  /** Reads the output that a task has at the first `print`. Default: that of all its attempts. */
  readonly readEarlier?: (id: string) => AsyncIterable<LogChunk>;
  /** The flags --since and --timestamps. */
  readonly times?: Pick<LogOptions, 'since' | 'timestamps'>;
  /** Is told what is missing from the logs. */
  readonly gaps?: LogGaps;
  /** Counts the output of the programs and containers. */
  readonly printed?: PrintedOutput;
  readonly signal?: AbortSignal;
}

/** How far the log of a task has been read. */
interface Position {
  /** Where the next read continues. Null until a chunk has been read. */
  next: LogOffset | null;
  /** Whether the task had already started at the first call of `print`. */
  readonly hadStartedAtFirstRound: boolean;
  /** Null before the task's output is first printed, and again once the task has ended. */
  printer: LogPrinter | null;
}

interface Batch {
  readonly chunks: readonly LogChunk[];
  readonly hasMore: boolean;
  readonly error: string | null;
}

/** The id, and the values of a matrix after it: `release:test:3 (22, linux)`. */
export const formatMemberId = ({ id, matrix }: WorkflowTask): string =>
  matrix === undefined ? id : `${id} (${sanitize(Object.values(matrix).join(', '))})`;

const summarizeState = ({ state, startedAt, finishedAt }: WorkflowTask): string =>
  `${state} ${startedAt} ${finishedAt}`;
const isOnNode = ({ state }: WorkflowTask): boolean => state === 'assigned' || state === 'running';

/**
 * Prints the output of the tasks of a workflow or array, each after that of its dependencies. It
 * polls the logs in turn, so any number of running tasks needs only a few requests at once.
 */
export class WorkflowLogs {
  readonly #client: LogSource;
  readonly #id: string;
  readonly #options: WorkflowLogOptions;
  readonly #positions = new Map<string, Position>();
  /** The result of `summarizeState` for each task, as of the latest round. */
  readonly #lastStates = new Map<string, string>();
  #isFirstRound = true;

  constructor(client: LogSource, id: string, options: WorkflowLogOptions) {
    this.#client = client;
    this.#id = id;
    this.#options = options;
  }

  /**
   * Prints what is new since the last call, and returns the number of tasks that were looked at.
   * `onTask` is called before the output of an unfinished task, and after the output of a finished
   * task.
   */
  async print(onTask: (task: WorkflowTask) => void = () => {}): Promise<number> {
    const ahead: { task: WorkflowTask; batch: Promise<Batch> | null }[] = [];
    const printNext = async (): Promise<void> => {
      const { task, batch } = ahead.shift() as (typeof ahead)[number];
      if (task.finishedAt === null) onTask(task);
      if (batch !== null) await this.#printTask(task, await batch);
      if (task.finishedAt !== null) onTask(task);
    };

    let count = 0;
    for await (const task of this.#list(this.#id)) {
      count++;
      const mayHaveNewOutput = isOnNode(task) || this.#hasChangedSinceLastRound(task);
      this.#lastStates.set(task.id, summarizeState(task));

      const hasLog = task.startedAt !== null && task.hasEmptyLog !== true;
      const batch = mayHaveNewOutput && hasLog ? this.#read(task) : null;
      ahead.push({ task, batch });
      if (ahead.length >= MAX_CONCURRENT_READS) await printNext();
    }
    while (ahead.length > 0) await printNext();

    this.#isFirstRound = false;
    return count;
  }

  /** The tasks of a workflow. An array comes after its elements, if they can have new output. */
  async *#list(id: string): AsyncGenerator<WorkflowTask> {
    const unfinished = new Set<string>();
    for await (const task of this.#client.workflows.listTasks(id)) {
      if (task.isArray && this.#shouldListElements(task, unfinished)) yield* this.#list(task.id);
      // A task without a state has been purged, so nothing waits for it.
      if (task.finishedAt === null && task.state !== null) unfinished.add(task.id);
      yield task;
    }
  }

  #shouldListElements(array: WorkflowTask, unfinished: ReadonlySet<string>): boolean {
    if (array.finishedAt !== null) return this.#hasChangedSinceLastRound(array);
    // The elements are listed by a later request. An unfinished dependency may have ended by then,
    // and its last lines must come first. So the elements wait for a later round.
    return !array.dependsOn.some(({ id }) => unfinished.has(id));
  }

  #hasChangedSinceLastRound(task: WorkflowTask): boolean {
    return this.#lastStates.get(task.id) !== summarizeState(task);
  }

  #getOrCreatePosition(taskId: string): Position {
    const unread = { next: null, hadStartedAtFirstRound: this.#isFirstRound, printer: null };
    return this.#positions.getOrInsert(taskId, unread);
  }

  #openLog({ id, finishedAt }: WorkflowTask, position: Position): AsyncIterable<LogChunk> {
    const { follow, readEarlier, times, signal } = this.#options;
    const isUnread = position.next === null;
    if (isUnread && position.hadStartedAtFirstRound && readEarlier) return readEarlier(id);

    return this.#client.logs(id, {
      // An epoch identifies a run of the task. Epoch 0 comes before the first run.
      after: position.next ?? { epoch: 0, from: 0 },
      // This is the last read of an ended task, so it waits for a manager that is behind.
      follow: follow && finishedAt !== null,
      ...times,
      ...(signal && { signal }),
    });
  }

  /** Reads the next part of the task's log. Never rejects. */
  async #read(task: WorkflowTask): Promise<Batch> {
    const position = this.#getOrCreatePosition(task.id);

    const chunks: LogChunk[] = [];
    let bytes = 0;
    try {
      const log = this.#openLog(task, position);
      const counted = task.handler === null ? this.#options.printed?.count(task.id, log) : null;
      for await (const chunk of counted ?? log) {
        chunks.push(chunk);
        this.#options.gaps?.note(task.id, chunk);
        position.next = chunk.next;
        bytes += chunk.bytes.length;
        if (bytes >= MAX_READ_BYTES) return { chunks, hasMore: true, error: null };
      }
      return { chunks, hasMore: false, error: null };
    } catch (error) {
      return { chunks, hasMore: false, error: formatError(error) };
    }
  }

  async #printTask(task: WorkflowTask, first: Batch): Promise<void> {
    const position = this.#getOrCreatePosition(task.id);
    position.printer ??= this.#options.createPrinter(
      formatMemberId(task).slice(this.#id.length + 1),
      task.id,
    );
    const { printer } = position;

    // A task that keeps writing must not hold up the others. So a log is read to its end only if
    // this round may be the last one that reads it.
    const readsToEnd = !this.#options.follow || !isOnNode(task);
    for (let batch = first; ; batch = await this.#read(task)) {
      this.#options.signal?.throwIfAborted();
      for (const chunk of batch.chunks) printer.push(chunk);
      if (batch.error !== null) printer.notice(batch.error);
      if (batch.error !== null && readsToEnd) this.#options.gaps?.noteLoss();
      if (!batch.hasMore || !readsToEnd) break;
    }

    if (readsToEnd) printer.flush();
    if (task.finishedAt !== null) position.printer = null;
  }
}

/** Prints `NAME | line` to the stream that the task wrote to, and notices to stderr. */
export function createLinePrinter(
  name: string,
  write: (text: string, stream: LogChunk['stream']) => void,
): LogPrinter {
  const lines = new LogLines((stream, texts) => {
    const prefixed = texts.map(({ text, time }) => `${name} | ${formatLineTime(time)}${text}`);
    write(prefixed.join('\n'), stream);
  });

  const notices = new Set<string>();
  let last: Pick<LogChunk, 'epoch'> | null = null;
  const report = (text: string): void => write(`${name}: ${text}`, 'stderr');
  const notice = (text: string): void => {
    // Each read of the log repeats what is missing.
    if (!notices.has(text)) report(text);
    notices.add(text);
  };

  return {
    push(chunk) {
      if (chunk.missing !== null) return notice(chunk.missing);
      if (chunk.epoch !== last?.epoch || chunk.skipped > 0) lines.flush();
      for (const text of describeGaps(chunk, last)) report(text);
      lines.push(chunk);
      last = { epoch: chunk.epoch };
    },
    notice,
    flush: () => lines.flush(),
  };
}

/**
 * Returns the notices to print between the chunks `last` and `chunk`: that a new attempt has begun,
 * or that bytes are missing.
 */
export function describeGaps(chunk: LogChunk, last: Pick<LogChunk, 'epoch'> | null): string[] {
  const { attempt, epoch, nodeId, skipped } = chunk;
  const isNewAttempt = last !== null && last.epoch !== epoch && !chunk.continues;
  return [
    ...(isNewAttempt ? [`attempt ${attempt}, on ${nodeId}`] : []),
    ...(skipped > 0 ? [`${formatCount(skipped)} bytes before this are missing`] : []),
  ];
}
