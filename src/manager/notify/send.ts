import type { IncomingMessage } from 'node:http';
import type { ChannelTarget } from '../../model/channel.ts';
import type { OutgoingRequest } from './formats.ts';

export interface Response {
  readonly status: number;
  /** The `Retry-After` header, or null. */
  readonly retryAfter: string | null;
  /** The beginning of the body, only for a heartbeat. It may repeat the URL, so never show it. */
  readonly bodyStart?: string;
}

/**
 * The port through which messages leave the manager. It makes one request, and does not wait for
 * a long body. It must end when `signal` is aborted. The message of a rejection may
 * contain parts of the URL, so callers must use only its `code`.
 */
export type Send = (
  target: ChannelTarget,
  request: OutgoingRequest,
  signal: AbortSignal,
) => Promise<Response>;

/**
 * If a host has several addresses, Node.js abandons each address but the last after 250 ms. A
 * distant receiver whose last address is an unreachable IPv6 address would then never get a message
 * (https://github.com/nodejs/node/issues/54359).
 */
const CONNECT_ATTEMPT_MS = 2000;
const BODY_START_CHARS = 16;

/** Follows no redirect, because a redirect could lead the authorization header to another host. */
export const createHttpSend =
  (version: string): Send =>
  async (
    { url, authorization },
    { method, headers, body, query = {}, formatUserAgent },
    signal,
  ) => {
    const address = new URL(url);
    for (const [name, value] of Object.entries(query)) address.searchParams.set(name, value);

    const { request } = await (address.protocol === 'https:'
      ? import('node:https')
      : import('node:http'));
    const options = {
      method,
      signal,
      // Messages are rare, so each gets a connection of its own, which cannot have gone stale.
      agent: false,
      autoSelectFamilyAttemptTimeout: CONNECT_ATTEMPT_MS,
      headers: {
        ...headers,
        'user-agent': formatUserAgent?.(version) ?? `Quorate/${version}`,
        ...(authorization !== null && { authorization }),
      },
    };

    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request(address, options, resolve).on('error', reject).end(body);
    });
    const bodyStart = method === 'GET' ? await readStart(response) : '';
    response.destroy();
    return {
      status: response.statusCode ?? 0,
      retryAfter: response.headers['retry-after'] ?? null,
      bodyStart,
    };
  };

/** A body may be endless or break off. The status then decides alone, so this never rejects. */
async function readStart(response: IncomingMessage): Promise<string> {
  let text = '';
  try {
    for await (const chunk of response.setEncoding('utf8')) {
      text += chunk;
      if (text.length >= BODY_START_CHARS) break;
    }
  } catch {
    // The text that has arrived is all there is.
  }
  return text;
}
