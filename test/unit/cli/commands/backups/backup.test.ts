/** `quorate backup WORD` writes a file, unless the word is a command or looks like a command. */
import { program } from '../../../../../src/cli/program.ts';
import t from '../../../../support/exact-tap.ts';

/**
 * Runs `quorate backup` with an invalid timeout, and returns the error. An error about that timeout
 * shows that the command was about to download a backup into a file.
 */
async function getError(...args: string[]): Promise<string> {
  const argv = ['backup', ...args, '--request-timeout', 'never'];
  return (await program(argv)).parseAsync(argv, { from: 'user' }).then(
    () => 'no error',
    (error: Error) => error.message,
  );
}

t.test('a mistyped command writes no file', async (t) => {
  for (const word of 'lsit List verfy stroe keys remove status help restore'.split(' '))
    t.match(
      await getError(word),
      new RegExp(
        `^unknown command '${word}'. Use one of: .*list.* quorate restore\\..* write \\./${word}$`,
      ),
    );

  const backup = (await program(['backup'])).commands.find(
    (command) => command.name() === 'backup',
  );
  t.same(backup?.commands.find((command) => command.name() === 'list')?.aliases(), ['ls']);
});

t.test('the files that scripts name are still written', async (t) => {
  const names =
    'nightly.qbk nightly backup latest last new daily state snapshot list.bak ./ls now1';
  for (const name of names.split(' ')) t.match(await getError(name), /^--request-timeout/, name);
  t.match(await getError('status', '--force'), /^--request-timeout/);
});
