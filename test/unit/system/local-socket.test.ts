/**
 * Removing the socket of a dead process must not disturb how Node.js resolves symbolic links
 * afterwards. The test resolves a new link after each step that removes a socket.
 */

import {
  linkSync,
  mkdirSync,
  readdirSync,
  realpathSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { lockFolder } from '../../../system/folder-lock.ts';
import { listenOnSocket } from '../../../system/local-socket.ts';
import t from '../../support/exact-tap.ts';

const skip = process.platform !== 'linux' && 'needs Linux, for a hard link to a socket';

t.test('linked packages are still found after a socket was removed', { skip }, async (t) => {
  const folder = realpathSync(t.testdir());
  const { resolve } = createRequire(import.meta.url);
  const real = join(folder, 'real.js');
  writeFileSync(real, '');
  const expectLinkResolves = (name: string): void => {
    symlinkSync(real, join(folder, `${name}.js`));
    t.equal(resolve(join(folder, `${name}.js`)), real, name);
  };
  expectLinkResolves('before');

  const [path, socket] = [join(folder, 'lock'), join(folder, 'api.sock')];
  mkdirSync(path);
  const first = await lockFolder(path);
  // These links outlive the listener, as the sockets of a killed process do.
  linkSync(join(path, readdirSync(path)[0] as string), socket);
  linkSync(socket, join(path, 'dead'));
  await first?.release();
  expectLinkResolves('released');

  const second = await lockFolder(path);
  expectLinkResolves('locked');

  const listener = await listenOnSocket(socket, () => {});
  expectLinkResolves('listening');

  listener.close();
  await second?.release();
});
