/**
 * `quorate recover --salvage-to` copies whatever can be read from a damaged data directory into a
 * new directory. The copy begins a new timeline, which managers with the old data cannot join.
 */
import { cpSync, existsSync, mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { isIgnored } from '../../../storage/directory.ts';
import { getAgentFolder } from '../../agent/files.ts';
import { findVolumesDir, hasVolumes } from '../../agent/volumes-dir.ts';
import { openSalvage, type SalvageReport } from '../../manager/bootstrap/salvage.ts';
import { shell } from '../../model/text/shell.ts';
import { systemClock } from '../../shared/clock.ts';
import { systemRandom } from '../../shared/random.ts';
import { UsageError } from '../../terminal/exit.ts';
import { failWith, formatCount, printResult, printStderr } from '../../terminal/output.ts';
import { confirm } from '../lib/confirm.ts';

/**
 * The files that an agent needs to keep its node, its containers, its token and the logs of its
 * tasks.
 */
const AGENT_FILES = ['worker.json', 'token', 'address', 'logs'];

export async function salvage(
  dataDir: string,
  target: string,
  flags: { readonly yes?: boolean; readonly json?: boolean },
): Promise<void> {
  if (existsSync(target) && !readdirSync(target).every(isIgnored))
    throw new UsageError(`--salvage-to ${target}: give a new or empty directory`);

  const { report, save } = await openSalvage(dataDir);
  printResult(flags, { event: 'salvageable', ...report }, formatReport(report, dataDir));
  if (!(await confirm(`Save this into ${target}?`, flags))) failWith('nothing was changed');

  const { directory, timeline } = await save({
    directory: target,
    random: systemRandom,
    wallMs: systemClock.wallMs(),
  });
  const isAgent = existsSync(getAgentFolder(dataDir));
  if (isAgent) copyAgentFiles(dataDir, directory);

  const volumesDir = findVolumesDir(dataDir);
  const volumes = hasVolumes(volumesDir) ? volumesDir : null;

  const role = isAgent ? 'agent' : 'manager';
  const paths = ['--data-dir', directory, ...(volumes === null ? [] : ['--volumes', volumes])];
  const lines = [
    `Timeline ${timeline} is in ${directory}. ${dataDir} is unchanged: never start it again.`,
    shell`Start with your other flags as before: quorate ${role} ${paths}`,
  ];
  if (report.hasRevokedTokens && !isAgent)
    lines.push(
      shell`If the cluster uses tokens, get a new admin token: quorate tokens reset --data-dir ${directory}`,
    );
  lines.push(
    'Finished tasks may be pending again, so no task is started before you run: quorate resume',
  );
  printResult(flags, { event: 'salvaged', timeline, data: directory, volumes }, lines.join('\n'));
}

function copyAgentFiles(from: string, to: string): void {
  mkdirSync(getAgentFolder(to), { recursive: true, mode: 0o700 });
  for (const name of AGENT_FILES) {
    const path = join(getAgentFolder(from), name);
    try {
      if (existsSync(path))
        cpSync(path, join(getAgentFolder(to), name), { recursive: true, preserveTimestamps: true });
    } catch (error) {
      printStderr(
        `${path} was not copied, and the agent starts without it: ${(error as Error).message}`,
      );
    }
  }
}

function formatReport(report: SalvageReport, dataDir: string): string {
  const { name, clusterId, findings, losses, returned, others } = report;
  return [
    `${dataDir} is ${name} of cluster ${clusterId}.`,
    ...findings.map((text) => `- ${text}`),
    ...losses.map(
      ({ id, isFailed, reason }) =>
        `- task ${id} ${isFailed ? 'fails' : 'cannot be retried'}: ${reason}`,
    ),
    ...returned.map((id) => `- task ${id} had finished, and will run again unless you cancel it`),
    `${formatCount(report.tasks)} unfinished and ${formatCount(report.finished)} finished tasks can be saved.`,
    report.isComplete
      ? 'No task, setting or token is lost.'
      : 'Queue settings, schedules, services and secrets may be missing or outdated too: check them.',
    ...(report.hasRevokedTokens
      ? ['A revocation may be lost, so all tokens are revoked. Workers and clients need new ones.']
      : []),
    ...(others.length === 0
      ? []
      : [
          `If one of ${others.join(', ')} has an intact disk, recover from that instead. Otherwise never start them with their old data.`,
        ]),
  ].join('\n');
}
