/** The payment API and the mail server that the bookshop uses. Each records what it gets. */
import { randomUUID } from 'node:crypto';
import { createServer as createHttpServer } from 'node:http';
import { createServer } from 'node:net';
import { createInterface } from 'node:readline';
import { json } from 'node:stream/consumers';
import { sleep, systemClock } from '../../../src/shared/clock.ts';

export const DECLINED_CARD = 'declined';
/** A payment takes this long, so that a kill often comes between a charge and its response. */
const PAYMENT_MS = 300;

export class PaymentApi {
  readonly key = randomUUID();
  /** The id of the order of each charge. */
  readonly ledger: string[] = [];
  /** The id of the order of each request that was not charged, because its key was known. */
  readonly recognized: string[] = [];
  /** While it is `failing`, it charges, but responds with an error. */
  state: 'up' | 'failing' | 'down' = 'up';
  readonly #idempotencyKeys = new Set<unknown>();

  constructor(host: string) {
    createHttpServer(async (request, response) => {
      const { authorization, 'idempotency-key': idempotencyKey = randomUUID() } = request.headers;
      const body = await json(request).catch(() => null);
      const status =
        authorization === `Bearer ${this.key}` && body !== null
          ? this.#charge(body as { reference: string; card: string }, idempotencyKey)
          : 400;
      await sleep(systemClock, PAYMENT_MS);
      response.writeHead(status).end();
    })
      .listen(80, host)
      .unref();
  }

  #charge({ reference, card }: { reference: string; card: string }, key: unknown): number {
    if (this.state === 'down') return 503;
    if (card === DECLINED_CARD) return 402;
    (this.#idempotencyKeys.has(key) ? this.recognized : this.ledger).push(reference);
    this.#idempotencyKeys.add(key);
    return this.state === 'failing' ? 504 : 201;
  }
}

export interface Mail {
  readonly subject: string;
  readonly recipient: string;
}

/** The part of SMTP (RFC 5321) that Django needs. */
export class MailServer {
  /** Has an entry for each copy of a mail after the first copy. */
  readonly repeats: Mail[] = [];
  readonly #arrivals = new Map<string, Map<string, number>>();

  constructor(host: string) {
    createServer({ noDelay: true }, (socket) => {
      let [recipient, subject, isInData] = ['', '', false];
      // A sender whose machine has died never closes its connection.
      socket.unref().write('220 ready\r\n');
      const lines = createInterface({ input: socket, crlfDelay: Number.POSITIVE_INFINITY });
      // A killed sender resets its connection.
      for (const each of [socket, lines]) each.on('error', () => {});
      lines.on('line', (line) => {
        if (isInData && line !== '.') {
          subject = /^Subject: (.*)/.exec(line)?.[1] ?? subject;
          return;
        }

        if (isInData) this.#store(subject, recipient);
        recipient = /^rcpt to:<(.*)>/i.exec(line)?.[1] ?? recipient;
        isInData = /^data$/i.test(line);
        if (isInData) socket.write('354 ok\r\n');
        else socket.write(/^quit$/i.test(line) ? '221 ok\r\n' : '250 ok\r\n');
      });
    })
      .listen(25, host)
      .unref();
  }

  /** When each recipient first got a mail with this subject, in the order of arrival. */
  getArrivals(subject: string): Map<string, number> {
    const arrivals = this.#arrivals.get(subject) ?? new Map<string, number>();
    this.#arrivals.set(subject, arrivals);
    return arrivals;
  }

  #store(subject: string, recipient: string): void {
    const arrivals = this.getArrivals(subject);
    if (arrivals.has(recipient)) this.repeats.push({ subject, recipient });
    else arrivals.set(recipient, performance.now());
  }
}
