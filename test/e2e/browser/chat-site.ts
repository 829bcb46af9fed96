/** What surrounds the chat of examples/ai-agent in a test: the API of a model, nginx, and a user. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import type { Browser, Page } from 'playwright-core';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';
import { openPage } from './browser.ts';

export const NO_NGINX =
  spawnSync('nginx', ['-v']).error !== undefined && 'NOT CHECKED: nginx is not installed';

interface Message {
  readonly role: string;
  readonly content: string;
  readonly tool_calls?: unknown[];
}

/** One request for a chat completion in OpenAI's format, to which the test writes the response. */
class ModelCall {
  readonly messages: Message[];
  readonly response: ServerResponse;

  constructor(messages: Message[], response: ServerResponse) {
    this.messages = messages;
    this.response = response;
  }

  write(content: string): void {
    this.#send({ delta: { content } });
  }

  finish(content: string): void {
    this.#send({ delta: { content }, finish_reason: 'stop' });
    this.response.end('data: [DONE]\n\n');
  }

  askForRefund(): void {
    const refund = { name: 'refund', arguments: '{"order":42,"euros":49}' };
    const delta = {
      content: 'I will refund it.',
      tool_calls: [{ index: 0, id: 'call', function: refund }],
    };
    this.#send({ delta, finish_reason: 'tool_calls' });
    this.response.end('data: [DONE]\n\n');
  }

  fail(): void {
    this.response.writeHead(500).end('{"error":{"message":"internal details"}}');
  }

  #send(choice: object): void {
    if (!this.response.headersSent) this.response.setHeader('content-type', 'text/event-stream');
    this.response.write(`data: ${JSON.stringify({ choices: [choice] })}\n\n`);
  }
}

/** Starts the API of a model. It never responds to a GET, which shows when a proxy gives up. */
export async function startModelApi(t: Test) {
  const calls: ModelCall[] = [];
  const server = createServer(async (request, response) => {
    if (request.method === 'GET') return;
    const { messages } = (await json(request)) as { messages: Message[] };
    calls.push(new ModelCall(messages, response));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());

  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    nextCall: () => waitFor('a call of the model', () => calls.shift()),
    countUnexpectedCalls: () => calls.length,
  };
}

/** Starts nginx with its default settings and these `location` blocks, and returns its address. */
export async function startNginx(t: Test, locations: string, upstreams = ''): Promise<string> {
  const folder = temporary(t);
  const port = await freePort(new Set(), null);
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
    (name) => `${name}_temp_path ${name};`,
  );
  writeFileSync(
    join(folder, 'nginx.conf'),
    `daemon off; master_process off; pid pid; error_log stderr crit; events {}
    http { access_log off; ${paths.join(' ')} ${upstreams} server { listen 127.0.0.1:${port}; ${locations} } }`,
  );

  const nginx = spawn('nginx', ['-p', folder, '-c', 'nginx.conf', '-e', 'stderr'], {
    stdio: 'inherit',
  });
  t.teardown(() => void nginx.kill('SIGKILL'));

  const url = `http://127.0.0.1:${port}`;
  await waitFor('nginx', () => fetch(url).catch(() => null));
  return url;
}

/** A user with a browser of their own. */
export class Visitor {
  readonly page: Page;
  /** The responses to the page's requests to resume an answer. */
  readonly resumeStatuses: number[] = [];

  private constructor(page: Page) {
    this.page = page;
    page.setDefaultTimeout(120_000);
    page.on('response', (response) => {
      if (response.url().endsWith('/stream')) this.resumeStatuses.push(response.status());
    });
  }

  static async open(t: Test, browser: Browser, url: string): Promise<Visitor> {
    const { page, wrong } = await openPage(browser, url);
    t.teardown(async () => {
      await page.context().close();
      if (wrong.length > 0) throw new Error(`the page had errors: ${wrong.join('\n')}`);
    });
    return new Visitor(page);
  }

  async ask(question = 'Where is order 42?'): Promise<void> {
    await this.page.getByLabel('Question').fill(question);
    await this.click('Send');
  }

  click(name: string): Promise<void> {
    return this.page.getByRole('button', { name }).click();
  }

  see(text: string): Promise<void> {
    return this.page.getByText(text).waitFor();
  }

  /** Waits until the last answer has this state, and returns the paragraphs of all answers. */
  async readAnswers(state = 'succeeded'): Promise<string[]> {
    await this.page.locator(`article:last-of-type[data-state=${state}]`).waitFor();
    return this.page.locator('.assistant p').allTextContents();
  }
}
