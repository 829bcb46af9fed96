import { hasLackedAnswer } from '../../../src/installer/machines/shell.ts';
import t from '../../support/exact-tap.ts';

t.test("only ssh's own words make the installer ask for a password or a host key", async (t) => {
  t.ok(hasLackedAnswer('Host key verification failed.'));
  t.ok(hasLackedAnswer('root@a1: Permission denied (publickey,password).'));
  t.notOk(hasLackedAnswer('ssh: connect to host denied-claims port 22: Connection timed out'));
});
