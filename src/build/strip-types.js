/**
 * Lets the build run in a clone that lies below a folder named node_modules, where Node.js refuses
 * TypeScript. A package manager makes such a clone of a git URL if its cache is in that folder.
 */
import { readFileSync } from 'node:fs';
import { registerHooks, stripTypeScriptTypes } from 'node:module';

registerHooks({
  load(url, context, next) {
    if (!url.endsWith('.ts')) return next(url, context);

    const source = stripTypeScriptTypes(readFileSync(new URL(url), 'utf8'));
    return { format: 'module', source, shortCircuit: true };
  },
});
