import { execFileSync } from 'node:child_process';
import { shell } from '../../../../src/model/text/shell.ts';
import { sanitize } from '../../../../src/terminal/text.ts';
import t from '../../../support/exact-tap.ts';

const skip = process.platform === 'win32' && 'it needs a POSIX shell';

/** Returns the words that a shell reads in the text, after the text has been shown on a terminal. */
function paste(program: string, text: string): string[] {
  const output = execFileSync(program, ['-c', `printf '%s\\0' ${sanitize(text)}`]);
  return output.toString().split('\0').slice(0, -1);
}

t.test('plain words stay as they are, and a list becomes several words', async (t) => {
  t.equal(shell`quorate cancel ${['a:1', 'b']} --limit ${7}`, 'quorate cancel a:1 b --limit 7');
  t.equal(shell`quorate signal ${'t'} ${'approve $5'}`, "quorate signal t 'approve $5'");
  t.equal(shell`${'=ls'} ${'a=b'}`, "'=ls' a=b", 'zsh would expand the first word');
});

t.test('a shell reads each value as the word that it was', { skip }, async (t) => {
  const words = ['approve $5 refund', '$(echo x)', '`echo x`', "it's", '"a"', 'a\\', '*', '~', ''];
  words.push('a; echo b', '#a', '{a,b}', '!!', '[::1]:7101', 'Grüße 👋', 'a  b');

  for (const program of ['sh', 'bash']) t.strictSame(paste(program, shell`${words}`), words);
});

t.test('a control character survives the terminal', { skip }, async (t) => {
  const words = ['a\tb', "one\n'$(echo x)\\", '\u001b[31mred', '\t1'];

  t.strictSame(paste('bash', shell`${words}`), words);
  t.equal(paste('sh', shell`${words}`).length, words.length, 'no shell splits such a word');
});
