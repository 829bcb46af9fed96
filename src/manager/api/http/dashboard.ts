import { createHash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import type { FastifyInstance, FastifyReply } from 'fastify';
import { PAGE_ASSETS, PAGES } from '../../../protocol/dashboard-pages.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import { packageRoot } from '../../../shared/package.ts';

const PAGE_PATHS = PAGES.flatMap(({ path, detail }) =>
  detail ? [`/${path}`, `/${path}/:id`] : [`/${path}`],
);

export const DASHBOARD_FILES: {
  readonly [path: string]: { readonly file: string; readonly type: string };
} = {
  ...Object.fromEntries(
    PAGE_PATHS.map((path) => [path, { file: 'index.html', type: 'text/html; charset=utf-8' }]),
  ),
  ...Object.fromEntries(
    Object.entries(PAGE_ASSETS).map(([file, type]) => [`/${file}`, { file, type }]),
  ),
};

/** The page can run only its own script, and connect only to its own manager. */
const HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  // The browser must revalidate each time, so that it has the new page after an upgrade.
  'cache-control': 'no-cache',
};

interface Asset {
  readonly plain: Buffer;
  readonly zipped: Buffer;
  readonly etag: string;
}

/** Serves the files of the dashboard. Each is read at its first request, and stays in memory. */
export function registerDashboard(app: FastifyInstance, count: (status: number) => void): void {
  const cache = new Map<string, Asset>();
  const loadAsset = (file: string): Asset =>
    cache.getOrInsertComputed(file, () => {
      const plain = readAsset(file);
      const hash = createHash('sha256').update(plain).digest('base64url');
      return { plain, zipped: gzipSync(plain), etag: `"${hash.slice(0, 22)}"` };
    });

  for (const [url, { file, type }] of Object.entries(DASHBOARD_FILES)) {
    app.route({
      method: ['GET', 'HEAD'],
      url,
      // `name` is the route's label in the metrics, and `need` is the role that it requires.
      config: { name: 'other', need: 'anybody' } as object,
      handler: async (request, reply) => {
        const { plain, zipped, etag } = loadAsset(file);
        const isUnchanged = request.headers['if-none-match'] === etag;
        count(200);
        reply.headers({ ...HEADERS, 'content-type': type, etag, vary: 'accept-encoding' });
        if (isUnchanged) return reply.code(304).send();
        if (request.headers['accept-encoding']?.includes('gzip') !== true) return reply.send(plain);
        return reply.header('content-encoding', 'gzip').send(zipped);
      },
    });
  }
}

/** Sends the page for an address that does not exist, so that the page can say so. */
export function sendNotFoundPage(reply: FastifyReply): void {
  const page = readAsset('index.html');
  const headers = { ...HEADERS, 'content-type': 'text/html; charset=utf-8' };
  void reply.code(404).headers(headers).send(page);
}

const locateAsset = (file: string): string => join(packageRoot(), 'dist/src/dashboard', file);

/** False in a clone that runs its sources, until `make build` has run. */
export const isDashboardBuilt = (): boolean => existsSync(locateAsset('index.html'));

/** Reads a file of the build of src/dashboard. */
function readAsset(file: string): Buffer {
  try {
    return readFileSync(locateAsset(file));
  } catch (error) {
    throw new QuorateError(
      'routeNotFound',
      `this manager was built without its dashboard (${(error as Error).message}): run make build`,
    );
  }
}
