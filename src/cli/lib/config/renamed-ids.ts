/**
 * Up to 0.13.0, the key `0700` in a file made the schedule `700`. Applying that file today would add
 * `0700` beside `700`, and both would run.
 */
import type { Client } from '../../../client/client.ts';
import { toLocalName } from '../../../model/application.ts';
import { shell } from '../../../model/text/shell.ts';
import type { DefinitionFile } from './definition-file.ts';

const NOUNS = { schedules: 'schedule', services: 'service' } as const;

/** Throws UsageError if a schedule or service of the file exists under its former id. */
export async function refuseRenamedIds(client: Client, file: DefinitionFile): Promise<void> {
  const application = file.content['name'] as string | undefined;

  for (const section of ['schedules', 'services'] as const) {
    const declared = new Set(Object.keys(file.content[section] ?? {}));
    const keyByFormerKey = new Map(
      [...declared]
        .map((key) => [file.findParsedKey(section, key), key] as const)
        .filter(([formerKey]) => !declared.has(formerKey)),
    );
    if (keyByFormerKey.size === 0) continue;

    for await (const { id, application: owner } of client[section].list()) {
      const formerKey = toLocalName(application, id);
      const key = keyByFormerKey.get(formerKey);
      const isOfOtherApplication = Boolean(owner) && owner !== application;
      if (key === undefined || isOfOtherApplication) continue;

      const noun = NOUNS[section];
      const remove = shell`quorate ${section} delete ${id}`;
      throw file.errorAt(
        [section, key],
        `an earlier release has stored this ${noun} as ${id}, and both would run. To keep that id, write the key as "${formerKey}". If ${id} is another ${noun}, write the key as "${key}". Otherwise, first run: ${remove}`,
      );
    }
  }
}
