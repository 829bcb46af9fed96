import * as fs from 'node:fs';
import { join } from 'node:path';
import { lockFolder } from '../../../system/folder-lock.js';
import t from '../../exact-tap.js';
import { folder } from './programs.js';
import { checkOwner } from '../../../src/worker/executors/volume-access.js';

const OTHER = 4711;
const REFUSED = { code: 'invalidConfig' };

t.test(
  'root uses only its own directories',
  { skip: process.getuid?.() !== 0 && 'needs root' },
  async (t) => {
    const shared = folder(t);
    fs.chmodSync(shared, 0o1777);
    const at = (name: string): string => join(shared, name);
    function make(name: string, uid: number, target?: string): void {
      if (target === undefined) fs.mkdirSync(at(name));
      else fs.symlinkSync(at(target), at(name));
      fs.lchownSync(at(name), uid, uid);
    }
    const use = async (name: string) => (await lockFolder(at(`${name}/.lock`)))?.release();
    make('precious', 0);
    fs.writeFileSync(at('precious/file'), '');

    make('prepared', OTHER);
    make('prepared/.lock', OTHER, 'precious');
    make('link', OTHER, 'precious');
    make('own-link', 0, 'link');
    for (const name of ['prepared', 'prepared/below', 'link', 'link/below', 'own-link', '.'])
      await t.rejects(use(name), REFUSED, name);
    t.same(fs.readdirSync(at('precious')), ['file']);
    t.equal(fs.statSync(at('prepared')).uid, OTHER);

    make('empty', OTHER);
    fs.chmodSync(at('empty'), 0o777);
    make('disk', 0, 'empty');
    await use('disk');
    t.match(fs.statSync(at('empty')), { uid: 0, mode: 0o40755 }, 'a new mount is taken over');

    make('empty/home', OTHER);
    await t.resolves(use('empty/home/volumes'), 'an operator may choose a home directory');
    t.throws(() => checkOwner(at('empty/home/data')), REFUSED, "a volume must be root's too");
  },
);
