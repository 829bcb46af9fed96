import { spawn } from 'node:child_process';
import type { Command } from 'commander';
import { UsageError } from '../../terminal/exit.ts';
import { isTerminal, printResult } from '../../terminal/output.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  resolveTarget,
  withClient,
} from '../lib/command.ts';
import { DashboardProxy } from '../lib/dashboard-proxy.ts';
import { parseInteger } from '../lib/flags/parse.ts';
import { findOtherManagers } from '../lib/other-managers.ts';
import { untilStopped } from '../lib/processes/lifetime.ts';

interface Flags extends ClusterFlags {
  readonly port: string;
  readonly open: boolean;
}

export const command = (): Command =>
  createClusterCommand(
    'dashboard',
    'The dashboard uses the token of your login. The command runs until you press Ctrl-C.',
  )
    .option('--port <n>', 'the port to listen on at 127.0.0.1; use 0 to pick a free port', '0')
    .option('--no-open', 'only print the address')
    .action(async (flags: Flags) => {
      const stopped = untilStopped();
      const port = parseInteger(flags.port, '--port', 0, 65_535);

      // These calls come first, so that a rejected token is reported in the terminal instead of in
      // the browser. They must work without a leader, because the page says what to do then.
      const proxy = await withClient(flags, async (client) => {
        const listed = (await client.cluster.get()).managers.map(({ address }) => address);
        const { managers, credentials } = resolveTarget(flags);
        const others = await findOtherManagers(client, managers, credentials.token, listed);
        return new DashboardProxy([...managers, ...others], credentials);
      });
      await proxy.listen(port).catch((error: NodeJS.ErrnoException) => {
        throw error.code === 'EADDRINUSE'
          ? new UsageError(
              `--port ${port}: another process listens there; give another port, or 0 for a free one`,
              'addressInUse',
            )
          : error;
      });

      const address = proxy.address('reusable');
      printResult(flags, { event: 'ready', address }, `${address}\nCtrl-C ends it.`);
      // The address contains a login key. Other users can see the browser's arguments, so the
      // browser gets a key that works only once.
      if (flags.open && isTerminal(process.stdout)) openBrowser(proxy.address('once'));

      await stopped;
      proxy.close();
    });

function getOpenCommand(): [program: string, ...args: string[]] {
  if (process.platform === 'darwin') return ['open'];
  if (process.platform === 'win32') return ['cmd', '/c', 'start', ''];
  return ['xdg-open'];
}

function openBrowser(address: string): void {
  const [program, ...args] = getOpenCommand();

  const failed = (): void =>
    void process.stderr.write('No browser could be opened here: open the address above in one.\n');
  spawn(program, [...args, address], { stdio: 'ignore', detached: true })
    .on('error', failed)
    .on('exit', (code) => {
      if (code !== 0) failed();
    })
    .unref();
}
