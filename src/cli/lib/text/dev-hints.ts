/** What `quorate dev` suggests once its cluster runs. On Windows, the commands are for PowerShell. */
import { isWindows } from '../../../../system/platform.ts';
import { isDashboardBuilt } from '../../../manager/api/http/dashboard.ts';
import { shell } from '../../../model/text/shell.ts';
import { formatOwnCommand } from '../processes/lifetime.ts';

/** Commands that run a task. `handlers` is null if the cluster has no workers. */
export function listTaskExamples(
  handlers: readonly string[] | null,
  areSamples: boolean,
): string[] {
  if (handlers === null) return [];

  // On Windows, workers run no programs.
  const examples = isWindows ? [] : ['run -- echo hello'];
  const [first] = handlers;
  if (areSamples && isWindows) examples.push('run --handler sleep');
  else if (areSamples) examples.push(`submit --handler sleep --input '{"ms":3000}' --wait`);
  else if (first !== undefined)
    examples.push(`${shell`run --handler ${first}`} --input '{}'    # put its input there`);

  return examples.map((example) => `${formatOwnCommand()} ${example}`);
}

/** How to reach the dashboard. A browser cannot read the file with the local token. */
export function formatDashboardHint(address: string, needsToken: boolean): string {
  const command = `run ${formatOwnCommand()} dashboard`;
  if (isDashboardBuilt()) return needsToken ? command : address;
  return `the dashboard is not built yet, so run make build, and then ${command}`;
}
