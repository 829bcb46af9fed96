/** A context is a stored login. Its list of managers follows what the cluster reports. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { getUnreachableHint } from '../../../src/cli/lib/command.ts';
import {
  currentContext,
  updateContextManagers,
  writeContexts,
} from '../../../src/terminal/contexts.ts';
import t from '../../support/exact-tap.ts';

const token = `quorate_read_00000000_aaaaaaaa_${'a'.repeat(40)}_${'0'.repeat(32)}`;

t.test('a login discovers managers that joined later, but none of another cluster', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-contexts-'));
  const before = process.env['XDG_CONFIG_HOME'];
  process.env['XDG_CONFIG_HOME'] = folder;
  t.teardown(() => {
    if (before === undefined) delete process.env['XDG_CONFIG_HOME'];
    else process.env['XDG_CONFIG_HOME'] = before;
    rmSync(folder, { recursive: true, force: true });
  });

  // Without a login, there is nothing to update.
  updateContextManagers(['https://10.0.0.1:7101']);
  t.equal(currentContext(), null);

  writeContexts({
    current: 'a',
    contexts: { a: { managers: ['https://10.0.0.1:7101'], token } },
  });
  // The advice for an unreachable address depends on whether the login has that address.
  const hint = (address: string) => getUnreachableHint({ managers: [address], credentials: {} });
  t.match(await hint('https://10.0.0.1:7101'), /^You are logged in to the cluster a\. Check/);
  t.match(await hint('https://10.9.9.9:7101'), /^Check that the managers are running/);
  t.match(await hint('http://127.0.0.1:7101'), /^Start a cluster/);

  const all = ['https://10.0.0.1:7101', 'https://10.0.0.2:7101', 'https://10.0.0.3:7101'];
  updateContextManagers(all);
  t.strictSame(currentContext(), { managers: all, token });

  // A list that shares no address with the context belongs to another cluster.
  updateContextManagers(['https://10.9.0.1:7101']);
  t.strictSame(currentContext()?.managers, all);
  updateContextManagers(all.slice(1));
  t.strictSame(currentContext()?.managers, all.slice(1), 'one was removed');

  // The second argument of the update lists addresses that have worked. An address without TLS is
  // not added.
  const [proxy, tunnel, gone] = ['https://jobs.example', 'https://localhost:1', 'https://gone:1'];
  const managers = [proxy, tunnel, gone, ...all];
  writeContexts({ current: 'a', contexts: { a: { managers, aliases: [proxy], token } } });
  updateContextManagers([...all, 'http://10.0.0.4:7101'], [tunnel]);
  t.strictSame(
    currentContext()?.managers,
    [proxy, tunnel, ...all],
    'aliases and working addresses stay',
  );
});
