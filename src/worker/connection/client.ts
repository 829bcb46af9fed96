import { LineQueue } from '../../client/lines.js';
import type { Clock } from '../../clock.js';
import type { CallPort, CallResult } from '../../protocol/transport.js';
import type { ClusterMark } from '../../protocol/timeline.js';
import type { Problem } from '../../protocol/errors.js';
import type { AnswerOf, CallInput } from '../../protocol/http.js';
import type { FromManager, FromWorker, LineRoute } from '../../protocol/worker-messages.js';
import type { LogAnswer, LogQuestion } from '../../protocol/log-schemas.js';
import type { AssignmentLine } from '../../protocol/worker-schemas.js';
import type { RouteName } from '../../protocol/routes.js';
import type { BeatOrder, LinePort } from './port.js';
import type { Order, Word } from './manager-connections.js';

type Answered = Exclude<FromManager, { readonly leader: unknown }>;
interface Waiting {
  heard(message: Answered): void;
  broken(sent: boolean, reason: string): void;
}
type Unreachable = {
  readonly kind: 'unreachable';
  readonly sent: boolean;
  readonly reason: string;
};
type Watch = Awaited<ReturnType<CallPort['watch']>>;

/**
 * The main thread's side of the lines. It matches answers to calls by their ids. Timeouts run in
 * the thread of the lines, because a handler can block this one.
 */
export class LineClient implements LinePort {
  readonly #post: (order: Order) => void;
  readonly #clock: Clock;
  readonly #onClose: () => void;
  readonly #receive: (timeoutMs: number) => readonly Word[];
  readonly #waiting = new Map<number, Waiting>();
  #finders: ((address: string | null) => void)[] = [];
  #target: string | null = null;
  #said = 'no manager was reached yet';
  #refused: Problem | null = null;
  #answer: (question: LogQuestion) => Promise<LogAnswer> = () => Promise.resolve(null);
  #lastId = 0;
  #closed = false;

  constructor(options: {
    readonly managers: readonly string[];
    readonly clock: Clock;
    readonly post: (order: Order) => void;
    readonly onClose?: () => void;
    /** Blocks until messages from the lines arrive, or for `timeoutMs`. Needed for callNow. */
    readonly receive?: (timeoutMs: number) => readonly Word[];
  }) {
    this.#post = options.post;
    this.#clock = options.clock;
    this.#onClose = options.onClose ?? (() => {});
    this.#receive = options.receive ?? (() => []);
    this.learn(options.managers);
  }

