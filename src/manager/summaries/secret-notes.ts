/*
 * What the diffs and views of a service say about its secrets. Each version of a service *pins* the
 * version numbers of its secrets. Only names and those numbers are shown, and never a value.
 */
import { listOutdatedSecrets } from '../../cluster/queries/services/secrets.ts';
import { isSame } from '../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import {
  isSecretId,
  listChangedPins,
  type SecretPins,
  toSecretArguments,
  toSecretName,
} from '../../model/secret.ts';
import { getVersion, type Service } from '../../model/service.ts';
import { shell } from '../../model/text/shell.ts';

const formatNames = (ids: readonly string[]): string => ids.map(toSecretName).join(', ');

export const diffPins = (before: SecretPins = {}, after: SecretPins = {}) =>
  Object.keys({ ...after, ...before })
    .filter((id) => before[id] !== after[id])
    .map((id) => ({
      field: `secrets.${toSecretName(id)}.version`,
      before: before[id] ?? null,
      after: after[id] ?? null,
    }));

export function listSecretWarnings(state: ClusterState, service: Service) {
  const ids = service.isRemoving ? [] : listOutdatedSecrets(state, getVersion(service));
  const text = `it does not have the current value of ${formatNames(ids)}: apply its file, or run ${shell`quorate services restart ${service.id}`}`;
  return ids.length === 0 ? [] : [{ code: 'secretOutdated' as const, text }];
}

/** The names of the secrets to which the rollout in progress gives another value. */
export function listRotatedSecrets(service: Service): string[] {
  const { stableVersion, rollout } = service;
  if (stableVersion === null || rollout.state !== 'progressing') return [];
  const before = getVersion(service, stableVersion).secrets;
  return listChangedPins(before, getVersion(service).secrets).map(toSecretName);
}

/** The sentences that follow the reason of a failed rollout, if secrets may have caused it. */
export function describeSecretFailure(state: ClusterState, service: Service): string[] {
  const { id, versions, rollout, stableVersion, version } = service;
  const failed = versions.find(({ number }) => number === rollout.failure?.version);
  const isRolledBack = rollout.state !== 'failed';
  // The version before the failed one. After a rollback, that is the current version again.
  const old = getVersion(service, isRolledBack ? version : (stableVersion ?? version));
  if (failed === undefined || failed === old) return [];

  const sentences: string[] = [];
  // The advice is obsolete once the secret has changed again.
  const outdated = listOutdatedSecrets(state, failed);
  const changed = listChangedPins(old.secrets, failed.secrets).filter(
    (secret) => !outdated.includes(secret),
  );
  if (changed.length > 0)
    sentences.push(...adviseOnNewValues(id, changed, old.secrets, isRolledBack));

  // A secret that the cluster does not store is a file on the worker. If the definition has not
  // changed, the content of such a file is a likely cause.
  const files = failed.template.task.secrets?.filter((secret) => !isSecretId(secret)) ?? [];
  if (files.length > 0 && isSame(failed.template, old.template))
    sentences.push(
      `A secret in a worker's file is not rolled back: if you have changed ${files.join(' or ')}, correct it on each node, or no later instance may start`,
    );
  return sentences;
}

function adviseOnNewValues(
  serviceId: string,
  changed: readonly string[],
  oldPins: SecretPins | undefined,
  isRolledBack: boolean,
): string[] {
  const reverts = changed.map(
    (id) =>
      shell`quorate secrets revert ${toSecretArguments(id)} --to ${oldPins?.[id] ?? 'VERSION'}`,
  );
  const restored = isRolledBack ? ', and the old one is restored' : '';
  const retry = isRolledBack
    ? shell`run: quorate services restart ${serviceId}`
    : 'apply the file again';
  return [
    `This version had a new value of ${formatNames(changed)}${restored}`,
    `If the old value is revoked, correct the new value if necessary (quorate secrets set), and ${retry}`,
    `If the old value still works, you can return to it with: ${reverts.join('; ')}`,
  ];
}
