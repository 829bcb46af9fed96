import { Type } from 'typebox';
import * as volumeBackups from '../backups/volume-schemas.ts';
import { Query, TargetsResponseSchema } from '../schemas/common.ts';
import * as deployments from '../schemas/deployments.ts';
import * as exec from '../schemas/exec.ts';
import * as secrets from '../schemas/secrets.ts';
import * as services from '../schemas/services.ts';
import * as volumes from '../schemas/volumes.ts';
import { Consistency, ConsistencyQuery, RevisionSchema, type SomeRows } from './common.ts';

export const SERVICE_CONTRACTS = {
  apply: {
    query: Query({
      dryRun: Type.Enum(['true', 'false'], {
        description: 'Reports what would change, without changing anything',
      }),
      prune: Type.Enum(['true', 'false'], {
        description:
          "Removes the application's services and schedules that are no longer in the file",
      }),
      adopt: Type.Enum(['true', 'false'], {
        description:
          'What to do if a name in the file already exists outside of any application. With true, the application takes the existing item over. With false, the application creates its own. By default, the request is refused',
      }),
      replace: Type.Enum(['true', 'false'], {
        description:
          'Allows a file without a name to change a service that has a volume, even if a different file without a name has applied that service',
      }),
      source: Type.String({
        minLength: 1,
        maxLength: 1024,
        description:
          'A text that distinguishes this file from other files without a name, such as its absolute path',
      }),
    }),
    body: services.ManifestSchema,
    response: services.ApplyResultSchema,
  },
  listServices: { query: ConsistencyQuery, response: services.ServicesResponseSchema },
  getService: {
    query: Query({
      maxInstances: Type.Integer({
        minimum: 1,
        description:
          'The maximum number of instances to return. Instances that are not healthy come first',
      }),
      consistency: Consistency,
    }),
    response: services.ServiceViewSchema,
  },
  scaleService: { body: services.ScaleServiceBodySchema, response: services.ServiceViewSchema },
  restartService: { body: services.RestartServiceBodySchema, response: services.ServiceViewSchema },
  createExec: { body: exec.CreateExecBodySchema, response: exec.CreatedExecSchema },
  continueExec: { body: exec.ContinueExecBodySchema, response: exec.ExecProgressSchema },
  relayExec: { body: exec.ExecRequestSchema, response: exec.ExecResponseSchema },
  rollbackService: {
    body: services.RollbackServiceBodySchema,
    response: services.ServiceViewSchema,
  },
  removeService: { response: RevisionSchema },
  listDeployments: { query: ConsistencyQuery, response: deployments.DeploymentsResponseSchema },
  rollbackApplication: {
    body: deployments.RollbackApplicationBodySchema,
    response: deployments.DeploymentViewSchema,
  },
  listSecrets: {
    query: Query({ consistency: Consistency, application: secrets.ApplicationName }),
    response: secrets.SecretsResponseSchema,
  },
  setSecrets: { body: secrets.SetSecretsBodySchema, response: secrets.SetSecretsResultSchema },
  revertSecret: { body: secrets.RevertSecretBodySchema, response: secrets.SecretViewSchema },
  removeSecret: { response: RevisionSchema },
  listVolumes: { query: ConsistencyQuery, response: volumes.VolumesResponseSchema },
  getVolume: { query: ConsistencyQuery, response: volumes.VolumeViewSchema },
  createVolume: { body: volumes.VolumeNodeBodySchema, response: volumes.VolumeViewSchema },
  moveVolume: { body: volumes.MoveVolumeBodySchema, response: volumes.VolumeViewSchema },
  deleteVolume: { response: volumes.DeleteVolumeResponseSchema },
  deleteVolumeCopy: {
    query: volumes.DeleteCopyQuerySchema,
    response: volumes.DeleteVolumeResponseSchema,
  },
  listVolumeBackups: { response: volumeBackups.VolumeBackupsResponseSchema },
  backUpVolume: { response: volumeBackups.VolumeTaskResponseSchema },
  planVolumeRestore: {
    query: volumeBackups.RestoreQuerySchema,
    response: volumeBackups.RestorePlanSchema,
  },
  restoreVolume: {
    body: volumeBackups.RestoreBodySchema,
    response: volumeBackups.VolumeTaskResponseSchema,
  },
  listEndpoints: { response: services.EndpointsResponseSchema },
  listServiceTargets: {
    query: services.ServiceTargetsQuerySchema,
    response: TargetsResponseSchema,
  },
  getTraefikConfig: { response: services.TraefikConfigSchema },
} as const satisfies SomeRows;
