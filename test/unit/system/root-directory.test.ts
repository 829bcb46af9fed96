/** A worker that runs as root refuses directories and links that another user has prepared. */

import * as fs from 'node:fs';
import { join } from 'node:path';
import { checkOwner } from '../../../src/worker/executors/volume-access.ts';
import { lockFolder } from '../../../system/folder-lock.ts';
import t from '../../support/exact-tap.ts';
import { folder } from '../../support/worker/programs.ts';

const OTHER_UID = 4711;
const REFUSED = { code: 'invalidConfig' };

t.test(
  'root uses only its own directories',
  { skip: process.getuid?.() !== 0 && 'needs root' },
  async (t) => {
    const shared = folder(t);
    fs.chmodSync(shared, 0o1777);
    const pathOf = (name: string): string => join(shared, name);

    /** Creates a directory, or a link to `target`, that belongs to `uid`. */
    function make(name: string, uid: number, target?: string): void {
      if (target === undefined) fs.mkdirSync(pathOf(name));
      else fs.symlinkSync(pathOf(target), pathOf(name));
      fs.lchownSync(pathOf(name), uid, uid);
    }

    /** Locks and releases a directory, as a worker does with its data directory. */
    const use = async (name: string) => (await lockFolder(pathOf(`${name}/.lock`)))?.release();
    make('precious', 0);
    fs.writeFileSync(pathOf('precious/file'), '');

    // Another user tries to lead root to `precious`, through a directory or through links.
    make('prepared', OTHER_UID);
    make('prepared/.lock', OTHER_UID, 'precious');
    make('link', OTHER_UID, 'precious');
    make('own-link', 0, 'link');
    for (const name of ['prepared', 'prepared/below', 'link', 'link/below', 'own-link', '.'])
      await t.rejects(use(name), REFUSED, name);
    t.same(fs.readdirSync(pathOf('precious')), ['file']);
    t.equal(fs.statSync(pathOf('prepared')).uid, OTHER_UID);

    // An empty directory of another user is acceptable, because a new disk may look like that.
    make('empty', OTHER_UID);
    fs.chmodSync(pathOf('empty'), 0o777);
    make('disk', 0, 'empty');
    await use('disk');
    t.match(fs.statSync(pathOf('empty')), { uid: 0, mode: 0o40755 }, 'a new mount is taken over');

    make('empty/home', OTHER_UID);
    await t.resolves(use('empty/home/volumes'), 'an operator may choose a home directory');
    t.throws(() => checkOwner(pathOf('empty/home/data')), REFUSED, "a volume must be root's too");
  },
);
