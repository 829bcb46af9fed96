/** Tests the bundled copy of the package in dist/lib, and what applications get when they bundle it. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import { THREAD_CHUNKS_FILE } from '../../../src/agent/preload-bundle.ts';
import * as compiled from '../../../src/index.ts';
import { packageVersion } from '../../../src/shared/package.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';

t.test(
  'each exported error class recognizes its errors from another copy of the package',
  async (t) => {
    const bundled = await import(join(packageRoot(), 'dist/lib/index.js'));
    const classes = Object.entries<unknown>(compiled).filter(([name]) =>
      name.endsWith('Error'),
    ) as [string, typeof Error][];
    t.ok(classes.length > 10);

    for (const [name, own] of classes) {
      // An error of the other copy must be an instance of this class and its ancestors, and of no
      // other.
      const foreign = Object.create(bundled[name].prototype);
      t.strictSame(
        classes.filter(([, errorClass]) => foreign instanceof errorClass),
        classes.filter(
          ([, errorClass]) =>
            errorClass === own || Object.prototype.isPrototypeOf.call(errorClass, own),
        ),
        name,
      );
    }
  },
);

// The file lists the code that is kept in memory. The threads encrypt (age) and upload (s3)
// backups.
t.test("a manager's threads for backups are kept in memory, and carry their release", async (t) => {
  const kept = JSON.parse(
    readFileSync(join(packageRoot(), 'dist/lib', THREAD_CHUNKS_FILE), 'utf8'),
  );
  for (const name of ['age', 's3'])
    t.ok(kept.includes(`./${name}-thread.${packageVersion()}.cjs`), name);
});

t.test(
  'an application that bundles the client or the worker does not get the AWS SDK',
  async (t) => {
    for (const entry of ['client', 'worker', 'index']) {
      const { metafile } = await build({
        entryPoints: [join(packageRoot(), `dist/lib/${entry}.js`)],
        bundle: true,
        platform: 'node',
        packages: 'external',
        write: false,
        metafile: true,
      });
      t.notMatch(Object.keys(metafile.inputs).join('\n'), /s3-thread/, entry);
    }
  },
);

/**
 * The library `ws` takes 50,000 of the bundle's bytes, and `tar-stream`, which is loaded on demand,
 * takes 40,000. Before you raise this limit, look at what has come in.
 */
const MAX_CLIENT_BYTES = 370_000;

t.test('a minified bundle of the client is small, and lacks the library for age', async (t) => {
  const { metafile, outputFiles } = await build({
    entryPoints: [join(packageRoot(), 'dist/lib/client.js')],
    bundle: true,
    minify: true,
    platform: 'node',
    write: false,
    metafile: true,
  });
  const bytes = outputFiles.reduce((sum, { contents }) => sum + contents.length, 0);

  t.notMatch(Object.keys(metafile.inputs).join('\n'), /age-thread/);
  t.ok(bytes < MAX_CLIENT_BYTES, `the bundle has ${bytes} bytes`);
});
