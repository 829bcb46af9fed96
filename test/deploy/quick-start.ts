import { spawnSync } from 'node:child_process';
import { CANNOT_RUN } from '../long/run.js';
import { Machines } from './machines.js';
import { commandsOfMachines } from './page.js';

/**
 * A campaign part that runs the commands of docs/deploy.md verbatim on three machines, and checks
 * the result.
 */

const PROMISED_MS = 5 * 60_000;
const COMMANDS_MAX = 12;

async function main(): Promise<void> {
  const commands = commandsOfMachines();
  if (commands.length === 0 || commands.length > COMMANDS_MAX)
    throw new Error(`docs/deploy.md has ${commands.length} commands, not 1 to ${COMMANDS_MAX}`);
  const addresses = [...new Set(commands.map(({ on }) => on))];
  const [first] = addresses as [string];
  const machines = new Machines(addresses);
  const startedMs = performance.now();
  const seconds = (): string => `${((performance.now() - startedMs) / 1000).toFixed(1)} s`;
  try {
    for (const { on, command } of commands) {
      process.stdout.write(`${seconds()}  ${on}$ ${command}\n`);
      const { code, said } = await machines.type(on, command);
      if (code !== 0) throw new Error(`${on}: ${command}\nended with ${code}: ${said}`);
    }
    const until = async (
      what: string,
      command: string,
      wanted: (said: string) => boolean,
    ): Promise<void> => {
      for (;;) {
        const { said } = await machines.type(first, command);
        if (wanted(said)) break;
        if (performance.now() - startedMs > PROMISED_MS)
          throw new Error(`no ${what} within five minutes; ${command} said:\n${said}`);
        await new Promise((resolve) => setTimeout(resolve, 500));
      }
      process.stdout.write(`${seconds()}  ${what}\n`);
    };
    const count = (said: string, word: RegExp): number => (said.match(word) ?? []).length;
    await until(
      'three managers that vote',
      'quorate managers --json',
      (said) => count(said, /"role":"(?:leader|voter)"/g) === 3,
    );
    await until('a task that ran', 'quorate run --quiet -- echo hello', (said) =>
      /(?:^|\n)hello\n/.test(`${said}\n`),
    );
    await until(
      'two workers',
      'quorate nodes --json',
      (said) => count(said, /"state":"ready"/g) === 2,
    );
    const probe = `quorate run --quiet -- sh -c 'cd /var/lib/quorate && echo "$(id -un) reads $(find . -type f -readable 2>/dev/null | wc -l) files"'`;
    await until('a program that can read no key and no data', probe, (said) =>
      /(nobody|quorate-task) reads 0 files/.test(said),
    );
    const query = `node -e "fetch('http://127.0.0.1:9090/api/v1/query?query=up').then((answer) => answer.text()).then(console.log, console.log)"`;
    await until(
      'five processes whose metrics Prometheus reads',
      query,
      (said) =>
        count(said, /"component":"(?:manager|worker)"[^}]*\},"value":\[[\d.]+,"1"\]/g) === 5,
    );
    await until(
      'alerts',
      query.replace('query?query=up', 'rules'),
      (said) => count(said, /"type":"alerting"/g) > 0 && !said.includes('"health":"err"'),
    );
  } finally {
    machines.close();
  }
}

const missing =
  Machines.missing() ??
  (spawnSync('prometheus', ['--version']).status === 0 ? null : 'prometheus is not installed');
if (missing !== null) {
  process.stderr.write(`${missing}\n`);
  process.exitCode = CANNOT_RUN;
} else await main();
