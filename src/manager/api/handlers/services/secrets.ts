/** The routes for the secrets of applications. No response contains the value of a secret. */

import { checkApplication } from '../../../../cluster/queries/deployments/applications.ts';
import {
  findSecretUsers,
  listOutdatedSecrets,
} from '../../../../cluster/queries/services/secrets.ts';
import type { ClusterState } from '../../../../cluster/state/state.ts';
import { scopeOf } from '../../../../model/access/scope.ts';
import { toWallTime } from '../../../../model/dates.ts';
import {
  MAX_SECRET_BYTES,
  toSecretId,
  toSecretName,
  toSecretOwner,
} from '../../../../model/secret.ts';
import { getVersion } from '../../../../model/service.ts';
import { addTo } from '../../../../model/util/multimap.ts';
import { fieldError } from '../../../../protocol/errors.ts';
import type { SecretView } from '../../../../protocol/schemas/secrets.ts';
import { findBackupWarning } from '../../../alerts/backups.ts';
import { secretNotFound } from '../../../shared/errors.ts';
import { measureJson, requireSize } from '../../../shared/json-size.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeForRevision, proposeOrThrow } from '../propose.ts';
import { untilConsistent } from '../read-consistency.ts';

const MAX_REQUEST_BYTES = 1 << 20;

export function secretHandlers(options: HandlersOptions) {
  const { replica } = options;
  return implement({
    listSecrets: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);

      const { state } = replica;
      const all = [...state.secrets.byId.keys()];
      const owners = new Set(query.application ? [query.application] : all.map(toSecretOwner));
      if (caller?.queues !== undefined) {
        for (const owner of owners) {
          const denial = checkApplication(state, scopeOf(caller), owner);
          if (denial !== null) owners.delete(owner);
        }
      }

      const ids = all.filter((id) => owners.has(toSecretOwner(id)));
      return { secrets: toViews(state, ids), revision: state.revision };
    },

    setSecrets: async ({ body }, { caller }) => {
      const { application } = body;
      const values = Object.entries(body.values);
      for (const [name, value] of values) checkValue(name, value);
      requireSize(values, MAX_REQUEST_BYTES, 'values', 'set fewer at once');

      await replica.read();

      const ids = values.map(([name]) => toSecretId(application, name));
      const getVersionOf = (id: string) => replica.state.secrets.byId.get(id)?.version;
      const before = ids.map(getVersionOf);
      const command = { type: 'setSecrets', application, values } as const;
      const bytes = measureJson(command, Number.POSITIVE_INFINITY);
      const { revision } = await proposeOrThrow(replica, command, caller, bytes);

      const text = findBackupWarning(options);
      return {
        secrets: toViews(replica.state, ids),
        changed: ids.filter((id, index) => getVersionOf(id) !== before[index]).map(toSecretName),
        warnings: text === null ? [] : [{ code: 'secretsNotBackedUp' as const, text }],
        revision,
      };
    },

    revertSecret: async ({ params: { id }, body: { version } }, { caller }) => {
      await replica.read();
      await proposeOrThrow(replica, { type: 'revertSecret', id, version }, caller);
      const [view] = toViews(replica.state, [id]);
      if (view === undefined) throw secretNotFound(id);
      return view;
    },

    removeSecret: async ({ params: { id } }, { caller }) => {
      await replica.read();
      return proposeForRevision(replica, { type: 'removeSecret', id }, caller);
    },
  });
}

function checkValue(name: string, value: string): void {
  if (Buffer.byteLength(value) > MAX_SECRET_BYTES)
    throw fieldError(['values', name], `a secret may have at most ${MAX_SECRET_BYTES} bytes`);
  if (/[\0\p{Surrogate}]/u.test(value))
    throw fieldError(['values', name], 'it is not text: store it as base64');
}

/** Returns views sorted by id. Secrets that do not exist are left out. */
function toViews(state: ClusterState, ids: readonly string[]): SecretView[] {
  const users = findSecretUsers(state);
  // For each secret, the services that still use an older version of it.
  const outdated = new Map<string, Set<string>>();
  for (const service of state.services.byId.values()) {
    if (service.isRemoving) continue;
    for (const id of listOutdatedSecrets(state, getVersion(service)))
      addTo(outdated, id, service.id);
  }

  return ids
    .toSorted()
    .flatMap((id) => state.secrets.byId.get(id) ?? [])
    .map(({ id, version, previousVersion, values, updatedAt }) => ({
      application: toSecretOwner(id),
      name: toSecretName(id),
      version,
      previousVersion,
      storedVersions: values.map((value) => value.version),
      updatedAt: toWallTime(state.clockSegments, updatedAt),
      usedBy: [...(users.get(id) ?? [])].sort(),
      outdatedServices: [...(outdated.get(id) ?? [])].sort(),
    }));
}
