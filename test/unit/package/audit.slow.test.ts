/** Runs the audit against a fake npm registry, which records the request and reports an advisory. */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { gunzipSync } from 'node:zlib';
import { readComponents } from '../../../src/build/packages.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.test(
  'npm asks about exactly the packages of the SBOM, and an advisory fails the audit',
  async (t) => {
    let asked: Record<string, string[]> = {};
    const advisory = {
      id: 1,
      title: 'An invented advisory',
      severity: 'high',
      vulnerable_versions: '*',
    };
    const registry = createServer(async (request, response) => {
      if (request.method !== 'POST') return response.end('{"name":"preact","versions":{}}');
      asked = JSON.parse(String(gunzipSync(await buffer(request))));
      return response.end(JSON.stringify({ preact: [advisory] }));
    }).listen(0, '127.0.0.1');
    t.teardown(() => registry.close());
    await once(registry, 'listening');

    const audit = promisify(execFile)(process.execPath, [
      join(packageRoot(), 'src/build/audit.ts'),
      `--registry=http://127.0.0.1:${(registry.address() as AddressInfo).port}`,
      ...['--noproxy=127.0.0.1', '--cache=.cache', '--no-update-notifier'],
    ]);

    t.match(await audit.catch((error) => error), {
      code: 1,
      stdout: /preact.*An invented advisory/s,
    });
    t.strictSame(
      Object.entries(asked)
        .flatMap(([name, versions]) => versions.map((version) => `${name}@${version}`))
        .sort(),
      [...new Set(readComponents().map(({ name, version }) => `${name}@${version}`))].sort(),
    );
  },
);
