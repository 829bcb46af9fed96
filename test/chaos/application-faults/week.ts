/** The week of the seed in the first argument. main.ts runs it in namespaces of its own. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { findLeftovers, judge } from '../../support/bookshop/verdict.ts';
import { Visitors } from '../../support/bookshop/visitors.ts';
import { packageRoot } from '../../support/package-root.ts';
import { ADDRESSES, OUTSIDE } from './cluster.ts';
import { runEpisodes } from './episodes.ts';
import { planWeek, READERS } from './plan.ts';
import { formatWeek, log } from './report.ts';
import { Site } from './site.ts';

const seed = Number(process.argv[2]);
/** `TROUBLES=reboot,deploy` leaves the others out, to look into a fault. */
const chosen = process.env['TROUBLES']?.split(',');

async function isGoodWeek(site: Site): Promise<boolean> {
  await site.start();
  log('the site serves');

  const visitors = new Visitors((path, form) => site.browse(path, form));
  const plan = planWeek(seed).filter(({ name }) => chosen?.includes(name) ?? true);
  const episodes = await runEpisodes(site, visitors, seed, plan);
  await visitors.stop();

  const [backup] = await Promise.all([site.tryBackup(), site.settle()]);
  const orders = await site.readFinalOrders(visitors.ended);
  const ending = await site.readEnding((each) =>
    Object.values(findLeftovers(each, episodes)).every((cases) => cases.length === 0),
  );
  const evidence = {
    episodes,
    visits: visitors.ended,
    orders,
    ending,
    statuses: site.statuses,
    mailTasks: await site.readMailTasks(visitors.ended),
    repeatedMails: site.mailServer.repeats,
    ledger: site.payments.ledger,
    ...site.mails,
    backup,
    crashes: site.cluster.listCrashes(),
  };

  const faults = judge(evidence);
  for (const line of formatWeek(evidence, faults)) console.log(`  ${line}`);
  return Object.keys(faults).length === 0;
}

/** Keeps the logs, and what the cluster says of itself. */
async function keepRecords({ cluster }: Site): Promise<void> {
  const folder = join(packageRoot(), `.out/week-${seed}`);
  mkdirSync(folder, { recursive: true });
  const views = [
    'status',
    'nodes',
    'failures',
    'events',
    'tasks --state pending',
    'tasks --state failed',
  ];
  const services = ['db', 'web', 'mails', 'orders'].flatMap((name) => [
    `services ${name}`,
    `services logs ${name}`,
  ]);

  const script = [
    'set +e',
    ...ADDRESSES.map((on) => `tail -n +1 ../../${on}/home/*.log > '${folder}/${on}.log'`),
    ...[...views, ...services].map(
      (view) =>
        `quorate ${view} --request-timeout 3s > '${folder}/${view.replace(/\W+/g, '-')}.log' 2>&1`,
    ),
    'true',
  ];
  await cluster.run(script.join('\n'));
  console.log(`The logs are in ${folder}`);
}

console.log(`the week of seed ${seed}, with ${READERS} readers`);
writeFileSync(
  '/run/hosts',
  `127.0.0.1 localhost ${hostname()}\n${OUTSIDE} mail.example pay.example\n`,
);
execFileSync('mount', ['--bind', '/run/hosts', '/etc/hosts']);

const site = new Site();
const isGood = await isGoodWeek(site).catch((error: Error) => {
  console.log(`  FAULT: ${error.stack}`);
  return false;
});
console.log(`seed ${seed} has ${isGood ? 'passed' : 'FAILED'} in ${process.uptime().toFixed()} s`);

if (!isGood || process.env['KEEP_LOGS'] === '1') await keepRecords(site);
site.cluster.machines.close();
process.exit(isGood ? 0 : 1);
