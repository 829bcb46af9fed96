/** The handlers of the demo. They wait instead of computing, and reach nothing beyond loopback. */
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { createServer, STATUS_CODES } from 'node:http';
import type { AddressInfo } from 'node:net';
import { devNull } from 'node:os';
import { setTimeout as pause } from 'node:timers/promises';
import type { HandlerContext } from '../../../protocol/handlers.ts';

/** An unassigned port, so connections are refused. */
const CRM_URL = 'http://127.0.0.1:4/contacts';
/** On Linux, every write to it fails with ENOSPC. */
const FULL_DEVICE = '/dev/full';

class SmtpError extends Error {
  override name = 'SmtpError';
  readonly code = 'EENVELOPE';
  readonly nonRetryable = true;
}

class HttpError extends Error {
  override name = 'HttpError';
  readonly status: number;
  readonly nonRetryable: boolean;

  constructor({ status, statusText }: Response) {
    super(`Request failed with status ${status} ${statusText}`);
    this.status = status;
    this.nonRetryable = status === 401 || status === 404;
  }
}

/** The URL of the server that receives the webhooks. The first webhook starts that server. */
let receiver: Promise<string> | null = null;

/** Starts the customers' end of the webhooks, which responds to `/404` with that status. */
async function startReceiver(): Promise<string> {
  const server = createServer((request, response) => {
    const status = Number(request.url?.slice(1));
    response.writeHead(status in STATUS_CODES ? status : 400).end();
  });
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function writeScratchFile(isDiskFull: boolean): Promise<void> {
  if (isDiskFull && !existsSync(FULL_DEVICE))
    throw Object.assign(new Error('ENOSPC: no space left on device, write'), { code: 'ENOSPC' });
  await writeFile(isDiskFull ? FULL_DEVICE : devNull, 'pixels');
}

/** Takes `ms` in all, and reports each phase. */
async function work(
  phases: readonly string[],
  ms: number,
  { signal, progress, log }: HandlerContext,
): Promise<void> {
  for (const [index, phase] of phases.entries()) {
    log(phase);
    progress(index / phases.length, phase);
    await pause(ms / phases.length, undefined, { signal });
  }
}

export const createHandlers = ({ isDiskFull }: { readonly isDiskFull: boolean }) => ({
  async sendEmail({ to }: { to: string; template: string }, { signal, epoch }: HandlerContext) {
    await pause(200, undefined, { signal });
    if (to.endsWith('@old.example')) throw new SmtpError(`550 mailbox ${to} does not exist`);
    return { accepted: [to], messageId: `<${epoch}@shop.example>` };
  },

  async resizeImage(
    { path, widths, ms }: { path: string; widths: number[]; ms: number },
    context: HandlerContext,
  ) {
    context.log(`downloading ${path}`);
    await writeScratchFile(isDiskFull);
    await work(
      widths.map((width) => `resizing to ${width} px`),
      ms,
      context,
    );
    return { files: widths.map((width) => ({ width, path: `${width}/${path}` })) };
  },

  async renderReport({ report }: { report: string }, context: HandlerContext) {
    await writeScratchFile(isDiskFull);
    await work(['querying', 'drawing charts', 'writing the PDF'], 3000, context);
    return { path: `reports/${report}.pdf` };
  },

  async chargeInvoice({ invoice, cents }: { invoice: string; cents: number }) {
    return { invoice, chargedCents: cents };
  },

  async deliverWebhook(
    { event, respondWith }: { event: string; respondWith: number },
    { signal, log }: HandlerContext,
  ) {
    receiver ??= startReceiver();
    log(`posting ${event}`);
    const response = await fetch(`${await receiver}/${respondWith}`, { method: 'POST', signal });
    await response.arrayBuffer();
    if (!response.ok) throw new HttpError(response);
    return { status: response.status };
  },

  async syncCrm(_: unknown, { signal, log }: HandlerContext) {
    log(`fetching ${CRM_URL}`);
    return { status: (await fetch(CRM_URL, { signal })).status };
  },

  async importRow(
    { ms, brokenRows }: { ms: number; brokenRows: number[] },
    { arrayIndex, signal }: HandlerContext,
  ) {
    await pause(ms, undefined, { signal });
    // The decimal comma of a broken row makes JSON.parse throw a real SyntaxError.
    const isBroken = brokenRows.includes(arrayIndex ?? 0);
    return JSON.parse(`{"row":${arrayIndex},"price":${isBroken ? '19,90' : '19.90'}}`) as unknown;
  },

  async runScript({ script, ms }: { script: string; ms: number }, context: HandlerContext) {
    await work([`starting ${script}`, `running ${script}`], ms, context);
    if (script === 'migrate')
      throw Object.assign(
        new Error('column "currency" of relation "orders" contains null values'),
        {
          name: 'DatabaseError',
          code: '23502',
          nonRetryable: true,
        },
      );
    return { script };
  },

  async fulfilOrder(
    { order, cents }: { order: string; cents: number },
    { step, sleep, runChildren, waitForSignal, log }: HandlerContext,
  ) {
    await step('reserve stock', () => pause(800, { warehouse: 'Leipzig' }));
    await step('charge card', async ({ attempt }) => {
      log(`charging ${cents} cents`);
      await pause(400);
      if (attempt > 1) return { chargedCents: cents };
      throw new HttpError(new Response(null, { status: 503, statusText: 'Service Unavailable' }));
    });

    const labels = [1, 2].map((parcel) => ({ script: `label ${parcel}`, ms: 1200 }));
    await runChildren(
      'print labels',
      labels.map((input) => ({ name: 'runScript', input, queue: 'default' })),
    );

    log('waiting for the warehouse');
    const parcel = await waitForSignal('packed', { timeout: '2d' });
    await step('ship', () => pause(600, { tracking: `DE-${order}` }));
    await sleep('delivery', '3d');
    await step('ask for a review', () => pause(200));
    return { order, parcel };
  },

  async heartbeat() {
    return { ok: true };
  },
});
