import type { Command } from 'commander';
import type { ApplicationView } from '../../client/resources/applications.js';
import { printList, printResult } from '../../terminal/output.js';
import {
  type ClusterFlags,
  createClusterCommand,
  createListCommand,
  forEachId,
  withClient,
} from '../lib/command.js';
import { parseId } from '../lib/parse.js';
import { column, formatFields, formatItems, numberColumn } from '../lib/table.js';

const PARTS = ['services', 'schedules', 'volumes'] as const;

export const command = (): Command =>
  createListCommand(
    'applications',
    'To create an application, run quorate apply on a file that has a name.',
  )
    .argument('[name]', 'show what this application owns')
    .action((name: string | undefined, flags: ClusterFlags) =>
      withClient(flags, async ({ applications }) => {
        if (name === undefined)
          printList(flags, await applications.list(), formatApplications, 'no applications');
        else
          printResult(
            flags,
            await applications.get(parseId(name, 'application')),
            formatApplication,
          );
      }),
    )
    .addCommand(
      createClusterCommand(
        'remove',
        'Remove the services and schedules of applications. Their volumes and secrets stay.',
      )
        .argument('<name...>', 'the applications')
        .action(remove),
    );

function remove(names: readonly string[], flags: ClusterFlags): Promise<void> {
  const requested = names.map((name) => parseId(name, 'application'));
  return withClient(flags, ({ applications }) =>
    forEachId(requested, async (name) => {
      const { volumes } = await applications.get(name);
      await applications.delete(name);
      const kept =
        volumes.length > 0
          ? `; its data stays until quorate volumes delete ${volumes.join(' ')}`
          : '';
      const text = `application ${name} is removed when its instances have ended${kept}`;
      printResult(flags, { name, state: 'removing', volumes }, text);
    }),
  );
}

const formatApplications = (applications: readonly ApplicationView[]): string =>
  formatItems(applications, [
    column('NAME', ({ name }) => name),
    ...PARTS.map((part) =>
      numberColumn<ApplicationView>(part.toUpperCase(), (view) => String(view[part].length)),
    ),
  ]);

const formatApplication = (application: ApplicationView): string =>
  formatFields([
    ['application', application.name],
    ...PARTS.map((part): [string, string] => [part, application[part].join(', ') || 'none']),
  ]);
