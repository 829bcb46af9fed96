import { join } from 'node:path';

/** The folder that contains package.json. */
export const packageRoot = (): string => join(import.meta.dirname, '../..');
