import type { CliCode } from '../../src/cli/lib/exit.js';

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
    'A field, a header or a path is not valid',
    'Correct what the message names',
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
  routeNotFound: ['api', 'The API has no such path', '`GET /v1/openapi.json` lists them'],
  methodNotAllowed: [
    'api',
    'The path does not support this method',
    'Use a method from the `Allow` header',
  ],
  tokenMissing: [
    'api',
    'This manager requires a token',
    '`quorate login`, `--token-file`, or the option `token`',
  ],
  tokenInvalid: [
    'api',
    'The token was revoked, has expired or never existed',
    'Ask an admin for a new one: `quorate tokens create`',
  ],
  tokenWrongCluster: [
    'api',
    'The token belongs to another cluster',
    'Check the address, and use a token of that cluster',
  ],
  certificateUntrusted: [
    'api',
    'The certificate is from another CA, was issued to someone else, or is for a manager that is not a member',
    'Check the address and the token, then let the machine join again: [tls.md](../operations/tls.md)',
  ],
  certificateRevoked: [
    'api',
    "The worker's join token was revoked, or its node was removed or has a new worker",
    'Start the worker with a valid token: [tls.md](../operations/tls.md#nodes-and-their-names)',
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
    'The token does not allow this',
    'Ask for a token with the role that the message names',
  ],
  wrongScheme: [
    'api',
    '`http://` where the manager speaks TLS, or `https://` where it does not',
    'Use the address that the message suggests',
  ],
  taskNotFound: [
    'api',
    'The task was never submitted, was deleted or purged, or is outside the queues of the token',
    'Check the id. `--task-retention` keeps tasks for longer',
  ],
  waitSetNotFound: [
    'api',
    'The leader has changed, the set had no request for 30 s, or it belongs to another token',
    'Create a new set, and add the waits again. The SDK does so by itself',
  ],
  scheduleNotFound: [
    'api',
    'There is no schedule with this name',
    '`quorate schedules` lists them',
  ],
  nodeNotFound: [
    'api',
    'The node never registered, or was removed',
    '`quorate nodes` lists them; start its worker',
  ],
  tokenNotFound: ['api', 'There is no token with this id', '`quorate tokens` lists them'],
  managerNotFound: ['api', 'There is no manager with this name', '`quorate managers` lists them'],
  verificationNotFound: [
    'api',
    'The leader knows no verification at this revision. It keeps the last 16 in memory',
    'Start a new one: `quorate verify`',
  ],
  workflowNotFound: [
    'api',
    'There is no workflow or array with this id',
    '`quorate workflows` lists them',
  ],
  dependencyNotFound: [
    'api',
    'A task in `dependsOn` was never submitted, was deleted, or is outside the queues of the token',
    'Submit it first, or submit both in one [workflow](../guides/workflows.md)',
  ],
  retryRejected: [
    'api',
    'The task cannot run again now: for example, its workflow was deleted or is being cancelled, or it belongs to a service',
    'The message says which, and what to do',
  ],
  taskConflict: ['api', 'A different task has this id', 'Choose another id, or omit it'],
  taskFinished: [
    'api',
    'The task has finished, so it cannot be cancelled or get a signal; or a retry found that it has succeeded',
    'To run it again, use `quorate retry ID`, or a new id if it succeeded',
  ],
  taskNotFinished: [
    'api',
    'Only a finished task can be deleted, and one that is being cancelled cannot be retried yet',
    'Wait for its end, or cancel it first',
  ],
  notSleeping: [
    'api',
    'The sleep with this name has not begun, or has ended',
    '`quorate explain` shows what the task waits for',
  ],
  taskNotPending: [
    'api',
    'Only a pending task can be changed',
    'It has started or finished. Cancel it and submit another, if needed',
  ],
  uniqueConflict: [
    'api',
    'Another task has the unique key',
    'Wait until it has finished, or choose another `onConflict`: [tasks.md](../guides/tasks.md#unique-keys)',
  ],
  tooManyQueues: [
    'api',
    '10,000 queues have settings or unfinished tasks',
    'Use groups for tenants, or `quorate queues reset` unused queues',
  ],
  serviceNotFound: [
    'api',
    'No service has this name, or it is outside the queues of the token',
    '`quorate services` lists them',
  ],
  execNotAllowed: [
    'api',
    "The worker of the instance's node runs no commands in instances",
    'Start the worker or agent with `--allow-service-exec`',
  ],
  execUnavailable: [
    'api',
    'The command was not started: no instance runs, or its node does not respond, runs too many commands, or could not kill this one',
    'The message says which. It is safe to try again',
  ],
  execInterrupted: [
    'api',
    'The command was killed, because its instance or worker has ended, or its connection broke. A part of it may have run',
    'Check what it has done before you run it again',
  ],
  serviceConflict: [
    'api',
    'The service does not allow this change, such as scaling a global service or changing its `queue`; or there are too many services',
    'The message says which, and what to do',
  ],
  applicationNotFound: [
    'api',
    'No service, schedule or volume that the token can see belongs to this application',
    '`quorate applications` lists them',
  ],
  volumeNotFound: [
    'api',
    'No volume has this name, or it is outside the queues of the token',
    '`quorate volumes` lists them',
  ],
  secretNotFound: [
    'api',
    'The application has no secret with this name',
    '`quorate secrets` lists them',
  ],
  secretUnset: [
    'api',
    'A file, restart or rollback needs a secret that has no value. Nothing was changed',
    'Set it with `quorate secrets set`',
  ],
  secretConflict: [
    'api',
    'The secret is in use, or has no such version; or secrets would take too much space',
    'The message says which, and what to do',
  ],
  ownerConflict: [
    'api',
    'A service, volume or schedule of the file belongs to another application or file, or to none yet. Nothing was stored',
    'Give each file its own `name`. To take something over, use `--adopt` or `--replace`, as the message says',
  ],
  volumeConflict: [
    'api',
    'The volume is in use, has another writer, or is on another node; a mount has another writer; or there are too many volumes',
    'The message says which, and what to do',
  ],
  rolloutFailed: [
    'api',
    'The new version of a service did not become healthy, its `beforeRollout` failed, or another version has replaced it',
    'Read the cause and the output in the message, and apply a corrected version',
  ],
  rolloutIncomplete: [
    'api',
    'The wait for a rollout timed out; the rollout continues',
    '`quorate services NAME` shows what it waits for',
  ],
  orderConflict: [
    'api',
    'The queue cannot become `ordered` now: some of its tasks wait for dependencies, and could block their groups',
    'Wait until they have started, or cancel them',
  ],
  queueFull: [
    'api',
    'The queue has `maxPending` pending tasks',
    'Submit again later, or raise `maxPending`',
  ],
  tooManyPauses: ['api', 'A thousand queues are paused', 'Resume some, or pause everything'],
  deadlineExceeded: [
    'api',
    'The task cannot meet its deadline, and was not accepted',
    'Submit it with a later deadline',
  ],
  sessionSuperseded: [
    'api',
    'A worker used a registration that has been replaced',
    'None needed: the worker registers again, or stops if another worker has its node',
  ],
  drainIncomplete: [
    'api',
    'The drain will not finish by itself: a task ignores its cancel, an instance cannot leave its data, or the node was undrained',
    'Stop the worker, use `quorate cancel --force`, or give a `--deadline`',
  ],
  nodeConflict: [
    'api',
    'The node belongs to another worker or join token',
    'Use another `--node`, or free the name with `quorate nodes remove`. With `Retry-After`, wait',
  ],
  nameConflict: ['api', 'A manager or a token has this name', 'Choose another name'],
  addressConflict: [
    'api',
    'Another manager has this address',
    'Choose another address, or remove that manager',
  ],
  tooManyManagers: [
    'api',
    'The cluster has fifteen managers',
    '`quorate managers remove NAME` first',
  ],
  upgradeUnfinished: [
    'api',
    'A task uses a field that needs a newer cluster version, or `quorate upgrade finish` found a manager that is not upgraded. Nothing was changed',
    'Finish upgrading the managers: [upgrade.md](../operations/upgrade.md)',
  ],
  membershipChangeInProgress: [
    'api',
    'Another change of the managers or the CA is in progress, or a leadership transfer failed',
    'Retry. `quorate managers` shows which manager lags',
  ],
  caInUse: [
    'api',
    'Removing the older CAs could lock out managers, workers or the holders of tokens',
    'The message names them. `quorate ca prune --force` locks them out',
  ],
  quorumAtRisk: [
    'api',
    'Too few voting managers would be left',
    'The message says what to do first, usually to start or add another manager',
  ],
  lastAdmin: [
    'api',
    'No other admin token is valid for another day',
    'Make one first: `quorate tokens create NAME --role admin`',
  ],
  wrongCluster: [
    'api',
    'The manager at this address belongs to another cluster',
    'Check the addresses',
  ],
  staleTimeline: [
    'api',
    'The cluster was recovered or restored, and this process still belongs to the old timeline',
    'Use another manager. If a manager reports this about its own disk, see [runbook.md](../operations/runbook.md#quoratemanagerdown)',
  ],
  cursorExpired: [
    'api',
    "The list's cursor is from before a recovery or restore",
    'Start the list again',
  ],
  compacted: [
    'api',
    'The requested events are no longer kept',
    'Continue from the `cursor` in the response. Earlier events are lost',
  ],
  overloaded: [
    'api',
    'The manager has reached a limit, and did not accept the request',
    'Retry after `Retry-After`, and submit in arrays: [runbook.md](../operations/runbook.md#quorateoverloaded)',
  ],
  stateFull: [
    'api',
    'Unfinished tasks, schedules and unique keys, or the nodes, are at their size limit. The request had no effect',
    'Try again after `Retry-After`, or see [runbook.md](../operations/runbook.md#quoratestatenearlyfull)',
  ],
  storageNearlyFull: [
    'api',
    'The disks of most managers are nearly full. No tasks are accepted',
    'Free disk space: [runbook.md](../operations/runbook.md#quoratediskfull)',
  ],
  notBootstrapped: [
    'api',
    'The cluster is being bootstrapped, or this manager has not joined yet. The request had no effect',
    'Start the other managers, then retry',
  ],
  noLeader: [
    'api',
    'There is no leader, or no manager could be reached. The request had no effect. If the request was a wait, its task continues',
    'Retry. If it persists: [runbook.md](../operations/runbook.md#quoratenoleader)',
  ],
  notReady: [
    'api',
    'From `/readyz`: this manager or worker cannot serve now',
    'Wait. If it persists, fix the cause that `detail` names',
  ],
  outcomeUnknown: [
    'api',
    'The response to a write was lost. The write may have taken effect',
    'Retry with the same id, which is safe',
  ],
  shuttingDown: [
    'api',
    'The manager, the worker or the client was stopped',
    'Use another manager, or create a new client',
  ],
  internal: [
    'api',
    'A bug, or a response that is not from Quorate',
    "Check the address and the manager's log. Please report bugs",
  ],
  usage: ['cli', 'A command, flag or value is invalid', '`quorate COMMAND --help`'],
  invalidConfig: [
    'cli',
    'Settings conflict with each other or with the data directory',
    'Correct those that the message names. `quorate config check` shows the source of each',
  ],
  invalidHandlers: [
    'cli',
    'The file of `--handlers` cannot be loaded or holds no handlers',
    'Use an ES module whose default export is `defineHandlers({...})`: [handlers.md](../guides/handlers.md)',
  ],
  devFailed: [
    'cli',
    'A process of `quorate dev` did not start, or no leader was elected',
    'Fix the error printed above it. `--logs` shows more',
  ],
  stopTimeout: [
    'cli',
    'A manager or worker did not stop in time, and was terminated',
    'If it happens again, report it with the message',
  ],
  outputFailed: [
    'cli',
    'stdout could not be written, usually because a disk is full. The work itself is done',
    'Free disk space, then look up the result',
  ],
  systemError: [
    'cli',
    'The operating system rejected something',
    'Fix the system error in the message, such as `EACCES`',
  ],
  addressInUse: [
    'startup',
    'Another process listens on the port',
    'Stop it, or choose another port',
  ],
  addressUnavailable: [
    'startup',
    'The machine cannot listen on this address',
    'Give an address of this machine, and a port that you may use',
  ],
  storageLocked: [
    'startup',
    'Another process has the data directory open',
    'Stop it, or give each manager its own directory',
  ],
  storageOpenFailed: [
    'startup',
    'The directory cannot be created or opened, or must be empty and is not',
    'Check its contents, owner and mount',
  ],
  storageWriteFailed: [
    'startup',
    'The disk rejected a write. The manager stops and loses nothing',
    'Free space or replace the disk, then restart the manager',
  ],
  storageClosed: [
    'startup',
    'The storage was used after it was closed',
    'This is a bug. Please report it',
  ],
  storageDamaged: [
    'startup',
    'The data is too corrupted for an automatic repair',
    '`quorate join HOST:PORT --rejoin`: [runbook.md](../operations/runbook.md#quoratemanagerdown). For a single manager or agent, `quorate recover --salvage-to NEW`: [backup.md](../operations/backup.md#salvage-a-damaged-directory)',
  ],
  snapshotDamaged: [
    'startup',
    'A snapshot from another manager failed its checksums, and was discarded',
    'None needed: it is sent again',
  ],
  identityMismatch: [
    'startup',
    'The directory belongs to another cluster or manager, or mixes the files of two',
    'Give each manager its own directory',
  ],
  formatVersion: [
    'startup',
    'The directory has a format that this release cannot read',
    'Start the release that wrote it',
  ],
  managerRemoved: [
    'startup',
    'The disk no longer belongs to the cluster: its manager was removed or replaced',
    '`quorate join HOST:PORT --rejoin`: [runbook.md](../operations/runbook.md#quoratemanagerdown)',
  ],
  diskRolledBack: [
    'startup',
    'The disk is an old copy',
    '`quorate join HOST:PORT --rejoin`: [runbook.md](../operations/runbook.md#quoratemanagerdown)',
  ],
  diskCopied: [
    'startup',
    'Another copy of this disk has run in the cluster',
    'Start the copy that was not rejected, if there is one. Otherwise `quorate join HOST:PORT --rejoin`',
  ],
  versionTooOld: [
    'startup',
    'The cluster was upgraded, and this manager runs an older release. Its data is not changed',
    'Start the release that the message names, or a newer one: [upgrade.md](../operations/upgrade.md#how-to-go-back)',
  ],
  applyFailed: [
    'startup',
    'A bug: applying a log entry threw an error',
    'Follow the [runbook](../operations/runbook.md#a-command-cannot-be-applied), and report it',
  ],
  stateEncodingFailed: [
    'startup',
    'A bug: encoding the state for the disk threw an error',
    'Follow the [runbook](../operations/runbook.md#the-state-cannot-be-written), and report it',
  ],
  controllerFailed: [
    'startup',
    'A bug: a controller of the leader threw an error',
    'Follow the [runbook](../operations/runbook.md#a-controller-fails), and report it',
  ],
  backupDamaged: ['startup', 'The backup is truncated or corrupted', 'Use another backup'],
  clusterExists: [
    'startup',
    'The directory was prepared by `quorate init`, but a manager in `--initial-cluster` already belongs to a cluster',
    'Let the manager rejoin that cluster: `quorate join HOST:PORT --data-dir DIR --token-file FILE`',
  ],
  clusterRunning: [
    'startup',
    '`restore --take-over` or `recover` would replace a cluster that still has a quorum',
    'Stop its managers, or make a [drill](../operations/backup.md#drills)',
  ],
  planRefused: [
    'cli',
    '`quorate cluster` has found a machine that is not ready, or a change that would be unsafe',
    'Do what the message says, and run the command again. See [the safety rules](../operations/install.md#what-the-command-refuses)',
  ],
  clusterLocked: [
    'cli',
    'Another run of `quorate cluster` is changing these machines, or this run has lost its lock',
    'Run the command again when the other run has ended. A lock never has to be removed by hand',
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
    'Restore it with the release that made it',
  ],
  recoveryKeyWrong: [
    'startup',
    'The recovery key does not belong to the backup',
    'Use the key that was current when the backup was made',
  ],
};
