import { request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest, type RequestOptions } from 'node:https';
import { buffer } from 'node:stream/consumers';
import { createTrust } from '../../../src/client/access/trust.ts';
import { bearer } from '../../../src/protocol/token.ts';
import type { LocalCluster } from '../local-cluster.ts';

export type Credentials = LocalCluster['credentials'];
export type FetchOptions = Pick<RequestOptions, 'method' | 'headers'> & { readonly body?: string };

/**
 * Like `fetch`, but sends the token, and trusts the CA that the token names. Resolves when the
 * whole response has arrived.
 */
export async function fetchWith(
  { token }: Credentials,
  url: string,
  { method, headers, body }: FetchOptions = {},
): Promise<Response> {
  const { origin, protocol } = new URL(url);
  const [request, tls] =
    protocol === 'https:'
      ? [httpsRequest, (await createTrust(token)(origin)) as object]
      : [httpRequest, {}];
  const options = {
    ...tls,
    method,
    agent: false,
    headers: { ...(token === undefined ? {} : { authorization: bearer(token) }), ...headers },
  };

  const response = await new Promise<IncomingMessage>((resolve, reject) =>
    request(url, options as RequestOptions, resolve)
      .on('error', reject)
      .end(body),
  );
  const bytes = await buffer(response);
  return new Response(bytes.length === 0 ? null : bytes, {
    status: response.statusCode ?? 500,
    headers: response.headers as Record<string, string>,
  });
}
