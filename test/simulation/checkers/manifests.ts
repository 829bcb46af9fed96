import { isDeepStrictEqual } from 'node:util';
import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { Command, CommandBatch, Outcome } from '../../../src/model/command.ts';
import { getVersion } from '../../../src/model/service.ts';
import { SimFailure } from '../../support/simulated/failure.ts';

/** The batch as the other checkers see it: each file that was stored is followed by its parts. */
export function withParts(
  batch: CommandBatch,
  outcomes: readonly Outcome[],
): [CommandBatch, readonly Outcome[]] {
  if (!batch.commands.some(({ type }) => type === 'applyManifest')) return [batch, outcomes];

  const pairs = batch.commands.flatMap((command, at) => {
    const outcome = outcomes[at] as Outcome;
    const parts = command.type === 'applyManifest' && outcome.code === 'ok' ? command.parts : [];
    return [command, ...parts].map((part: Command) => [part, outcome] as const);
  });
  return [
    { ...batch, commands: pairs.map(([command]) => command) },
    pairs.map(([, outcome]) => outcome),
  ];
}

/** The files of these applications are applied with `prune`, and each service has this label. */
export const APPLICATIONS = ['one', 'two'];
export const RELEASE_LABEL = 'release';

/** A file is stored whole or not at all, and changes no other application. */
export class ManifestChecker {
  /** For each application, the release of each service in the last file that was stored. */
  readonly #expected = new Map<string, Record<string, unknown>>();

  /** Called after the batch has been applied. */
  batch({ commands }: CommandBatch, outcomes: readonly Outcome[], state: ClusterState): void {
    for (const [at, command] of commands.entries()) {
      if (command.type === 'removeService')
        for (const releases of this.#expected.values()) delete releases[command.id];
      if (command.type !== 'applyManifest' || outcomes[at]?.code !== 'ok') continue;

      const releases = command.parts.flatMap((part) =>
        part.type === 'upsertService'
          ? [[part.settings.id, part.template.task.labels?.[RELEASE_LABEL]]]
          : [],
      );
      this.#expected.set(command.application, Object.fromEntries(releases));
    }

    for (const name of APPLICATIONS) {
      const found: Record<string, unknown> = {};
      for (const service of state.services.byId.values())
        if (service.application === name && !service.isRemoving)
          found[service.id] = getVersion(service).template.task.labels?.[RELEASE_LABEL];
      const expected = this.#expected.get(name) ?? {};
      if (!isDeepStrictEqual(found, expected))
        throw new SimFailure(
          'services',
          `application ${name} has ${JSON.stringify(found)}, but its last file ${JSON.stringify(expected)}`,
        );
    }
  }
}
