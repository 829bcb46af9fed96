import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { getAgentFolder, markServing, writeAccess } from '../../../src/agent/files.js';
import { requireAccess } from '../../../src/cli/lib/config/agents.js';
import t from '../../exact-tap.js';

t.test(
  'the token of an agent goes to a port without TLS only while the agent serves',
  async (t) => {
    const dataDir = mkdtempSync(join(tmpdir(), 'quorate-agents-'));
    t.teardown(() => rmSync(dataDir, { recursive: true }));
    mkdirSync(getAgentFolder(dataDir));
    const access = { address: 'http://127.0.0.1:7101', token: 'secret' };
    writeAccess(dataDir, access);
    const unmark = markServing(dataDir);
    t.same(requireAccess(dataDir), access);
    unmark();
    t.throws(() => requireAccess(dataDir), /its agent is not running/, 'it has stopped');
    symlinkSync(`${process.pid}-1-00000000`, join(getAgentFolder(dataDir), 'process'));
    t.throws(() => requireAccess(dataDir), /its agent is not running/, 'its process id is reused');
    writeAccess(dataDir, { ...access, address: 'https://127.0.0.1:7101' });
    t.equal(requireAccess(dataDir).token, 'secret');
  },
);
