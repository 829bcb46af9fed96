/** The flag `--output-dir` of `quorate run` and `quorate wait`. */
import { Option } from 'commander';
import type { Client } from '../../../client/client.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import { UsageError } from '../../../terminal/exit.ts';
import type { OutputFolder } from './folder.ts';

export interface OutputDirFlags {
  outputDir?: string;
}

export const createOutputDirOption = (): Option =>
  new Option(
    '--output-dir <folder>',
    "save each task's stdout, stderr and collected files in FOLDER/INDEX, instead of printing its output. The exit code is 0 only if every task has succeeded and is there, and 74 if output is missing",
  );

/** Returns null without the flag. Throws UsageError if the folder is not free for this job. */
export async function claimOutputDir(
  client: Client,
  { outputDir }: OutputDirFlags,
  id: string,
): Promise<OutputFolder | null> {
  if (outputDir === undefined) return null;
  if (outputDir === '') throw new UsageError('--output-dir: expected the name of a folder');

  const { OutputFolder } = await import('./folder.ts');
  return OutputFolder.claim(outputDir, id, async () => {
    try {
      return (await client.getTask(id)).submittedRevision;
    } catch (error) {
      if (error instanceof QuorateError && error.code === 'taskNotFound') return null;
      throw error;
    }
  });
}
