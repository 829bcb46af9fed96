/**
 * Makes numbered releases of examples/shop, each in a folder of its own. A release differs from the
 * example in the ways that make a deploy hard, and that let a test see which code has run:
 *
 * - The worker has no `dependsOn`, and has a handler that runs until the test lets it end.
 * - The migration refuses a newer schema, as many tools for migrations do.
 * - The API serves a page, whose script has another name in each release.
 * - A schedule runs every second. It writes to a journal, as do the API and the worker.
 */

import { chmodSync, cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { BLOCKS } from '../../support/e2e/pages.ts';
import { EXAMPLE, ROOT } from './shop.ts';

export const JOURNAL = `${ROOT}/journal`;
/** The long job ends when this file exists. */
export const JOB_END = `${ROOT}/job-end`;
/** A worker with the fault `crash` stays in its start until this file exists. */
export const CRASH_TRIGGER = `${ROOT}/crash`;
/** While this file exists, the API of that release fails its health check. */
export const toSickFile = (release: number): string => `${ROOT}/sick-${release}`;

export function createJournal(): void {
  writeFileSync(JOURNAL, '');
  chmodSync(JOURNAL, 0o666);
}

/** What has started so far, in lines such as `api 2`, `worker 2` and `schedule 2`. */
export const readJournal = (): string[] => readFileSync(JOURNAL, 'utf8').match(/.+/g) ?? [];

/** The YAML file under a heading of the guide. */
export function readRecipe(title: string): string {
  const block = BLOCKS.find(
    ({ page, heading, language }) =>
      page === 'docs/guides/deploying.md' && heading === title && language === 'yaml',
  );
  if (block === undefined) throw new Error(`the guide has no file under "${title}"`);
  return block.text;
}

export interface ReleaseOptions {
  readonly fault?: 'migration' | 'crash';
  /** Replaces the update settings of the API. */
  readonly update?: object;
}

/** Copies the example to the folder of a release. `edit` changes a file in that folder. */
export function copyExample(release: number) {
  const folder = `${ROOT}/releases/${release}`;
  cpSync(EXAMPLE, folder, { recursive: true });
  symlinkSync(`${ROOT}/shop/node_modules`, join(folder, 'node_modules'));
  const edit = (name: string, change: (text: string) => string): void =>
    writeFileSync(join(folder, name), change(readFileSync(join(folder, name), 'utf8')));
  return { folder, edit };
}

/** Installs a release, and returns the path of the file that deploys it. */
export function writeRelease(release: number, { fault, update }: ReleaseOptions = {}): string {
  const { folder, edit } = copyExample(release);

  edit('api.mjs', (text) => toPreamble(`api ${release}`) + withPage(text, release));
  edit('handlers.mjs', (text) => {
    const crash = `await untilExists('${CRASH_TRIGGER}'); throw new Error('MAIL_URL is not set');\n`;
    const handlers = text.replace(
      'export default {',
      `$& longJob: () => untilExists('${JOB_END}').then(() => ${release}),`,
    );
    return toPreamble(`worker ${release}`) + (fault === 'crash' ? crash : '') + handlers;
  });
  edit('schema.sql', (text) => {
    const mistake = fault === 'migration' ? 'select * from missing;' : '';
    return text + toVersionCheck(release) + mistake;
  });

  edit('shop.yaml', (text) => {
    const file = parse(text.replaceAll('/srv/shop/', `${folder}/`));
    const { api, receipts } = file.services;
    api.route.sticky = true;
    api.update = update ?? api.update;
    receipts.dependsOn = undefined;
    receipts.stopTimeout = '1h';
    // Without a check, a worker that is waiting for its crash would count as healthy.
    if (fault === 'crash') {
      receipts.healthCheck = { run: ['false'] };
      receipts.update = { healthyDeadline: '5m' };
    }

    const run = ['sh', '-c', `echo schedule ${release} >> ${JOURNAL}`];
    return JSON.stringify({ ...file, schedules: { report: { every: '1s', task: { run } } } });
  });
  return join(folder, 'shop.yaml');
}

const toPreamble = (name: string): string => `
import { appendFileSync, existsSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
const untilExists = async (path) => { while (!existsSync(path)) await setTimeout(200); };
appendFileSync('${JOURNAL}', '${name}\\n');
`;

/** The body of each response is the release. The example responds with 404 to any other script. */
const withPage = (api: string, release: number): string =>
  api.replace(
    'createServer(async (request, response) => {',
    `$&
    if (existsSync('${toSickFile(release)}')) return response.writeHead(500).end();
    if (['/orders/index.html', '/orders/app.${release}.js'].includes(request.url))
      return response.end('${release}');`,
  );

const toVersionCheck = (release: number): string => `
create table if not exists migrations (id serial, release integer);
do 'begin assert not exists (select from migrations where release > ${release}), ''the schema is newer''; end';
insert into migrations (release) values (${release});
`;
