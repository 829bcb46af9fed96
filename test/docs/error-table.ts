import type { CliCode } from '../../src/terminal/exit.ts';

export const SECTIONS = {
  api: 'From a manager',
  cli: 'From the command line',
  startup: "From a manager's startup and disk",
};

type Entry = readonly [section: keyof typeof SECTIONS, cause: string, cure: string];

/** The source of docs/reference/errors.md. A missing or unknown code does not compile. */
export const ERRORS: Record<CliCode, Entry> = {
  invalidRequest: [
    'api',
    'A field, a header or the path of the request is not valid',
    'Correct the value that the message names',
  ],
  bodyTooLarge: [
    'api',
    'A task or a whole request is larger than the manager allows',
    'Store the data elsewhere and pass a reference, or submit fewer tasks at once',
  ],
  unsupportedMediaType: [
    'api',
    'The body is not JSON in UTF-8, or it is compressed',
    'Send it as `application/json`, uncompressed',
  ],
  routeNotFound: ['api', 'The API has no such path', '`GET /v1/openapi.json` lists all routes'],
  methodNotAllowed: [
    'api',
    'The path does not support this method',
    'Use a method from the `Allow` header',
  ],
  tokenMissing: [
    'api',
    'The manager requires a token, and the request did not have one',
    'Run `quorate login`, or pass `--token-file`. In the SDK, set the option `token`',
  ],
  tokenInvalid: [
    'api',
    'The token was revoked, has expired or never existed',
    'Ask an admin to create a new token with `quorate tokens create`',
  ],
  tokenWrongCluster: [
    'api',
    'The token belongs to another cluster',
    'Check the address, and use a token of that cluster',
  ],
  certificateUntrusted: [
    'api',
    'The certificate was signed by another CA, was issued to someone else, or belongs to a manager that is not a member of the cluster',
    'Check the address and the token, then let the machine join the cluster again. See [tls.md](../operations/tls.md#tokens)',
  ],
  certificateRevoked: [
    'api',
    "The worker's join token was revoked, its node was removed, or another worker has taken over its node",
    'Start the worker with a valid token. See [tls.md](../operations/tls.md#nodes-and-their-names)',
  ],
  certificateExpired: [
    'api',
    'The certificate has expired',
    'Check the clocks of both machines, then see [tls.md](../operations/tls.md#certificates)',
  ],
  certificateNotYetValid: [
    'api',
    'The certificate is not valid yet',
    'Check the clocks of both machines, then see [tls.md](../operations/tls.md#certificates)',
  ],
  permissionDenied: [
    'api',
    'The token does not allow this request',
    'Ask for a token with the role that the message names',
  ],
  wrongScheme: [
    'api',
    'The address begins with `http://` although the manager or the token needs TLS, or with `https://` although the manager does not use TLS',
    'Use the address that the message suggests',
  ],
  taskNotFound: [
    'api',
    'The task was never submitted, was deleted or purged, or is in a queue that your token cannot see',
    'Check the id. To keep finished tasks for longer, raise `--task-retention`',
  ],
  filesNotFound: [
    'api',
    'The task has no files, has not succeeded, or is a workflow or array',
    'After a failure, set `allowFailed`. For a workflow or array, ask for the files of each of its tasks',
  ],
  filesUnavailable: [
    'api',
    "The node that keeps the task's files does not respond",
    'Try again when the node is back',
  ],
  filesGone: [
    'api',
    "The task's files have expired, have made room for newer files, or were lost or damaged on their node",
    'Run the task again',
  ],
  waitSetNotFound: [
    'api',
    'The leader has changed, the wait set has not received a request for 30 s, or the wait set belongs to another token',
    'Create a new wait set, and add the waits again. The SDK does this automatically',
  ],
  scheduleNotFound: [
    'api',
    'There is no schedule with this name',
    'Run `quorate schedules` to list the schedules',
  ],
  nodeNotFound: [
    'api',
    'The node never registered, or was removed',
    'Run `quorate nodes` to list the nodes. If the node is missing, start its worker',
  ],
  tokenNotFound: [
    'api',
    'There is no token with this id',
    'Run `quorate tokens` to list the tokens',
  ],
  managerNotFound: [
    'api',
    'There is no manager with this name',
    'Run `quorate managers` to list the managers',
  ],
  verificationNotFound: [
    'api',
    'The leader has no verification for this revision. It keeps only the last 16 verifications, in memory',
    'Start a new verification with `quorate verify`',
  ],
  workflowNotFound: [
    'api',
    'There is no workflow or array with this id',
    'Run `quorate workflows` to list the workflows and arrays',
  ],
  dependencyNotFound: [
    'api',
    'A task in `dependsOn` was never submitted, was deleted, or is in a queue that your token cannot see',
    'Submit the dependency first, or submit both tasks in one [workflow](../guides/workflows.md)',
  ],
  retryRejected: [
    'api',
    'The task cannot run again now. For example, its workflow was deleted or is being cancelled, the task belongs to a service, or you must choose whether to repeat a step that a cancel has aborted',
    'The message gives the exact reason, and says what to do',
  ],
  taskConflict: [
    'api',
    'A different task already has this id',
    'Choose another id, or leave the id out',
  ],
  taskFinished: [
    'api',
    'You tried to cancel or signal a task that has already finished, or to retry a task that has succeeded',
    'To run the task again, use `quorate retry ID`. If the task succeeded, submit it again with a new id',
  ],
  taskNotFinished: [
    'api',
    'You tried to delete a task that has not finished or a workflow whose member owes an undo, or to retry a task that is still being cancelled',
    'Wait until the task has finished. To delete an unfinished task, cancel it first',
  ],
  descendantsUnknown: [
    'api',
    'The task was deleted, but retention had removed the links to a very old or very deep child, which may belong to that task',
    'Look at the child that the message names, and delete it if it belongs to the task',
  ],
  notSleeping: [
    'api',
    'The task has not begun the sleep with this name yet, or that sleep has already ended',
    'Run `quorate explain` to see what the task is waiting for',
  ],
  taskNotPending: [
    'api',
    'Only a pending task can be changed, and this task has already started or finished',
    'If you still need the change, cancel the task and submit a new task',
  ],
  uniqueConflict: [
    'api',
    'Another task already holds the same unique key',
    'Wait until the other task has finished, or choose another `onConflict`. See [tasks.md](../guides/tasks.md#unique-keys)',
  ],
  tooManyQueues: [
    'api',
    'The cluster has reached its limit of 10,000 queues that have settings or unfinished tasks',
    'If you have a queue for each tenant, use groups instead. Remove the settings of unused queues with `quorate queues reset`',
  ],
  serviceNotFound: [
    'api',
    'No service has this name, or the service is in a queue that your token cannot see',
    'Run `quorate services` to list the services',
  ],
  execNotAllowed: [
    'api',
    "The worker on the instance's node does not allow running commands in instances",
    'Start the worker or agent with `--allow-service-exec`',
  ],
  execUnavailable: [
    'api',
    "The command was not started. Either no instance is running, or the instance's node does not respond, is running too many commands, or would not be able to kill this command",
    'The message gives the exact reason. It is safe to try again',
  ],
  execInterrupted: [
    'api',
    'The command was killed, because its instance or worker ended, or because the connection broke. Part of the command may have run',
    'Check what the command has done before you run it again',
  ],
  serviceConflict: [
    'api',
    'The service does not allow this change. For example, you cannot scale a global service, or change the `queue` of a service. You also get this code if the cluster has too many services',
    'The message gives the exact reason, and says what to do',
  ],
  deploymentConflict: [
    'api',
    'The application cannot be rolled back. For example, it has no earlier successful deployment, or its latest deployment has failed and was already taken back',
    'The message gives the exact reason, and says what to do',
  ],
  deploymentNotFound: [
    'api',
    "The deployment that you are waiting for is not in the application's history, which has only the latest deployments",
    'Call `applications.deployments` to list the history',
  ],
  applicationNotFound: [
    'api',
    'No service, schedule or volume that the token can see belongs to this application',
    'Run `quorate applications` to list the applications',
  ],
  volumeNotFound: [
    'api',
    'No volume has this name, or the volume is in a queue that your token cannot see',
    'Run `quorate volumes` to list the volumes',
  ],
  channelNotFound: [
    'api',
    'The cluster has no notification channel with this name',
    'Run `quorate channels` to list the channels',
  ],
  secretNotFound: [
    'api',
    'The application has no secret with this name',
    'Run `quorate secrets` to list the secrets',
  ],
  secretUnset: [
    'api',
    'The file that you applied, or a restart or rollback, needs a secret that has no value. Nothing was changed',
    'Give the secret a value with `quorate secrets set`',
  ],
  storeNotSet: [
    'api',
    'The cluster has no store for backups, or a restore without the recovery key has left the store without credentials',
    'Set the store with `quorate backup store set`, as [backup.md](../operations/backup.md#back-up-the-cluster) describes',
  ],
  storeUnreachable: [
    'api',
    'The store for backups did not respond, or responded with a server error',
    'Check the endpoint, the network and the state of the store',
  ],
  storeAccessDenied: [
    'api',
    'The store for backups has rejected the access key, or the key lacks a permission. An independent copy of a cluster also gets this error if it tries to change the store of the original',
    'The message says which part of the key is wrong, or which permission is missing',
  ],
  storeMisconfigured: [
    'api',
    'The bucket, the region, the endpoint or a clock is wrong',
    'The message says which of them to correct',
  ],
  backupNotFound: [
    'api',
    'The store has no such backup',
    'Check the bucket and the prefix, and look for the id with `quorate backup list`',
  ],
  backupAmbiguous: [
    'api',
    'The prefix holds the backups of several clusters',
    'Choose one of the clusters that the message lists, or name a backup by its id',
  ],
  volumeTaskFailed: [
    'api',
    'The task that backs up or restores a volume has failed or was cancelled. No data was deleted',
    'Read the log of the task with `quorate logs`, remove the cause, and repeat the command',
  ],
  backupDamaged: ['api', 'The backup is truncated or corrupted', 'Use another backup'],
  recoveryKeyWrong: [
    'api',
    'The recovery key is missing, or does not belong to the backup or the cluster',
    'For a backup, use the key that was current when the backup was made. If the key of a running cluster is lost, create a new key with `quorate backup key`',
  ],
  secretConflict: [
    'api',
    'The secret is in use, the secret has no such version, or the secrets would take too much space',
    'The message gives the exact reason, and says what to do',
  ],
  ownerConflict: [
    'api',
    'The file defines a service, volume or schedule that already exists, and that belongs to another application or file, or has no owner yet. Nothing was stored',
    'Give each file its own `name`. To take over what already exists, use `--adopt` or `--replace`, as the message says',
  ],
  volumeConflict: [
    'api',
    'The volume is in use, has another writer, or is on another node. You also get this code if a mount has another writer, or if the cluster has too many volumes',
    'The message gives the exact reason, and says what to do',
  ],
  rolloutFailed: [
    'api',
    'The new version of a service did not become healthy, its `beforeRollout` task failed, or another version replaced it during the rollout',
    'Read the cause and the output in the message, and apply a corrected version',
  ],
  waitTimeout: [
    'api',
    'The client has stopped waiting for a task, and has thrown a `WaitTimeoutError`. The task continues',
    'Wait again, or cancel the task. If the task is pending, `quorate explain ID` shows why',
  ],
  rolloutIncomplete: [
    'api',
    'The rollout did not finish within the time that you waited for it. The rollout continues',
    'Run `quorate services NAME` to see what the rollout is waiting for',
  ],
  orderConflict: [
    'api',
    'The queue cannot become `ordered` now, because some of its tasks are waiting for dependencies, and could block their groups',
    'Wait until those tasks have started, or cancel them',
  ],
  queueFull: [
    'api',
    'The number of pending tasks in the queue has reached `maxPending`',
    'Submit again later, or raise `maxPending`',
  ],
  tooManyPauses: [
    'api',
    'A thousand queues, or a thousand groups of one queue, are already paused, which is the limit',
    'Resume some of them, or pause the whole cluster or queue instead',
  ],
  deadlineExceeded: [
    'api',
    'The task cannot meet its deadline, and was not accepted',
    'Submit the task with a later deadline',
  ],
  sessionSuperseded: [
    'api',
    'A worker used a registration that a newer registration has replaced',
    'You do not need to do anything. The worker will register again, or will stop if another worker has taken over its node',
  ],
  drainIncomplete: [
    'api',
    'The drain will not finish by itself, because a task keeps running after it was cancelled, an instance cannot move away from its data, or somebody has undrained the node',
    'Stop the worker, use `quorate cancel --force`, or give the drain a `--deadline`',
  ],
  nodeConflict: [
    'api',
    'The node belongs to another worker or join token',
    'Choose another name with `--node`, or free the name with `quorate nodes delete`. If the response has a `Retry-After` header, wait and try again',
  ],
  nameConflict: ['api', 'A manager or a token already has this name', 'Choose another name'],
  addressConflict: [
    'api',
    'Another manager has this address',
    'Choose another address, or remove that manager',
  ],
  tooManyManagers: [
    'api',
    'The cluster already has fifteen managers, which is the limit',
    'Remove a manager first, with `quorate managers remove NAME`',
  ],
  managerTooOld: [
    'api',
    'A worker has connected to a manager of a release that the worker does not support. The worker has not registered',
    '[Upgrade the managers](../operations/upgrade.md#finish-the-upgrade) before the workers',
  ],
  upgradeUnfinished: [
    'api',
    'A task uses a field that needs a newer cluster version, or `quorate upgrade finish` found a manager that is not upgraded. Nothing was changed',
    'Finish upgrading the managers. See [upgrade.md](../operations/upgrade.md#finish-the-upgrade)',
  ],
  membershipChangeInProgress: [
    'api',
    'Another change of the managers or the CA is in progress, or a leadership transfer failed',
    'Try again. `quorate managers` shows which manager is lagging behind',
  ],
  caInUse: [
    'api',
    'Removing the older CAs could lock out managers, workers or the holders of tokens',
    'The message names who would be locked out. To remove the CAs anyway, use `quorate ca prune --force`',
  ],
  quorumAtRisk: [
    'api',
    'The change would leave too few voting managers',
    'The message says what to do first, usually to start or add another manager',
  ],
  lastAdmin: [
    'api',
    'This is the last admin token that is valid for at least another day',
    'Create another admin token first, with `quorate tokens create NAME --role admin`',
  ],
  wrongCluster: [
    'api',
    'The manager at this address belongs to another cluster',
    'Check the addresses',
  ],
  wrongTerm: [
    'api',
    'The header `x-quorate-term` of a write does not name the current term, so the request may be an old one that has arrived late',
    "Send the request again with the `term` from this error. Quorate's own clients do that for you. An earlier try of the same call may have been carried out",
  ],
  staleTimeline: [
    'api',
    'The cluster was recovered or restored, which begins a new timeline, and this process still belongs to the old timeline',
    'Use another manager. If a manager reports this about its own disk, see [alerts.md](../operations/alerts.md#managersilent)',
  ],
  cursorExpired: [
    'api',
    'The cursor of the list was created before the cluster was recovered or restored',
    'Read the list again from the beginning',
  ],
  compacted: [
    'api',
    'The requested events are no longer kept',
    'Continue from the `cursor` in the response. Earlier events are lost',
  ],
  overloaded: [
    'api',
    'The manager has reached a limit, and did not accept the request',
    'Wait for the time in the `Retry-After` header, and try again. Submit many tasks in one request instead of one at a time. See [alerts.md](../operations/alerts.md#quorateoverloaded)',
  ],
  stateFull: [
    'api',
    "The cluster's state has reached its size limit, either for unfinished tasks, schedules and unique keys, or for nodes. The request had no effect",
    'Wait for the time in the `Retry-After` header and try again, or see [alerts.md](../operations/alerts.md#statenearlyfull)',
  ],
  storageNearlyFull: [
    'api',
    'The disks of most managers are nearly full, so the cluster does not accept tasks',
    'Free some disk space. See [alerts.md](../operations/alerts.md#disksfull)',
  ],
  notBootstrapped: [
    'api',
    'The cluster is being bootstrapped, or this manager has not joined yet. The request had no effect',
    'Start the other managers, then retry',
  ],
  noLeader: [
    'api',
    'There is no leader, or no manager could be reached. The request had no effect. If you were waiting for a task, the task continues',
    'Try again. If the error persists, see [alerts.md](../operations/alerts.md#noleader)',
  ],
  notReady: [
    'api',
    '`/readyz` returns this code while the manager or worker is not ready to serve',
    'Wait. If the error persists, fix the cause that `detail` names',
  ],
  outcomeUnknown: [
    'api',
    'The response to a write was lost. The write may have taken effect',
    'Send the request again with the same id, which is safe',
  ],
  shuttingDown: [
    'api',
    'The manager, the worker or the client was stopped',
    'Use another manager, or create a new client',
  ],
  internal: [
    'api',
    'Quorate has a bug, or the response came from something other than Quorate',
    "Check the address and the manager's log. Please report bugs",
  ],
  usage: [
    'cli',
    'A command, flag or value is invalid',
    'Run `quorate COMMAND --help` to see the correct usage',
  ],
  invalidConfig: [
    'cli',
    'Settings conflict with each other or with the data directory',
    'Correct the settings that the message names. `quorate config check` shows where each setting comes from',
  ],
  invalidHandlers: [
    'cli',
    'The file given in `--handlers` cannot be loaded, or contains no handlers',
    'Use an ES module whose default export is `defineHandlers({...})`. See [handlers.md](../guides/handlers.md#threads)',
  ],
  devFailed: [
    'cli',
    'A process of `quorate dev` did not start, or no leader was elected',
    'Fix the error that is printed above this error. Add `--logs` to see more output',
  ],
  stopTimeout: [
    'cli',
    'A manager or worker did not stop in time, and was terminated',
    'If it happens again, report it with the message',
  ],
  outputFailed: [
    'cli',
    'The command has done its work, but could not write to stdout, usually because a disk is full',
    'Free disk space, then look up the result',
  ],
  systemError: [
    'cli',
    'The operating system rejected an operation',
    'Fix the system error in the message, such as `EACCES`',
  ],
  addressInUse: [
    'startup',
    'The port is already in use, perhaps by a manager that listens on all addresses',
    'Free the port, or choose another port',
  ],
  addressUnavailable: [
    'startup',
    'The machine cannot listen on this address',
    'Use an address of this machine, and a port that you are allowed to use',
  ],
  storageLocked: [
    'startup',
    'Another process has the data directory open',
    'Stop that process, or give each manager its own directory',
  ],
  storageOpenFailed: [
    'startup',
    'The data directory cannot be created or opened, or it contains files although it must be empty',
    'Check the contents and the owner of the directory, and how it is mounted',
  ],
  storageWriteFailed: [
    'startup',
    'The disk rejected a write. The manager stops, and no data is lost',
    'Free space or replace the disk, then restart the manager',
  ],
  storageClosed: [
    'startup',
    'The storage was used after it was closed',
    'This is a bug. Please report it',
  ],
  storageDamaged: [
    'startup',
    'The data on disk is corrupted',
    'Start the manager again. If that fails too, let the manager rejoin the cluster with `quorate join HOST:PORT --rejoin`, as [alerts.md](../operations/alerts.md#managersilent) describes. For a single manager or agent, use `quorate recover --salvage-to NEW`, as [restore.md](../operations/restore.md#salvage-a-damaged-directory) describes',
  ],
  snapshotDamaged: [
    'startup',
    'A snapshot from another manager failed its checksums, and was discarded',
    'You do not need to do anything. The snapshot will be sent again',
  ],
  identityMismatch: [
    'startup',
    'The data directory belongs to another cluster or manager, or contains a mix of files from two of them',
    'Give each manager its own directory',
  ],
  formatVersion: [
    'startup',
    'The directory has a format that this release cannot read',
    'Start the release that wrote the directory',
  ],
  managerRemoved: [
    'startup',
    'The disk no longer belongs to the cluster, because its manager was removed or replaced',
    'Let the manager rejoin the cluster with `quorate join HOST:PORT --rejoin`. See [alerts.md](../operations/alerts.md#managersilent)',
  ],
  diskRolledBack: [
    'startup',
    "The disk holds an old copy of the manager's data, or its file `start` was damaged",
    'Let the manager rejoin the cluster with `quorate join HOST:PORT --rejoin`. See [alerts.md](../operations/alerts.md#managersilent)',
  ],
  diskCopied: [
    'startup',
    'Another copy of this disk has run in the cluster',
    'If there is a copy that was not rejected, start that copy. Otherwise, rejoin the cluster with `quorate join HOST:PORT --rejoin`',
  ],
  versionTooOld: [
    'startup',
    "The cluster was upgraded, and this manager runs an older release. The manager's data has not been changed",
    'Start the release that the message names, or a newer release. See [upgrade.md](../operations/upgrade.md#how-to-go-back)',
  ],
  dataTooOld: [
    'startup',
    'The data directory or the backup was written by a release before 0.12.0. The data has not been changed',
    '[Move the data through 0.12.0](../operations/upgrade.md#from-a-clone-of-0110)',
  ],
  applyFailed: [
    'startup',
    'A bug: applying a log entry threw an error',
    'Follow the [runbook](../operations/alerts.md#a-command-cannot-be-applied), and report the bug',
  ],
  stateEncodingFailed: [
    'startup',
    'A bug: encoding the state for the disk threw an error',
    'Follow the [runbook](../operations/alerts.md#the-state-cannot-be-written), and report the bug',
  ],
  controllerFailed: [
    'startup',
    'A bug: a controller of the leader threw an error',
    'Follow the [runbook](../operations/alerts.md#a-controller-fails), and report the bug',
  ],
  clusterExists: [
    'startup',
    'The directory was prepared by `quorate init`, but a manager in `--initial-cluster` already belongs to a cluster',
    'Let the manager rejoin that cluster: `quorate join HOST:PORT --data-dir DIR --token-file FILE`',
  ],
  clusterRunning: [
    'startup',
    '`restore --take-over` or `recover` would replace a cluster that still has a quorum',
    'Stop the managers of the running cluster first. If you only want to practise a restore, run a [drill](../operations/restore.md#rehearse-by-hand)',
  ],
  planRefused: [
    'cli',
    '`quorate cluster` has found a machine that is not ready, or a change that would be unsafe',
    'Do what the message says, and run the command again. See [the safety rules](../operations/install.md#what-the-command-refuses)',
  ],
  clusterLocked: [
    'cli',
    'Another `quorate cluster` command is changing these machines, or this command has lost its lock',
    'Run the command again when the other one has ended. A lock never has to be removed by hand',
  ],
  machineFailed: [
    'cli',
    'A step of `quorate cluster` has failed on a machine, or the machine did not become healthy',
    'Read the output in the message, correct the cause, and run the command again',
  ],
  releaseUnavailable: [
    'cli',
    '`quorate cluster` could not download the package, its dependencies or Node.js',
    'Check your connection, or [name local files](../operations/install.md#without-internet-access)',
  ],
  backupFormat: [
    'startup',
    'The backup has a format that this release cannot read',
    'Restore the backup with the release that made it',
  ],
};
