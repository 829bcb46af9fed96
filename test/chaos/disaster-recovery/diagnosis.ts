/**
 * Prints what helps to understand a failed step. The machines are gone when the night ends, and
 * another run takes half an hour, so the output is generous.
 */
import { log, logError, type Shop } from './shop.ts';

const SERVICES = [
  'traefik.proxy',
  'bookshop.db',
  'bookshop.web',
  'bookshop.orders',
  'bookshop.mails',
];
const COMMANDS = [
  'status',
  'nodes',
  'services',
  'volumes',
  'queues',
  'failures',
  'channels',
  'backup list',
  ...SERVICES.flatMap((id) => [`services ${id}`, `services logs ${id} --tail 30`]),
];
/** If the cluster is down, every command waits for this long. */
const COMMAND_SECONDS = 10;

/** The output of a dump, of its `restore` command and of a temporary instance stays in `.logs`. */
const MACHINE_LOGS = `
journalctl -u 'quorate-*' -n 150
journalctl -u docker -n 20
tail -v -n 40 /var/lib/quorate/volumes/.logs/* 2> /dev/null || true`;

export function printNotifications({ messages, heartbeats }: Shop): void {
  const formatTime = (at: number): string =>
    `${((at - performance.timeOrigin) / 1000).toFixed()} s`;
  for (const { text, at } of messages) log(`a message at ${formatTime(at)}:\n${text}`);
  log(`heartbeats at: ${heartbeats.map(formatTime).join(', ')}`);
}

/** Prints a line whenever the site's response has changed, which shows each outage and its error. */
function printResponses({ visitors }: Shop): void {
  let lastResponse = '';
  for (const { id, startMs, failure } of visitors.ended.toSorted((a, b) => a.startMs - b.startMs)) {
    const response = failure ?? 'acknowledged';
    if (response !== lastResponse) log(`from ${(startMs / 1000).toFixed()} s (${id}): ${response}`);
    lastResponse = response;
  }
}

/** Also works if the shop has failed to start, and therefore lacks some of its parts. */
export async function printDiagnosis(shop: Shop): Promise<void> {
  if (shop.machines === undefined) return;

  log(`this run began at ${new Date(performance.timeOrigin).toISOString()}`);
  printNotifications(shop);
  if (shop.visitors !== undefined) printResponses(shop);

  for (const machine of Object.values(shop.machines).filter(({ isRunning }) => isRunning)) {
    log(`the logs of the machine ${machine.name}:`);
    await machine.run(MACHINE_LOGS).then(log, logError);
  }

  for (const command of COMMANDS) {
    log(`$ quorate ${command}`);
    await shop.run(`timeout ${COMMAND_SECONDS} quorate ${command}`).then(log, logError);
  }
}
