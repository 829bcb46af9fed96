import { chmodSync, mkdirSync, mkdtempSync, rmSync, statSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { findPrivateFolder } from '../../../src/terminal/ssh-sharing.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';

t.test('SSH sockets are kept only where no other user can reach them', NEEDS_LINUX, async (t) => {
  // The path must be short enough for a socket, whatever TMPDIR is.
  const root = mkdtempSync('/tmp/q-');
  t.teardown(() => rmSync(root, { recursive: true }));
  const name = `quorate-ssh-${process.getuid?.()}`;
  const create = (parent: string): string => {
    mkdirSync(join(root, parent));
    return join(root, parent);
  };

  // Besides these, a path is unusable if SSH would expand it (%h), or if it is too long.
  const [worldReadable, linked, good] = [create('open'), create('linked'), create('good')];
  mkdirSync(join(worldReadable, name));
  chmodSync(join(worldReadable, name), 0o755);
  symlinkSync(root, join(linked, name));
  const unusable = [
    '',
    join(root, 'missing'),
    worldReadable,
    linked,
    create('%h'),
    create('x'.repeat(60)),
  ];
  t.equal(findPrivateFolder(unusable), null);

  for (const time of ['first', 'second'])
    t.equal(findPrivateFolder([...unusable, good]), join(good, name), `the ${time} time`);
  t.equal(statSync(join(good, name)).mode & 0o777, 0o700);
});
