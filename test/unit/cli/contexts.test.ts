import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from '../../exact-tap.js';
import {
  currentContext,
  updateContextManagers,
  writeContexts,
} from '../../../src/cli/lib/contexts.js';

t.test('a login discovers managers that joined later, but none of another cluster', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-contexts-'));
  const before = process.env['XDG_CONFIG_HOME'];
  process.env['XDG_CONFIG_HOME'] = folder;
  t.teardown(() => {
    if (before === undefined) delete process.env['XDG_CONFIG_HOME'];
    else process.env['XDG_CONFIG_HOME'] = before;
    rmSync(folder, { recursive: true, force: true });
  });
  updateContextManagers(['https://10.0.0.1:7101']);
  t.equal(currentContext(), null);
  writeContexts({
    current: 'a',
    contexts: { a: { managers: ['https://10.0.0.1:7101'], token: 'secret' } },
  });
  const all = ['https://10.0.0.1:7101', 'https://10.0.0.2:7101', 'https://10.0.0.3:7101'];
  updateContextManagers(all);
  t.strictSame(currentContext(), { managers: all, token: 'secret' });
  updateContextManagers(['https://10.9.0.1:7101']);
  t.strictSame(currentContext()?.managers, all);
  updateContextManagers(all.slice(1));
  t.strictSame(currentContext()?.managers, all.slice(1), 'one was removed');
});
