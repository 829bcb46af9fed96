/**
 * The `tap` command loads this before each test file (.taprc). tap would add its loaders to every
 * process and thread that a test starts. They slow down each start by seconds, listen for signals,
 * and change the environment that the tests of programs compare.
 */
import { createRequire } from 'node:module';

createRequire(import.meta.url)('process-on-spawn').removeAllListeners();
delete process.env['NODE_OPTIONS'];
process.execArgv = [];
