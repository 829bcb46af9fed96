/** Generates the reference of errors from error-table.ts, and compares it with the committed page. */
import { API_ERRORS, type ErrorCode } from '../../src/protocol/errors.ts';
import t from '../support/exact-tap.ts';
import { ERRORS, SECTIONS } from './error-table.ts';
import { checkPage, formatTable } from './generated.ts';

const INTRO = `# Errors

Every error has a code, and a message that says what happened and what to do. Only the codes [from a manager](#from-a-manager) are [stable](../stability.md).

- **A command** writes one line to stderr: \`error [code]: message\`. [cli.md](cli.md#exit-codes) has the exit codes.
- **The HTTP API** responds with \`application/problem+json\`: \`code\`, \`detail\`, \`status\`, and \`retryAfterMs\` if a retry can help. An error about one field has its \`path\`, such as \`["tasks", 2, "timeout"]\`, and the \`reason\` without that path.
- **\`QuorateClient\`** throws a \`QuorateError\` with \`code\`, \`message\`, \`retryAfterMs\`, \`path\` and \`reason\`. It retries temporary errors before it throws.

[task-errors.md](task-errors.md) has the codes of tasks that were accepted and then failed.`;

t.test('docs/reference/errors.md has every code with its cause and cure', async (t) => {
  for (const [code, [section]] of Object.entries(ERRORS))
    t.equal(section === 'api', code in API_ERRORS, `${code} is in the right section`);

  const sections = Object.entries(SECTIONS).map(([name, title]) => {
    // Only the table of the API has a column for the HTTP status.
    const ifApi = (cell: string): string[] => (name === 'api' ? [cell] : []);
    const rows = Object.entries(ERRORS)
      .filter(([, [section]]) => section === name)
      .map(([code, [, cause, cure]]) => [
        `\`${code}\``,
        ...ifApi(String(API_ERRORS[code as ErrorCode]?.status)),
        cause,
        cure,
      ]);
    return `## ${title}\n\n${formatTable(['code', ...ifApi('HTTP'), 'cause', 'cure'], rows)}`;
  });

  checkPage(t, 'docs/reference/errors.md', [INTRO, ...sections].join('\n\n'));
});