  /** Handles a message from the lines. */
  heard(word: Word): void {
    switch (word.type) {
      case 'target':
        this.#target = word.address;
        if (word.address !== null) this.#found(word.address);
        return;
      case 'text':
        // PERF: answers are parsed only here.
        this.#waiting.get(word.id)?.heard(JSON.parse(word.text) as Answered);
        return;
      case 'broken': {
        const waiting = this.#waiting.get(word.id);
        this.#waiting.delete(word.id);
        waiting?.broken(word.sent, word.reason);
        return;
      }
      case 'ask':
        void this.#answer(word.ask.log).then((log) =>
          this.#post({ type: 'tell', address: word.address, told: { told: word.ask.ask, log } }),
        );
        return;
      case 'summary':
        this.#said = word.text;
        this.#refused = word.refusal;
        // The worker can choose another name at once.
        if (word.refusal?.code === 'nodeTaken') this.#found(null);
    }
  }

  find(timeoutMs: number): Promise<string | null> {
    if (this.#closed || this.#target !== null)
      return Promise.resolve(this.#closed ? null : this.#target);
    return new Promise((resolve) => {
      const done = (address: string | null): void => {
        timer.cancel();
        resolve(address);
      };
      const timer = this.#clock.after(timeoutMs, () => {
        this.#finders = this.#finders.filter((each) => each !== done);
        resolve(null);
      });
      this.#finders.push(done);
    });
  }

  failed(address: string, said: string): void {
    // find() must not return this manager again before the lines have chosen anew.
    if (this.#target === address) this.#target = null;
    this.#post({ type: 'failed', address, said });
  }

  learn(addresses: readonly string[], cluster: ClusterMark | null = null): void {
    this.#post({ type: 'learn', addresses, cluster });
  }

  beat(to: BeatOrder | null): void {
    this.#post({ type: 'beat', to });
  }

  onLog(answer: (question: LogQuestion) => Promise<LogAnswer>): void {
    this.#answer = answer;
  }

  summary(): string {
    return this.#said;
  }

  refusal(): Problem | null {
    return this.#refused;
  }

  call<Name extends RouteName>(
    address: string,
    route: Name,
    input: CallInput<Name>,
    options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
  ): Promise<CallResult<Name>> {
    return new Promise((resolve) => {
      const { signal } = options;
      if (this.#closed || signal?.aborted === true) {
        resolve(unreachable(false, this.#closed ? 'closed' : 'aborted'));
        return;
      }
      const id = ++this.#lastId;
      const settle = (result: CallResult<Name>): void => {
        this.#waiting.delete(id);
        signal?.removeEventListener('abort', aborted);
        resolve(result);
      };
      const aborted = (): void => {
        this.#post({ type: 'forget', address, id });
        settle(unreachable(true, 'aborted'));
      };
      this.#waiting.set(id, {
        heard: (message) => {
          if ('answer' in message) settle({ kind: 'ok', answer: message.answer as AnswerOf<Name> });
          else if ('problem' in message) settle({ kind: 'refused', problem: message.problem });
        },
        broken: (sent, reason) => settle(unreachable(sent, reason)),
      });
      signal?.addEventListener('abort', aborted);
      this.#send(
        address,
        { id, call: route as LineRoute, input: input as CallInput<LineRoute> },
        options.timeoutMs,
      );
    });
  }

  callNow<Name extends RouteName>(
    address: string,
    route: Name,
    inputs: readonly CallInput<Name>[],
    timeoutMs: number,
  ): AnswerOf<Name>[] {
    const unanswered = new Set<number>();
    const answers: AnswerOf<Name>[] = [];
    for (const input of inputs) {
      const id = ++this.#lastId;
      const done = (): void => {
        unanswered.delete(id);
      };
      unanswered.add(id);
      const heard = (message: Answered): void => {
        done();
        if ('answer' in message) answers.push(message.answer as AnswerOf<Name>);
      };
      this.#waiting.set(id, { heard, broken: done });
      this.#send(
        address,
        { id, call: route as LineRoute, input: input as CallInput<LineRoute> },
        timeoutMs,
      );
    }
    const untilMs = this.#clock.nowMs() + timeoutMs;
    for (
      let leftMs = timeoutMs;
      unanswered.size > 0 && leftMs > 0;
      leftMs = untilMs - this.#clock.nowMs()
    )
      for (const word of this.#receive(leftMs)) this.heard(word);
    return answers;
  }

  watch(
    address: string,
    input: CallInput<'watchAssignments'>,
    options: { readonly silenceMs: number; readonly signal: AbortSignal },
  ): Promise<Watch> {
    return new Promise((resolve) => {
      const { signal } = options;
      if (this.#closed || signal.aborted) {
        resolve(unreachable(false, this.#closed ? 'closed' : 'aborted'));
        return;
      }
      const id = ++this.#lastId;
      const leave = (): void => {
        if (!this.#waiting.has(id)) return;
        this.#post({ type: 'forget', address, id });
        over('aborted');
      };
      const lines = new LineQueue<AssignmentLine>({
        onFull: () => {},
        onDrained: () => {},
        onLeft: leave,
      });
      const over = (reason: string, sent = true): void => {
        this.#waiting.delete(id);
        signal.removeEventListener('abort', leave);
        lines.end();
        resolve(unreachable(sent, reason));
      };
      this.#waiting.set(id, {
        heard: (message) => {
          if ('line' in message) lines.push(message.line);
          else if ('answer' in message) resolve({ kind: 'ok', lines });
          else {
            if ('problem' in message)
              resolve({ kind: 'refused', problem: message.problem as Problem });
            over('ended');
          }
        },
        broken: (sent, reason) => over(reason, sent),
      });
      signal.addEventListener('abort', leave);
      this.#send(address, { id, call: 'watchAssignments', input }, options.silenceMs);
    });
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    for (const waiting of [...this.#waiting.values()]) waiting.broken(true, 'closed');
    for (const done of this.#finders.splice(0)) done(null);
    this.#post({ type: 'close' });
    this.#onClose();
  }

  #send(
    address: string,
    message: Extract<FromWorker, { readonly id: number }>,
    timeoutMs: number,
  ): void {
    this.#post({
      type: 'send',
      address,
      id: message.id,
      text: JSON.stringify(message),
      timeoutMs,
      stream: message.call === 'watchAssignments',
    });
  }

  #found(address: string | null): void {
    for (const done of this.#finders.splice(0)) done(address);
  }
}

const unreachable = (sent: boolean, reason: string): Unreachable => ({
  kind: 'unreachable',
  sent,
  reason,
});
