// psql is the driver, so that the example needs no package but quorate. Use a pool of `pg` instead.
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

/** Runs a statement in which :'id' stands for the id. Resolves when it is committed. */
export async function execute(statement, id) {
  const args = [process.env.DATABASE_URL, '-qX', '-v', 'ON_ERROR_STOP=1', '-v', `id=${id}`];
  const running = promisify(execFile)('psql', args, { timeout: 10_000 });
  // If psql has exited, its exit code is the better error.
  running.child.stdin.on('error', () => {}).end(statement);
  await running;
}
