import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../../test/support/package-root.ts';
import { type Started, start } from '../../test/support/processes.ts';

/**
 * Starts one process of nginx with the block of docs/operations/setup.md, without TLS, and with
 * Debian's 768 connections. `accessLog` is a file in `directory`, or `off`.
 */
export function startNginx(
  directory: string,
  port: number,
  upstreams: readonly number[],
  accessLog = 'off',
): Started {
  const guide = readFileSync(join(packageRoot(), 'docs/operations/setup.md'), 'utf8');
  const block = (/# nginx\.conf[^`]+/.exec(guide)?.[0] ?? '')
    .replace('443 ssl', `127.0.0.1:${port}`)
    .replace(/ssl_.*/g, '')
    .replace(/10\.0\.0\.(\d):8080/g, (_, id) => `127.0.0.1:${upstreams[id - 1]}`);
  writeFileSync(
    join(directory, 'nginx.conf'),
    `daemon off; master_process off; pid pid; events { worker_connections 768; }
    http { access_log ${accessLog}; client_body_temp_path body; proxy_temp_path proxy; ${block} }`,
  );
  return start('nginx', ['-p', directory, '-c', 'nginx.conf', '-e', 'stderr']);
}
