import { isUpToDate, pinSecrets } from '../../../../cluster/queries/services/secrets.ts';
import { isSame } from '../../../../cluster/queries/services/services.ts';
import type { NodeLoad } from '../../../../cluster/state/entries.ts';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.ts';
import type { FileOrigin } from '../../../../model/application.ts';
import type { ManifestPart } from '../../../../model/command.ts';
import { getVersion, type Service, type ServiceVersion } from '../../../../model/service.ts';
import { listImageVolumeWarnings } from '../../../../model/services/image-volumes.ts';
import {
  bindManagers,
  formatManagers,
  MANAGERS_VARIABLE,
} from '../../../../model/services/managers-variable.ts';
import type { ServiceDefinition } from '../../../../protocol/schemas/services.ts';
import { planFit } from '../../../services/capacity-forecast.ts';
import { type ParsedService, parseService } from '../../../services/definition.ts';
import {
  type Change,
  chooseAction,
  diff,
  diffServices,
  keyFiles,
  SERVICE_SHAPE,
} from '../../../services/diff.ts';
import type { FileSecrets } from '../../../services/file-secrets.ts';
import { describeMemoryLimit, describePorts, describeTag } from '../../../services/notes.ts';
import { checkNewServiceId } from '../../../services/rights.ts';
import type { ServiceFinder } from '../../../services/run-config.ts';
import { type Caller, requireRole } from '../../../shared/roles.ts';
import { diffPins } from '../../../summaries/secret-notes.ts';
import type { HandlersOptions } from '../options.ts';

/** A queue, service or schedule: the change that the user sees, and the command that makes it. */
export interface Item {
  readonly change: Change;
  readonly command: ManifestPart;
  /** The tasks that this item defines. Their volumes are given by id. */
  readonly tasks?: readonly Pick<ServiceDefinition, 'volumes'>[];
}

/** What a service needs to know about the rest of its file. */
export interface FileContext {
  /**
   * The load of each node once the services before this service have been placed
   * (capacity-forecast.ts).
   */
  readonly loads: Map<NodeEntry, NodeLoad>;
  readonly find: ServiceFinder;
  readonly application: string;
  readonly origin: FileOrigin;
  readonly secrets: FileSecrets;
}

type BoundService = ParsedService & Pick<ServiceVersion, 'managers'>;

export function planService(
  { replica }: HandlersOptions,
  id: string,
  definition: ServiceDefinition,
  caller: Caller | null,
  { loads, find, application, origin, secrets }: FileContext,
): Item {
  requireRole(caller, 'execute');

  const { state } = replica;
  secrets.check(definition);
  const { settings, template } = parseService(replica, id, definition, caller, find, application);
  // Replace the names of secrets with their ids, and fill in the managers' addresses.
  const managers = formatManagers(replica.members.managers);
  const parsed: BoundService = {
    settings,
    ...bindManagers(secrets.bindService(template), managers),
  };

  checkNewServiceId(state, id, caller);
  const tokenId = caller?.token ?? '';
  const command = { type: 'upsertService', ...parsed, tokenId, origin } as const;

  const existing = state.services.byId.get(id);
  const current = existing && getVersion(existing);
  const replacesInstances = current !== undefined && !isUpToDate(state, current, parsed.template);

  const notes = describePorts(replica, parsed);
  const warnings = describeMemoryLimit(replica, parsed);
  if (existing) warnings.push(...listImageVolumeWarnings(existing, parsed.template));

  const isNew = existing === undefined || existing.isRemoving;
  if (!isNew && !replacesInstances) notes.push(...describeTag(existing));
  const fields = isNew
    ? diffNewService(state, definition, parsed)
    : diffStoredService(state, existing, parsed, replacesInstances);

  return {
    change: {
      kind: 'service',
      id,
      action: chooseAction(isNew, replacesInstances || fields.length > 0),
      fields,
      replacesInstances,
      ...(warnings.length > 0 && { warnings }),
      ...(notes.length > 0 && { notes }),
      fit: planFit(state, parsed, replacesInstances, loads),
    },
    command,
    tasks: [definition],
  };
}

/** The fields of a new service, and its pins: the version of each secret that it will use. */
const diffNewService = (
  state: ClusterState,
  definition: ServiceDefinition,
  { template }: ParsedService,
): Change['fields'] => [
  ...diff(null, keyFiles(definition), SERVICE_SHAPE),
  ...diffPins({}, pinSecrets(state, template).secrets),
];

function diffStoredService(
  state: ClusterState,
  service: Service,
  parsed: BoundService,
  replacesInstances: boolean,
): Change['fields'] {
  const current = getVersion(service);
  const rolloutChange = replacesInstances ? {} : describeRolloutChange(service);
  const fields = [
    ...diff({ application: service.application }, { application: parsed.settings.application }),
    ...diffServices(current, parsed, rolloutChange),
    ...diffPins(current.secrets, pinSecrets(state, parsed.template).secrets),
  ];

  // A change in where the managers' addresses are filled in replaces no instance. It must still be
  // listed, because a file without any listed change is not stored.
  if (!replacesInstances && !isSame(current.managers?.paths, parsed.managers?.paths))
    fields.push({
      field: MANAGERS_VARIABLE,
      before: describeManagersUse(current),
      after: describeManagersUse(parsed),
    });
  return fields;
}

/**
 * Applying the current version again accepts a rollback, or retries a failed rollout. Returns the
 * state of the rollout before and after, or nothing if that state stays the same.
 */
function describeRolloutChange({ rollout: { state } }: Service) {
  if (state === 'rolledBack') return { before: { rollout: state }, after: { rollout: 'complete' } };
  if (state === 'failed') return { before: { rollout: state }, after: { rollout: 'progressing' } };
  return {};
}

const describeManagersUse = ({ managers }: Pick<ServiceVersion, 'managers'>): string =>
  managers === undefined ? 'written out' : 'filled in at each start';
