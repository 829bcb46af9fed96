import { copyFileSync } from 'node:fs';
import { basename } from 'node:path';
import { build } from 'esbuild';

const FOLDER = 'dist/src/dashboard';
const COPIED = ['src/dashboard/index.html', 'src/dashboard/icon.svg', 'docs/operations/alerts.md'];

/** Writes the static files of the dashboard, and returns the files that went into its bundle. */
export async function buildDashboard(): Promise<string[]> {
  const { metafile } = await build({
    entryPoints: [
      { in: 'src/dashboard/main.tsx', out: 'app' },
      { in: 'src/dashboard/style.css', out: 'app' },
    ],
    outdir: FOLDER,
    bundle: true,
    minify: true,
    format: 'esm',
    target: 'es2022',
    jsx: 'automatic',
    jsxImportSource: 'preact',
    legalComments: 'none',
    metafile: true,
    logLevel: 'warning',
  });

  for (const path of COPIED) copyFileSync(path, `${FOLDER}/${basename(path)}`);
  return Object.keys(metafile.inputs);
}
