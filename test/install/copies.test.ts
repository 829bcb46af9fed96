import { join } from 'node:path';
import * as compiled from '../../src/index.js';
import t from '../exact-tap.js';
import { packageRoot } from '../support/package-root.js';

t.test(
  'each exported error class recognizes its errors from another copy of the package',
  async (t) => {
    const bundled = await import(join(packageRoot(), 'dist/lib/index.js'));
    const classes = Object.entries<unknown>(compiled).filter(([name]) =>
      name.endsWith('Error'),
    ) as [string, typeof Error][];
    t.ok(classes.length > 10);
    for (const [name, own] of classes) {
      const foreign = Object.create(bundled[name].prototype);
      t.strictSame(
        classes.filter(([, each]) => foreign instanceof each),
        classes.filter(
          ([, each]) => each === own || Object.prototype.isPrototypeOf.call(each, own),
        ),
        name,
      );
    }
  },
);
